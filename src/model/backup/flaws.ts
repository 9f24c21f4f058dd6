// Decides which of several backups a restore prefers.

/** What can speak against a backup, the worst first. */
const flawsByWeight = [
  /** It is of a removed volume that had the same name. */
  'isOfEarlierVolume',
  /** Its run lacks a volume that is restored with it. */
  'isPartial',
  /** It has lost most of its size. */
  'isShrunken',
  /** Its target does not answer. */
  'isUnanswered',
  /** Its trial restore has failed. */
  'isDoubted',
] as const

/** What speaks against one backup. */
export type BackupFlaws = Partial<Record<(typeof flawsByWeight)[number], boolean>>

/** Sorts the better backup first: the worst flaw that only one of them has decides. */
export function compareFlaws(left: BackupFlaws, right: BackupFlaws): number {
  const deciding = flawsByWeight.find((flaw) => Boolean(left[flaw]) !== Boolean(right[flaw]))
  if (deciding === undefined) return 0
  return left[deciding] ? 1 : -1
}
