import type { Clock } from '../base/clock.ts'
import type { NodeId } from '../base/ids.ts'
import type { Member } from '../membership/types.ts'
import type { Transport } from '../transport/transport.ts'
import { isRefused } from '../wire/frames.ts'
import { probeResponseCodec, type ManagerProbeResponse } from '../wire/manager-messages.ts'
import { Watchers } from './watchers.ts'

const protocol = '/mesh/roll-call/1'
const periodMs = 5000
const timeoutMs = 3000
/**
 * Failed probes in a row after which a node counts as not following the cluster. That is 20 s,
 * which is longer than an election, a manager restart or a certificate change. It counts probes and
 * not time, so that a pause of this process is not held against the other nodes.
 */
const maxFailedProbes = 4
/**
 * Longest round trip of a probe from which clock skew is measured. After a longer round trip, one
 * side may have been paused, and the time in the response is old.
 */
const maxRoundTripMs = 2000
/**
 * Largest clock difference to another node that is not reported. A join warns at the same limit.
 * Beyond it, timestamps in certificates and logs are misleading.
 */
const maxClockSkewMs = 5000

/** What a manager's probes show about another node, beyond SWIM's liveness. */
export interface ProbeResult {
  readonly node: NodeId
  /**
   * Whether the node receives the cluster's state. False after 20 s in which the node did not
   * respond, or reported no leader or catalog feed.
   */
  readonly isFollowing: boolean
  /** How far its wall clock is ahead, rounded to seconds. It is 0 for a skew of up to 5 s. */
  readonly clockAheadMs: number
}

export interface ManagerProbeDeps {
  readonly self: NodeId
  readonly transport: Pick<Transport, 'request' | 'onRequest'>
  readonly membership: { watch(listener: (members: readonly Member[]) => void): () => void }
  readonly clock: Clock
  /** The clock that times the period of the probes. Default: `clock`. */
  readonly peerClock?: Clock
  readonly isManager: () => boolean
  readonly isConnected: () => boolean
}

/**
 * On a manager, probes every live node over libp2p every 5 s. On every node, responds to those
 * probes.
 *
 * SWIM also reports a node as alive that cannot receive tasks, for example if its certificate is
 * rejected or only UDP gets through.
 */
export class ManagerProbe {
  readonly #deps: ManagerProbeDeps
  readonly #cancels: readonly (() => void)[]
  readonly #watchers = new Watchers<ProbeResult>()
  readonly #results = new Map<NodeId, ProbeResult>()
  /** For each live node, how many probes in a row have not shown it following. */
  readonly #failures = new Map<NodeId, number>()

  constructor(deps: ManagerProbeDeps) {
    this.#deps = deps
    deps.transport.onRequest(protocol, () => Promise.resolve(this.#encodeStatus()))
    this.#cancels = [
      deps.membership.watch((members) => this.#onMembers(members)),
      (deps.peerClock ?? deps.clock).every(periodMs, () => this.#probeAll()),
    ]
  }

  /** Emits all known results first, then the changed ones. */
  watch(listener: (results: readonly ProbeResult[]) => void): () => void {
    return this.#watchers.add(listener, () => [...this.#results.values()])
  }

  stop(): void {
    for (const cancel of this.#cancels) cancel()
  }

  #encodeStatus(): Uint8Array {
    const { clock, isConnected } = this.#deps
    return probeResponseCodec.encode({ nowMs: clock.nowMs(), isFollowing: isConnected() })
  }

  /**
   * Updates the set of nodes to probe. The result of a dead or left node is reset, so that the node
   * starts clean when it returns.
   */
  #onMembers(members: readonly Member[]): void {
    for (const { id: node, state } of members) {
      if (node === this.#deps.self) continue
      if (state !== 'dead' && state !== 'left') {
        if (!this.#failures.has(node)) this.#failures.set(node, 0)
      } else if (this.#failures.delete(node)) {
        this.#record({ node, isFollowing: true, clockAheadMs: 0 })
      }
    }
  }

  #probeAll(): void {
    if (!this.#deps.isManager()) return
    for (const node of this.#failures.keys()) void this.#probe(node)
  }

  async #probe(node: NodeId): Promise<void> {
    const { clock } = this.#deps
    const sentAtMs = clock.monotonicMs()
    const response = await this.#requestStatus(node)
    const roundTripMs = clock.monotonicMs() - sentAtMs
    const before = this.#failures.get(node)
    if (before === undefined) return
    const failures = response?.isFollowing === true ? 0 : before + 1
    this.#failures.set(node, failures)
    const isFollowing = failures < maxFailedProbes
    const previous = this.#results.get(node)?.clockAheadMs ?? 0
    const clockAheadMs =
      response === null || roundTripMs > maxRoundTripMs
        ? previous
        : stabilizeSkew(previous, response.nowMs - clock.nowMs() + roundTripMs / 2)
    this.#record({ node, isFollowing, clockAheadMs })
  }

  /** Returns null if the request fails or the response is malformed. */
  async #requestStatus(node: NodeId): Promise<ManagerProbeResponse | null> {
    try {
      const frame = await this.#deps.transport.request(node, protocol, new Uint8Array(), timeoutMs)
      const response = probeResponseCodec.decode(frame)
      return isRefused(response) ? null : response
    } catch {
      return null
    }
  }

  #record(result: ProbeResult): void {
    const { node, isFollowing, clockAheadMs } = result
    const previous = this.#results.get(node) ?? { isFollowing: true, clockAheadMs: 0 }
    if (previous.isFollowing === isFollowing && previous.clockAheadMs === clockAheadMs) return
    this.#results.set(node, result)
    this.#watchers.emit([result])
  }
}

/**
 * Returns the clock skew to report: 0 if it is tolerable, or else rounded to seconds. Keeps the
 * previous value for changes under 2 s, so that network jitter causes no updates.
 */
function stabilizeSkew(previous: number, aheadMs: number): number {
  if (Math.abs(aheadMs) <= maxClockSkewMs) return 0
  return Math.abs(aheadMs - previous) < 2000 ? previous : Math.round(aheadMs / 1000) * 1000
}
