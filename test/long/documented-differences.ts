// Reads the tables of the docs with which the comparisons check their results.
import assert from 'node:assert/strict'
import { readSourceFile } from '#tools/packaging/release.ts'

/**
 * One row: the request, the field, the other program's value and meshd's. Each cell has alternatives
 * in backticks, in which `*` stands for any text.
 */
export type DocumentedDifference = readonly (readonly RegExp[])[]

const patternsOf = (cell: string): RegExp[] =>
  [...cell.matchAll(/`([^`]+)`/g)].map(
    ([, glob = '']) =>
      new RegExp(`^${glob.replace(/[^\w*]/g, '\\$&').replaceAll('*', '.*')}$`, 's'),
  )

/** The rows below a heading of a page. The fifth column must give a reason. */
export function documentedDifferences(path: string, heading: string): DocumentedDifference[] {
  const page = readSourceFile(path)
  const section = page.split(/^## /m).find((text) => text.startsWith(`${heading}\n`)) ?? ''
  const lines = section.split('\n').filter((line) => line.startsWith('|'))
  return lines.slice(2).map((line) => {
    const cells = line.split('|').slice(1)
    assert.notEqual(cells[4]?.trim() ?? '', '', line)
    return cells.slice(0, 4).map(patternsOf)
  })
}

/** Whether a row describes a difference, which is given as the texts of the four columns. */
export const isCovered = (found: readonly string[], row: DocumentedDifference): boolean =>
  row.every((patterns, column) => patterns.some((pattern) => pattern.test(found[column] ?? '')))
