/**
 * Chooses the part of the long tier that a CI run adds, about three minutes. The rotation is a number,
 * by default the count of commits, and the same number always gives the same part.
 */

/** The most that the files of one part take together. The scenarios add about half a minute. */
export const maxPartSeconds = 150
/** Each long scenario runs in one of this many consecutive rotations. */
export const scenarioPeriod = 7

/**
 * Packs files into parts of at most `maxPartSeconds`, by first-fit decreasing. A file that takes
 * longer is a part by itself.
 */
export function packParts(secondsByFile: ReadonlyMap<string, number>): string[][] {
  const parts: { readonly files: string[]; seconds: number }[] = []
  for (const [file, seconds] of [...secondsByFile].toSorted(([, a], [, b]) => b - a)) {
    const part = parts.find((each) => each.seconds + seconds <= maxPartSeconds)
    if (part === undefined) parts.push({ files: [file], seconds })
    else {
      part.files.push(file)
      part.seconds += seconds
    }
  }
  return parts.map(({ files }) => files)
}

/** Returns the files of `test/long` that run in a rotation. */
export function filesOfRotation(
  secondsByFile: ReadonlyMap<string, number>,
  rotation: number,
): string[] {
  const parts = packParts(secondsByFile)
  return parts[rotation % parts.length] ?? []
}

/** Returns those of a suite's long scenarios that join its cluster in a rotation. */
export const scenariosOfRotation = <T>(scenarios: readonly T[], rotation: number): T[] =>
  scenarios.filter((_, index) => index % scenarioPeriod === rotation % scenarioPeriod)
