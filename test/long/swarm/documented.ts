// Reads the table of API differences in docs/differences.md.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { FieldDifference } from './transcript.ts'

/** One row. Each cell has alternatives in backticks, in which `*` stands for any text. */
export type DocumentedDifference = Readonly<Record<keyof FieldDifference, readonly RegExp[]>>

const patternsOf = (cell = ''): RegExp[] =>
  [...cell.matchAll(/`([^`]+)`/g)].map(
    ([, glob = '']) =>
      new RegExp(`^${glob.replace(/[^\w*]/g, '\\$&').replaceAll('*', '.*')}$`, 's'),
  )

/** The rows below the heading "The API". Their columns are request, field, Swarm, meshd and why. */
export function documentedDifferences(): DocumentedDifference[] {
  const page = readFileSync(join(import.meta.dirname, '../../../docs/differences.md'), 'utf8')
  const section = page.split(/^## /m).find((text) => text.startsWith('The API\n')) ?? ''
  const lines = section.split('\n').filter((line) => line.startsWith('|'))
  return lines.slice(2).map((line) => {
    const [, step, field, swarm, mesh, why = ''] = line.split('|')
    assert.notEqual(why.trim(), '', line)
    return {
      step: patternsOf(step),
      field: patternsOf(field),
      swarm: patternsOf(swarm),
      mesh: patternsOf(mesh),
    }
  })
}

/** Whether a row describes a difference. */
export const isCovered = (found: FieldDifference, row: DocumentedDifference): boolean =>
  (['step', 'field', 'swarm', 'mesh'] as const).every((column) =>
    row[column].some((pattern) => pattern.test(found[column])),
  )
