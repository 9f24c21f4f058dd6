import type { Clock } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Random } from '../../base/random.ts'
import type { DialTarget } from '../transport.ts'

/** Whoever has accepted a connection lives, and may have a whole cluster to greet. */
export const dialTimeoutMs = 10_000
const firstDelayMs = 200
const maxDelayMs = 5000
/** Of two nodes that start together the one with the smaller id dials; the other gives it this long. */
const courtesyMs = 1000
/** The same where a connection broke: whether the peer lives must be known soon. */
const lostCourtesyMs = 300
/**
 * Where a cluster starts on slow machines, all dials together must be done before the first of them
 * takes too long: what was done for it is lost, it begins again, and nobody ever gets through.
 */
const maxDialsAtOnce = 2

/** `refused`: the machine answers, but nobody listens there. */
export type DialOutcome = 'connected' | 'refused' | 'failed'

export interface RedialDeps {
  readonly self: NodeId
  readonly dial: (target: DialTarget) => Promise<DialOutcome>
  readonly isConnected: (node: NodeId) => boolean
  readonly onRefused: (node: NodeId) => void
  readonly clock: Clock
  readonly random: Random
}

interface Entry {
  target: DialTarget
  failures: number
  isDialling: boolean
  /** It was connected a moment ago: whether it lives must be known at once. */
  isLost: boolean
  cancelTimer: (() => void) | null
}

/**
 * Keeps connections to a set of members, for ever: libp2p itself gives up after a few tries. Each
 * target has at most one timer and one dial at a time.
 */
export class Redialer {
  readonly #deps: RedialDeps
  readonly #entries = new Map<NodeId, Entry>()
  /** Due, until fewer are dialled. */
  readonly #waiting = new Set<Entry>()
  #dials = 0
  #isStopped = false

  constructor(deps: RedialDeps) {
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
    for (const [node, target] of wanted) this.#want(node, target)
  }

  /** The last connection is gone: dialled soon, since the answer tells whether the peer lives. */
  onDown(node: NodeId): void {
    const entry = this.#entries.get(node)
    if (entry === undefined || entry.isDialling) return
    entry.failures = 0
    entry.isLost = true
    this.#schedule(entry, this.#deps.self < node ? 0 : lostCourtesyMs)
  }

  onUp(node: NodeId): void {
    const entry = this.#entries.get(node)
    if (entry === undefined) return
    entry.failures = 0
    entry.cancelTimer?.()
    entry.cancelTimer = null
    this.#lookAround(entry)
  }

  stop(): void {
    this.#isStopped = true
    for (const entry of this.#entries.values()) entry.cancelTimer?.()
    this.#entries.clear()
    this.#waiting.clear()
  }

  /** Cut off from everybody until now: whoever was dialled in vain may be within reach again, too. */
  #lookAround(found: Entry): void {
    const others = [...this.#entries.values()].filter((entry) => entry !== found)
    if (others.some(({ target }) => this.#deps.isConnected(target.node))) return
    for (const entry of others) {
      if (entry.failures > 0 && !entry.isDialling) this.#schedule(entry, 0)
    }
  }

  #want(node: NodeId, target: DialTarget): void {
    const known = this.#entries.get(node)
    if (known !== undefined) {
      const hasMoved =
        known.target.address !== target.address || known.target.peerId !== target.peerId
      known.target = target
      // Somewhere new, so what failed before says nothing.
      if (hasMoved && !known.isDialling && !this.#deps.isConnected(node)) this.#schedule(known, 0)
      return
    }
    const entry = { target, failures: 0, isDialling: false, isLost: false, cancelTimer: null }
    this.#entries.set(node, entry)
    const courtesy = this.#deps.self < node ? 0 : courtesyMs
    if (!this.#deps.isConnected(node)) this.#schedule(entry, courtesy)
  }

  #schedule(entry: Entry, delayMs: number): void {
    entry.cancelTimer?.()
    entry.cancelTimer = this.#deps.clock.after(delayMs, () => {
      entry.cancelTimer = null
      if (entry.isLost || this.#dials < maxDialsAtOnce) void this.#dial(entry)
      else this.#waiting.add(entry)
    })
  }

  /** Who has failed least goes first: the dead must not hold up the living. */
  #dialNext(): void {
    while (this.#dials < maxDialsAtOnce && this.#waiting.size > 0) {
      const next = [...this.#waiting].reduce((a, b) => (b.failures < a.failures ? b : a))
      this.#waiting.delete(next)
      void this.#dial(next)
    }
  }

  async #dial(entry: Entry): Promise<void> {
    const { node } = entry.target
    if (entry.isDialling || this.#deps.isConnected(node)) return
    entry.isDialling = true
    entry.isLost = false
    this.#dials++
    const outcome = await this.#deps.dial(entry.target)
    this.#dials--
    entry.isDialling = false
    this.#dialNext()
    if (this.#entries.get(node) !== entry) return
    if (outcome === 'refused') this.#deps.onRefused(node)
    if (this.#deps.isConnected(node)) return
    entry.failures++
    this.#schedule(entry, this.#backOffMs(entry.failures))
  }

  /** Doubling, and anywhere in the upper half of it, so that a cluster does not dial in step. */
  #backOffMs(failures: number): number {
    const fullMs = Math.min(maxDelayMs, firstDelayMs * 2 ** Math.min(failures - 1, 10))
    return fullMs / 2 + this.#deps.random.below(Math.ceil(fullMs / 2) + 1)
  }
}

/** libp2p wraps what the socket said, once or more. */
export function isConnectionRefused(error: unknown): boolean {
  if (!(error instanceof Error)) return false
  if ('code' in error && error.code === 'ECONNREFUSED') return true
  if (error instanceof AggregateError) return error.errors.some(isConnectionRefused)
  return isConnectionRefused(error.cause)
}
