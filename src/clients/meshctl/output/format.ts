// Formats durations, sizes, ids and tables in the style of Docker's CLI.
import { oneLine } from '#mesh/base/mesh-error.ts'
import type { GenericResource } from '#model/docker.ts'
import { escapeControls } from './control-characters.ts'

/** Converts the first character to upper case. */
export const capitalize = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1)

/** Returns the 12 characters of an id that listings show. */
export const shortId = (id: string): string => id.slice(0, 12)

/** Removes the digest from an image reference. */
export const shortImage = (image: string): string => image.replace(/@sha256:[0-9a-f]+$/, '')

/** Puts a title above some lines. Without lines, the title is left out too. */
export const titled = (title: string, lines: readonly string[]): string[] =>
  lines.length === 0 ? [] : [title, ...lines]

/** Formats the labels section of `inspect --pretty`. It is empty if there are no labels. */
export function labelLines(title: string, labels: Readonly<Record<string, string>> = {}): string[] {
  const lines = Object.entries(labels).map(([key, value]) => ` - ${key}=${value}`)
  return titled(title, lines)
}

/** Shortens `text` to `maxLength` code points, ending with an ellipsis. */
export function truncate(text: string, maxLength: number): string {
  const characters = Array.from(text)
  return characters.length <= maxLength ? text : `${characters.slice(0, maxLength - 1).join('')}…`
}

/** Aligns columns as Docker does: no borders, a gap of three spaces, and a minimum width of ten. */
export function formatTable(
  rows: readonly (readonly string[])[],
  { minWidth = 10, gap = 3 } = {},
): string {
  const widths: number[] = []
  for (const row of rows) {
    // The last cell of a row is not padded, so that no line ends in spaces.
    row.slice(0, -1).forEach((cell, column) => {
      widths[column] = Math.max(widths[column] ?? minWidth, displayWidth(cell) + gap)
    })
  }
  const line = (row: readonly string[]): string =>
    row
      .map((cell, column) => (column === row.length - 1 ? cell : pad(cell, widths[column] ?? 0)))
      .join('')
      .trimEnd()
  return rows.map((row) => `${escapeControls(oneLine(line(row)))}\n`).join('')
}

const pad = (cell: string, width: number): string =>
  cell + ' '.repeat(Math.max(0, width - displayWidth(cell)))

const displayWidth = (text: string): number => Array.from(text).length

/** Formats generic resources as one line, `gpu=a gpu=b ssd=2`, or as none if there are none. */
export function genericResourceLines(
  title: string,
  resources: readonly GenericResource[] = [],
): string[] {
  const units = resources.flatMap((one) => one.NamedResourceSpec ?? one.DiscreteResourceSpec ?? [])
  return units.length === 0
    ? []
    : [title + units.map(({ Kind, Value }) => `${Kind}=${Value}`).join(' ')]
}

/** Removes the fraction of a second from an RFC 3339 time. */
export const toSeconds = (time: string): string => time.replace(/\.\d+/, '')
