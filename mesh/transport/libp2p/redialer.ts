import { backoffMs, jitterMs } from '../../base/backoff.ts'
import { withTimeout, type Clock } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Random } from '../../base/random.ts'
import type { DialTarget } from '../transport.ts'

/**
 * Initial time limit of a dial, including its handshake. Generous, because a peer that accepted the
 * TCP connection may be handshaking with a whole cluster.
 */
export const dialTimeoutMs = 10_000
/**
 * Upper bound of a dial's time limit. The limit doubles with each dial that has used it up, so that
 * a slow handshake can finish.
 */
const maxDialTimeoutMs = 40_000
const initialDelayMs = 200
const maxDelayMs = 5000
/**
 * How long the node with the larger id waits before it dials, to avoid a second connection. The
 * node with the smaller id dials at once.
 */
const yieldMs = 1000
/**
 * How long the node with the larger id waits before it redials a lost connection. Shorter than
 * `yieldMs`, because failure detection depends on the redial.
 */
const yieldAfterLossMs = 300
/**
 * Most dials in progress at once. It prevents congestion collapse when a cluster starts on slow
 * machines. With more concurrent handshakes, all of them time out and restart, and none completes.
 */
const maxConcurrentDials = 2

/**
 * How a dial ended. `refused` is `ECONNREFUSED`: the machine is up, but nothing listens on the
 * port.
 */
export type DialOutcome = 'connected' | 'refused' | 'failed'

export interface RedialerDeps {
  readonly self: NodeId
  readonly dial: (target: DialTarget, timeoutMs: number) => Promise<DialOutcome>
  readonly isConnected: (node: NodeId) => boolean
  readonly onRefused: (node: NodeId) => void
  readonly clock: Clock
  readonly random: Random
}

interface Entry {
  target: DialTarget
  failures: number
  /** The dials since the last connection that have used up their time. */
  timeouts: number
  isDialing: boolean
  /** The connection was just lost. The next dial ignores the concurrency limit. */
  isLost: boolean
  cancelTimer: (() => void) | null
}

/**
 * Keeps this node connected to a set of members. It retries indefinitely, whereas libp2p stops
 * after a few attempts. Each target has at most one timer and one dial.
 */
export class Redialer {
  readonly #deps: RedialerDeps
  readonly #entries = new Map<NodeId, Entry>()
  /** Targets that are due, but held back by the concurrency limit. */
  readonly #waiting = new Set<Entry>()
  #dials = 0
  #isStopped = false

  constructor(deps: RedialerDeps) {
    this.#deps = deps
  }

  setTargets(targets: readonly DialTarget[]): void {
    if (this.#isStopped) return
    const wanted = new Map(targets.map((target) => [target.node, target]))
    wanted.delete(this.#deps.self)
    for (const [node, entry] of this.#entries) {
      if (wanted.has(node)) continue
      entry.cancelTimer?.()
      this.#entries.delete(node)
      this.#waiting.delete(entry)
    }
    for (const [node, target] of wanted) this.#upsertTarget(node, target)
  }

  /**
   * Called when the last connection closes. It redials quickly, because the outcome shows whether
   * the peer is alive.
   */
  onDown(node: NodeId): void {
    const entry = this.#entries.get(node)
    if (entry === undefined || entry.isDialing) return
    entry.failures = 0
    entry.isLost = true
    this.#schedule(entry, this.#deps.self < node ? 0 : yieldAfterLossMs)
  }

  /** Skips the back-off of a node that has become reachable on another way. */
  retry(node: NodeId): void {
    const entry = this.#entries.get(node)
    if (entry === undefined || entry.failures === 0 || this.#deps.isConnected(node)) return
    entry.failures = 0
    if (!entry.isDialing) this.#schedule(entry, this.#deps.self < node ? 0 : yieldMs)
  }

  onUp(node: NodeId): void {
    const entry = this.#entries.get(node)
    if (entry === undefined) return
    entry.failures = 0
    entry.timeouts = 0
    entry.cancelTimer?.()
    entry.cancelTimer = null
    this.#retryAllIfIsolated(entry)
  }

  stop(): void {
    this.#isStopped = true
    for (const entry of this.#entries.values()) entry.cancelTimer?.()
    this.#entries.clear()
    this.#waiting.clear()
  }

  /**
   * Redials all failed targets at once if `connected` is the only connected target. After the first
   * connection of an isolated node, the others are probably reachable again too.
   */
  #retryAllIfIsolated(connected: Entry): void {
    const others = [...this.#entries.values()].filter((entry) => entry !== connected)
    if (others.some(({ target }) => this.#deps.isConnected(target.node))) return
    for (const entry of others) {
      if (entry.failures > 0 && !entry.isDialing) this.#schedule(entry, 0)
    }
  }

  #upsertTarget(node: NodeId, target: DialTarget): void {
    const existing = this.#entries.get(node)
    if (existing !== undefined) {
      const hasMoved =
        existing.target.address !== target.address || existing.target.peerId !== target.peerId
      existing.target = target
      // Failures at the old address do not predict the new one.
      if (hasMoved && !existing.isDialing && !this.#deps.isConnected(node)) {
        this.#schedule(existing, 0)
      }
      return
    }

    const entry = {
      target,
      failures: 0,
      timeouts: 0,
      isDialing: false,
      isLost: false,
      cancelTimer: null,
    }
    this.#entries.set(node, entry)
    const delayMs = this.#deps.self < node ? 0 : yieldMs
    if (!this.#deps.isConnected(node)) this.#schedule(entry, delayMs)
  }

  #schedule(entry: Entry, delayMs: number): void {
    entry.cancelTimer?.()
    entry.cancelTimer = this.#deps.clock.after(delayMs, () => {
      entry.cancelTimer = null
      if (entry.isLost || this.#dials < maxConcurrentDials) void this.#dial(entry)
      else this.#waiting.add(entry)
    })
  }

  /**
   * Dials the targets with the fewest failures first, so that dead nodes do not delay live ones.
   */
  #dialNext(): void {
    while (this.#dials < maxConcurrentDials && this.#waiting.size > 0) {
      const next = [...this.#waiting].reduce((a, b) => (b.failures < a.failures ? b : a))
      this.#waiting.delete(next)
      void this.#dial(next)
    }
  }

  async #dial(entry: Entry): Promise<void> {
    const { node } = entry.target
    if (entry.isDialing || this.#deps.isConnected(node)) return
    entry.isDialing = true
    entry.isLost = false
    this.#dials++

    const { clock } = this.#deps
    const timeoutMs = backoffMs(entry.timeouts, dialTimeoutMs, maxDialTimeoutMs)
    const dueMs = clock.monotonicMs() + timeoutMs
    const dial = this.#deps.dial(entry.target, timeoutMs)
    // The peer may be frozen, so a long dial does not keep the others waiting.
    await (entry.timeouts === 0 ? dial : withTimeout(clock, dialTimeoutMs, dial, () => {}))
    this.#dials--
    this.#dialNext()

    const outcome = await dial
    entry.isDialing = false
    // Timers may fire a little early.
    if (clock.monotonicMs() >= dueMs - initialDelayMs) entry.timeouts++
    if (this.#entries.get(node) !== entry) return
    if (outcome === 'refused') this.#deps.onRefused(node)
    if (this.#deps.isConnected(node)) return
    const delayMs = backoffMs(entry.failures++, initialDelayMs, maxDelayMs)
    this.#schedule(entry, jitterMs(delayMs, this.#deps.random))
  }
}

/**
 * Whether `ECONNREFUSED` is among the causes. libp2p wraps socket errors, sometimes several times.
 */
export function isConnectionRefused(error: unknown): boolean {
  if (!(error instanceof Error)) return false
  if ('code' in error && error.code === 'ECONNREFUSED') return true
  if (error instanceof AggregateError) return error.errors.some(isConnectionRefused)
  return isConnectionRefused(error.cause)
}
