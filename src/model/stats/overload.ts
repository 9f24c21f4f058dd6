// Decides whether a node has stalled or is short of memory, and keeps and describes those times.
import { overloadRetentionMs, type Overload, type OverloadUser } from '../observed.ts'

export type OverloadKind = Overload['kind']

/** The memory of a machine. */
export interface MachineMemory {
  /** The memory that the kernel cannot free by dropping page cache. */
  readonly usedBytes: number
  readonly totalBytes: number
  /** The time for which some process has waited for memory since the machine started. */
  readonly waitedMs: number
}

/** What a node has observed between two checks. */
interface CheckedInterval {
  readonly before: MachineMemory | null
  readonly after: MachineMemory | null
  readonly elapsedMs: number
  /** The longest delay of the daemon's event loop. */
  readonly delayMs: number
}

/** The shortest delay that is a stall. A busy machine causes shorter delays, and they harm nobody. */
const minStallMs = 5000
/** Memory is low if less than this share is available, and less than `lowBytes`. */
const lowShare = 0.1
const lowBytes = 512 * 2 ** 20
/** The share of the time for which processes must wait for memory in a shortage. */
const minWaitShare = 0.1
/** Overloads of a kind count as one if less than this time is between them. */
const mergeWithinMs = 60_000
/** A lasting overload is reported again after this time, so that it adds little gossip. */
const reportPeriodMs = 60_000
/** An overload whose last interval ended this long ago has paused, and is reported with that end. */
const pauseMs = 4000
/** Most overloads of a kind that are counted in a day. */
const maxCount = 1000
/** How many users of CPU or memory an overload or a chart names. */
export const maxNamedUsers = 3

const isLow = ({ usedBytes, totalBytes }: MachineMemory): boolean =>
  totalBytes - usedBytes < Math.min(lowShare * totalBytes, lowBytes)

/**
 * Returns the overload of an interval, or null. A shortage needs both low memory and a wait for it: a
 * database may fill a machine without harm, and a container at its own limit waits on an empty machine.
 */
export function judgeInterval(interval: CheckedInterval): OverloadKind | null {
  const { before, after, elapsedMs, delayMs } = interval
  if (before !== null && after !== null && (isLow(before) || isLow(after))) {
    if (after.waitedMs - before.waitedMs >= minWaitShare * elapsedMs) return 'memory'
  }
  return delayMs >= minStallMs ? 'stall' : null
}

/** Returns the three items with the highest amounts above 0, the highest first. */
export function largestUsers<T>(items: readonly T[], amountOf: (item: T) => number): T[] {
  return items
    .map((item) => ({ item, amount: amountOf(item) }))
    .filter(({ amount }) => amount > 0)
    .sort((left, right) => right.amount - left.amount)
    .slice(0, maxNamedUsers)
    .map(({ item }) => item)
}

interface TrackedOverload {
  readonly latest: Omit<Overload, 'count'>
  /** The state of `latest` that was last reported. */
  readonly reported: Omit<Overload, 'count'>
  /** When the earlier overloads of the kind ended. */
  readonly earlierEndsMs: readonly number[]
}

/** Joins the overloaded intervals of a node into overloads, and keeps the latest of each kind for a day. */
export class OverloadTracker {
  readonly #tracked = new Map<OverloadKind, TrackedOverload>()

  /** Whether an interval that starts at `fromMs` would continue the latest overload of its kind. */
  isOngoing(kind: OverloadKind, fromMs: number): boolean {
    const latest = this.#tracked.get(kind)?.latest
    return latest !== undefined && Math.abs(fromMs - latest.toMs) < mergeWithinMs
  }

  /** Adds an overloaded interval. An overload names the users of its fullest moment. */
  add(interval: Omit<Overload, 'count'>): void {
    const { kind, fromMs, toMs } = interval
    const tracked = this.#tracked.get(kind)
    if (tracked === undefined || !this.isOngoing(kind, fromMs)) {
      const ends = tracked ? [...tracked.earlierEndsMs, tracked.latest.toMs] : []
      const earlierEndsMs = ends.slice(1 - maxCount)
      return void this.#tracked.set(kind, { latest: interval, reported: interval, earlierEndsMs })
    }

    const last = tracked.latest
    const fullest = sumOf(interval) > sumOf(last) ? interval : last
    const stalledMs = last.stalledMs + interval.stalledMs
    const latest = { ...fullest, fromMs: last.fromMs, toMs, stalledMs }
    this.#tracked.set(kind, { ...tracked, latest })
  }

  /**
   * Returns the latest overload of each kind in the last day, and remembers it as reported. A lasting
   * overload is reported anew only once a minute, because each change is gossiped.
   */
  list(nowMs: number): Overload[] {
    const isRecent = (endMs: number): boolean => nowMs - endMs < overloadRetentionMs
    return [...this.#tracked].flatMap(([kind, tracked]) => {
      const { latest, earlierEndsMs } = tracked
      const hasPaused = nowMs - latest.toMs >= pauseMs
      const isDue = hasPaused || latest.toMs - tracked.reported.toMs >= reportPeriodMs
      const reported = isDue ? latest : tracked.reported
      this.#tracked.set(kind, { ...tracked, reported })
      const count = 1 + earlierEndsMs.filter(isRecent).length
      return isRecent(latest.toMs) ? { ...reported, count } : []
    })
  }
}

const sumOf = ({ users }: Pick<Overload, 'users'>): number =>
  users.reduce((sum, { amount }) => sum + amount, 0)

/** Returns the name of a user of CPU or memory in a sentence: `web.1`, `container db` or `builds`. */
function describeUser({ kind, name, slot }: OverloadUser): string {
  if (kind === 'container') return `container ${name}`
  if (kind === 'rest') return 'the rest of the machine'
  if (kind === 'builds') return 'builds'
  return slot === undefined ? name : `${name}.${slot}`
}

/** Describes the largest users: `hog.1 had 513 of 700 MiB and no limit, builds 90 MiB, web.1 2 MiB`. */
export function describeUsers(overload: Pick<Overload, 'kind' | 'capacity' | 'users'>): string {
  const { kind, capacity, users } = overload
  const unit = kind === 'memory' ? 'MiB' : 'CPUs'
  const figureOf = (amount: number): number => {
    const value = kind === 'memory' ? amount / 2 ** 20 : amount
    return Number(value.toFixed(value < 10 ? 2 : 0))
  }

  const noticeable = users.filter(({ amount }) => figureOf(amount) > 0)
  const parts = noticeable.map((user, rank) => {
    const amount = figureOf(user.amount)
    if (rank > 0) return `${describeUser(user)} ${amount} ${unit}`
    const limit = user.hasLimit === false ? ' and no limit' : ''
    return `${describeUser(user)} had ${amount} of ${figureOf(capacity)} ${unit}${limit}`
  })
  return parts.join(', ')
}
