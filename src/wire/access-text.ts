// The lines of the access log on their way to the daemon. A worker thread loads this, and so it has no schema.

/** Whole lines for the edge's access log file. */
export interface AccessText {
  readonly text: string
  /** How many lines were dropped since the previous text, because a queue was full. */
  readonly dropped: number
}

/** The most characters of an `AccessText`. */
export const maxAccessTextLength = 1024 * 1024

/** Counts the lines of an `AccessText`. */
export function countLines(text: { indexOf(part: string, from?: number): number }): number {
  let lines = 0
  for (let at = text.indexOf('\n'); at >= 0; at = text.indexOf('\n', at + 1)) lines += 1
  return lines
}
