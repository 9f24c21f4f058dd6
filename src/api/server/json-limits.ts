/** What walking a JSON text would cost, known without walking it: a scan takes a few ms a megabyte. */
export interface JsonBulk {
  /** Items of lists and fields of objects, in the whole text; an empty one counts as one. */
  readonly entries: number
  readonly depth: number
  /** The list or object that has the most, by the key before it; empty when there is none. */
  readonly fullest: { readonly key: string; readonly entries: number }
}

const quote = 0x22
const backslash = 0x5c

/**
 * Of a text that may be no JSON at all: what a parser meets before it finds that out counts too.
 * The scan ends where the text is nested deeper than `depthMax`.
 */
export function bulkOf(json: Buffer, depthMax: number): JsonBulk {
  const open: { readonly at: number; entries: number }[] = []
  let fullest = { at: 0, entries: 0 }
  let entries = 0
  let depth = 0
  for (let at = 0; at < json.length && depth <= depthMax; at++) {
    const byte = json[at]
    if (byte === quote) at = endOfString(json, at)
    else if (byte === 0x5b || byte === 0x7b) {
      depth = Math.max(depth, open.push({ at, entries: 1 }))
      entries++
    } else if (byte === 0x5d || byte === 0x7d) open.pop()
    else if (byte === 0x2c) {
      const around = open.at(-1)
      entries++
      if (around !== undefined && ++around.entries > fullest.entries) fullest = around
    }
  }
  const key = keyBefore(json, fullest.at)
  return { entries, depth, fullest: { key, entries: fullest.entries } }
}

function endOfString(json: Buffer, start: number): number {
  let at = start + 1
  while (at < json.length && json[at] !== quote) at += json[at] === backslash ? 2 : 1
  return at
}

const keyBytesMax = 100

function keyBefore(json: Buffer, at: number): string {
  const before = json.toString('utf8', Math.max(0, at - keyBytesMax), at)
  return /"([^"\\]*)"\s*:\s*$/.exec(before)?.[1] ?? ''
}
