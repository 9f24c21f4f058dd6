// What an ingress reports of CrowdSec's bouncer. The schemas are apart, because workers load this file.
import type { BouncerCount } from '#model/diagnosis/observations.ts'

/** Most ban lists of a node, and most servers of CrowdSec in its counters. */
export const maxBouncers = 32

/** Limit on the ban lists that an ingress passes to its successor, in Base64. It is enough for 750,000 bans. */
export const maxSavedBansLength: number = 12 * 1024 * 1024

/** Names a ban list without showing its API key. */
export interface BanListKey {
  readonly id: string
  /** It is equal for lists that differ only in how they are fetched. */
  readonly source: string
}

/** What a ban list says of a client. With `unchecked`, it is refused because CrowdSec does not answer. */
export const banVerdicts = ['allowed', 'banned', 'unchecked'] as const

export type BanVerdict = (typeof banVerdicts)[number]

/** A question to a node's ban list. */
export interface BanQuery {
  readonly list: BanListKey
  readonly address: string
}

/** Merges the reports of several workers by server. Of the failures, the latest answer counts. */
export function sumBouncers(counts: readonly BouncerCount[]): BouncerCount[] {
  const byServer = Map.groupBy(counts, ({ server }) => server)
  return [...byServer.values()].slice(0, maxBouncers).map((reports) =>
    reports.reduce((left, right) => ({
      ...left,
      ...right,
      ...(left.askedAtMs > right.askedAtMs && { askedAtMs: left.askedAtMs, failure: left.failure }),
      ...((left.challengedAtMs ?? 0) > (right.challengedAtMs ?? 0) && {
        challengedAtMs: left.challengedAtMs ?? 0,
      }),
      banned: left.banned + right.banned,
      blocked: left.blocked + right.blocked,
      unchecked: left.unchecked + right.unchecked,
    })),
  )
}
