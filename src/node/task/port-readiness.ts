import {
  formatPortList,
  isInPortRange,
  type PortList,
  shortenPortList,
} from '#model/formats/port-list.ts'

/** Most ports of one task that are probed at once. */
const maxBatchSize = 64
const minPauseMs = 100
/** Longest pause between two sweeps, per batch in a sweep and in total. */
const maxPausePerBatchMs = 5_000
const maxPauseMs = 60_000
/**
 * The pause between two sweeps, as a share of the task's age. So an open port is noticed at most 5
 * % late.
 */
const pausePerAge = 1 / 20

/** After a socket has listened for this long, its port was not opened for one client. */
const steadyMs = 10 * 60_000

/** Stands in for the inode of a port that the task forwards, and that so has no socket. */
export const noInode = 0

/** What a task's sockets show. */
export interface PortListing {
  /** The TCP ports that accept connections, each with the inode of its socket, or `noInode`. */
  readonly openPorts: ReadonlyMap<number, number>
  /** Whether a client is connected, or was a moment ago. */
  readonly hasClients: boolean
  /** Whether the task has passed packets on. If not, a port without a socket leads to its own program. */
  readonly isRouter?: boolean
}

/** A socket that may listen for one client only. */
interface RecentListener {
  readonly inode: number
  readonly sinceMs: number
  /** How long it must listen before its port counts as open. */
  readonly delayMs: number
}

/**
 * Tracks which TCP target ports of one task are open. Later failures of an open port are for the
 * ingress and the health check to handle.
 *
 * A port beside an open port may be opened on demand, for one connection each, as in passive FTP. It
 * must stay closed, or the next update would wait for it. `recordListing` tells such a port by its
 * sockets. Where they are not visible, a port of a range must accept twice in a row. In both cases,
 * `stopProbingRanges` ends the probes of closed ranges.
 */
export class PortReadiness {
  /** Where the task was last seen to listen; see `TaskSockets.listeners`. */
  listeners: readonly string[] = []
  /** The ports that have not accepted yet, in the order in which they are probed next. */
  readonly #closed: Set<number>
  readonly #open = new Set<number>()
  /** Closed ports that are no longer probed. */
  readonly #onDemand = new Set<number>()
  /** The ports that led to another machine when they last answered. */
  readonly #forwarded = new Set<number>()
  readonly #acceptedOnce = new Set<number>()
  readonly #recent = new Map<number, RecentListener>()
  /** The ports that a change of the spec has added. The task may have listened on them for long. */
  readonly #added = new Set<number>()
  #firstOpenAtMs: number | null = null
  #awaited: readonly number[]
  #probedInSweep = 0

  /**
   * Starts with every port closed.
   *
   * @param probed - All TCP target ports.
   * @param awaited - The ports that must accept before the task is `running`.
   */
  constructor(probed: readonly number[], awaited: readonly number[]) {
    this.#closed = new Set(probed)
    this.#awaited = awaited
  }

  get hasClosedPort(): boolean {
    return this.#closed.size > 0
  }

  get hasPortToProbe(): boolean {
    return this.#closed.size > this.#onDemand.size || this.#recent.size > 0
  }

  get hasOpenPort(): boolean {
    return this.#open.size > 0
  }

  /** The ports that have accepted, also if the spec no longer has them. */
  get openPorts(): ReadonlySet<number> {
    return this.#open
  }

  /** Whether a port that the task's predecessor served is still closed. */
  get isAwaiting(): boolean {
    return this.#awaited.some((port) => this.#closed.has(port))
  }

  get closedPorts(): PortList {
    return formatPortList(this.#closed)
  }

  /** The open ports that lead to another machine. */
  get forwardedPorts(): PortList {
    return formatPortList(this.#forwarded.intersection(this.#open))
  }

  /** The ports to probe next. */
  get batch(): number[] {
    return [...this.#closed].filter((port) => !this.#onDemand.has(port)).slice(0, maxBatchSize)
  }

  /** Where the task listens instead of its closed ports. */
  get otherListeners(): string[] {
    // A port may have opened between its probe and the look at the sockets.
    return this.listeners.filter((it) => !this.#closed.has(Number(it)))
  }

  /** Names the closed ports for the operator; empty if there are none. */
  get warning(): string {
    if (this.#closed.size === 0) return ''
    const list = shortenPortList(this.closedPorts)
    const others = this.otherListeners
    const instead = others.length > 0 ? `; it listens on ${others.join(', ')}` : ''
    return this.#closed.size === 1
      ? `target port ${list} is closed: nothing in the task listens on 0.0.0.0:${list}${instead}`
      : `target ports ${list} are closed: nothing in the task listens on them${instead}`
  }

  isClosed(port: number): boolean {
    return this.#closed.has(port)
  }

  /**
   * Follows a change of the spec. A removed port is no longer probed or awaited.
   *
   * @returns Whether there is a new port to probe.
   */
  follow(probed: readonly number[], awaited: readonly number[]): boolean {
    const retained = new Set(probed)
    for (const ports of [this.#closed, this.#onDemand, this.#recent]) {
      for (const port of ports.keys()) if (!retained.has(port)) ports.delete(port)
    }
    this.#awaited = awaited

    const added = retained.difference(this.#open).difference(this.#closed)
    for (const port of added) {
      this.#closed.add(port)
      this.#added.add(port)
    }
    return added.size > 0
  }

  /** Records the result of one batch. Ports that refused move to the end of the queue. */
  record(accepted: readonly number[], refused: readonly number[]): void {
    if (this.#isSweepComplete) this.#probedInSweep = 0
    const open = accepted.filter(
      (port) => refused.length === 0 || this.#acceptedOnce.has(port) || !this.#mayBeOnDemand(port),
    )
    this.#acceptedOnce.clear()
    for (const port of open) if (this.#closed.delete(port)) this.#open.add(port)
    // These stay at the front of the queue, so the next batch repeats them.
    for (const port of accepted) if (this.#closed.has(port)) this.#acceptedOnce.add(port)
    for (const port of refused) if (this.#closed.delete(port)) this.#closed.add(port)
    this.#probedInSweep += refused.length
  }

  /**
   * Records the task's sockets. A port that opens while another port has clients counts as open only
   * once it has listened for as long as it took to open. It is closed again if its socket is brief.
   *
   * @param asked - The ports that only the response to a request can open.
   */
  recordListing(
    { openPorts, hasClients, isRouter }: PortListing,
    asked: readonly number[],
    nowMs: number,
  ): void {
    const hasSeveralPorts = this.#closed.size + this.#open.size > 1
    const lateMs = hasClients && this.hasOpenPort ? nowMs - (this.#firstOpenAtMs ?? nowMs) : 0

    for (const [port, { inode }] of this.#recent) {
      if (openPorts.get(port) === inode) continue
      this.#recent.delete(port)
      // A server that has reloaded is still open.
      if (!openPorts.has(port) && this.#open.delete(port)) this.#closed.add(port)
    }

    for (const [port, inode] of openPorts) {
      if (inode === noInode && isRouter) this.#forwarded.add(port)
      else this.#forwarded.delete(port)
      if (!this.#closed.has(port) || asked.includes(port) || this.#recent.has(port)) continue
      const isExpected = !hasSeveralPorts || this.#awaited.includes(port) || this.#added.has(port)
      if (isExpected) this.#markOpen(port)
      else this.#recent.set(port, { inode, sinceMs: nowMs, delayMs: Math.min(lateMs, steadyMs) })
    }

    for (const [port, { sinceMs, delayMs }] of this.#recent) {
      if (nowMs - sinceMs >= delayMs) this.#markOpen(port)
      if (nowMs - sinceMs >= steadyMs) this.#recent.delete(port)
    }
    if (this.hasOpenPort) this.#firstOpenAtMs ??= nowMs
    // A listing covers all ports.
    this.#probedInSweep = this.#closed.size
  }

  #markOpen(port: number): void {
    this.#closed.delete(port)
    this.#onDemand.delete(port)
    this.#open.add(port)
  }

  /** Stops probing closed ranges, because a probe would consume a listener meant for a client. */
  stopProbingRanges(): void {
    // Wait for the end of the sweep, or some ports that listen would never be probed.
    if (!this.#isSweepComplete) return
    for (const port of this.#closed) if (this.#mayBeOnDemand(port)) this.#onDemand.add(port)
  }

  /** How long to wait before the next batch, `ageMs` after the container started. */
  pauseMs(ageMs: number): number {
    if (!this.#isSweepComplete) return minPauseMs
    const batches = Math.max(1, Math.ceil(this.#closed.size / maxBatchSize))
    const limitMs = Math.min(maxPauseMs, batches * maxPausePerBatchMs)
    return Math.max(minPauseMs, Math.min(limitMs, Math.round(ageMs * pausePerAge)))
  }

  get #isSweepComplete(): boolean {
    return this.#probedInSweep >= this.#closed.size - this.#onDemand.size
  }

  #mayBeOnDemand(port: number): boolean {
    return this.hasOpenPort && isInPortRange(port, this.#closed)
  }
}
