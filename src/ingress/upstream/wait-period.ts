import { waitPeriodMs, type UpstreamReadiness } from '#wire/tables/route-table.ts'

/** Longest wait of one client, however many new tasks begin a new period. */
export const maxWaitMs = 60_000
/** The wait of a client for which no period applies. It covers the delay of a route table. */
export const shortWaitMs = 1000

/**
 * Decides how long the clients of one upstream wait while no task accepts. The period belongs to the
 * outage, and not to each client, so a site that is dead for good fails at once. All times are
 * monotonic.
 */
export class WaitPeriod {
  #readiness: UpstreamReadiness | undefined
  /** A table has listed a task that accepts. Otherwise the port may be wrong or unused. */
  #hasAccepted = false
  /** The end of the current or last period. Null while there is no outage. */
  #endsAtMs: number | null = null
  /** When a client last looked for a host and found none. */
  #noHostAtMs = 0

  /**
   * Follows a route table. Every thread gets the table, so all begin a period at the same time.
   *
   * @param isFirstTable - The ingress has just started, perhaps after a reboot. It cannot know which
   *   ports have accepted before, so every port gets one period.
   */
  update(readiness: UpstreamReadiness | undefined, nowMs: number, isFirstTable: boolean): void {
    const before = this.#readiness
    this.#readiness = readiness

    if (readiness?.state === 'ready') {
      this.#hasAccepted = true
      if (before?.state !== 'ready') this.#endsAtMs = null
    }
    if (readiness?.state !== 'starting' || !(this.#hasAccepted || isFirstTable)) return

    // The clients may have met the outage before the table shows it.
    const isInPeriod = this.#endsAtMs !== null && nowMs < this.#endsAtMs
    const beginsPeriod =
      before?.state === 'starting'
        ? readiness.generation > before.generation
        : before?.state !== 'ready' || !isInPeriod
    if (beginsPeriod) this.#endsAtMs = nowMs + waitPeriodMs
  }

  /** Whether the port has accepted before, and the table now has no task that does. */
  get isDown(): boolean {
    return this.#hasAccepted && this.#readiness?.state !== 'ready'
  }

  /**
   * Begins the period of an outage that only a client notices: a listed task does not accept, or its
   * node does not answer. A period that has begun stays, unless no client saw its outage last to the
   * end. The task may then have recovered without a visitor.
   *
   * @param sinceMs - When the client began to look for a task.
   */
  beginOutage(sinceMs: number): void {
    const endsAtMs = this.#endsAtMs ?? -Infinity
    const hasRunOut = this.#noHostAtMs >= endsAtMs - shortWaitMs
    if (this.#endsAtMs === null || (sinceMs > endsAtMs && !hasRunOut)) {
      this.#endsAtMs = sinceMs + waitPeriodMs
    }
  }

  /** Notes that a client has looked for a host, and has found none. */
  onNoHost(nowMs: number): void {
    this.#noHostAtMs = nowMs
  }

  /** Ends the period because a task has accepted, unless the table still waits for a new task. */
  onConnected(): void {
    if (this.#readiness?.state !== 'starting') this.#endsAtMs = null
  }

  /**
   * Returns when a client that has waited since `sinceMs` gives up.
   *
   * @param hasSilentHost - A listed task is on a node that does not answer.
   */
  deadlineOf(sinceMs: number, hasSilentHost: boolean): number {
    const state = this.#readiness?.state
    if (state === 'stopped' || state === 'failed') return sinceMs

    const endsAtMs = Math.min(this.#endsAtMs ?? Infinity, sinceMs + maxWaitMs)
    if (hasSilentHost || (this.#hasAccepted && state !== undefined)) return endsAtMs
    const isAfterStart = state === 'starting' && this.#endsAtMs !== null
    return Math.max(sinceMs + shortWaitMs, isAfterStart ? endsAtMs : 0)
  }
}
