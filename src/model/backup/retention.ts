// Decides which backups of a repository are removed after a good one was added.
import type { KeepPolicy } from '../labels/backup-labels.ts'
import type { Backup } from './repository.ts'

const hourMs = 3_600_000
const dayMs = 24 * hourMs

/** For each rule, the number of the period in UTC that a time lies in. Weeks begin on Monday. */
const periodOf: Readonly<Record<keyof KeepPolicy, (atMs: number, index: number) => number>> = {
  last: (_atMs, index) => index,
  hourly: (atMs) => Math.floor(atMs / hourMs),
  daily: (atMs) => Math.floor(atMs / dayMs),
  weekly: (atMs) => Math.floor((atMs + 3 * dayMs) / (7 * dayMs)),
  monthly: (atMs) => new Date(atMs).getUTCFullYear() * 12 + new Date(atMs).getUTCMonth(),
  yearly: (atMs) => new Date(atMs).getUTCFullYear(),
}

/**
 * Returns the backups that no rule keeps. As in restic, a rule keeps the newest backup of each of the
 * last periods that have one, so a time without backups removes nothing.
 *
 * Dumps and files are counted apart, and the newest verified backup of each stays. So does one that
 * is dated after `added`, because either clock may be the wrong one.
 *
 * @param earlier - The repository's other good backups, in any order.
 */
export function expiredBackups(
  added: Backup,
  earlier: readonly Backup[],
  policy: KeepPolicy,
): Backup[] {
  const counted = earlier
    .filter(({ AtMs, IsDump }) => AtMs <= added.AtMs && IsDump === added.IsDump)
    .toSorted((left, right) => right.AtMs - left.AtMs)
  const kept = new Set([counted.find(({ VerifiedAtMs }) => VerifiedAtMs !== undefined)])
  for (const [rule, count] of Object.entries(policy) as [keyof KeepPolicy, number][]) {
    const periods = Map.groupBy([added, ...counted], ({ AtMs }, at) => periodOf[rule](AtMs, at))
    for (const [newest] of [...periods.values()].slice(0, count)) kept.add(newest)
  }
  return counted.filter((backup) => !kept.has(backup))
}
