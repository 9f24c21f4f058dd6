import type { NodeId } from '../../base/ids.ts'
import type { DriverDeps } from '../../base/log.ts'
import { MeshError } from '../../base/mesh-error.ts'
import { Poller } from '../../base/poller.ts'
import type { Transport } from '../../transport/transport.ts'
import { isRefused } from '../../wire/frames.ts'
import { checkRequestCodec, checkResponseCodec } from '../../wire/manager-messages.ts'
import { recoveryIndexGap } from './force-new-cluster.ts'

const checkProtocol = '/mesh/introduce/1'
const responseTimeoutMs = 1000
const retryIntervalMs = 3000
/**
 * The longest that an unreachable manager delays an election. It exceeds the start-up time of a
 * daemon, which refuses connections until it is ready.
 */
const maxCampaignDelayMs = 4000
/**
 * Time without a leader after which a manager that is connected to no other manager counts as
 * isolated, and delays its next campaign. A forced recovery takes longer than this. A shorter
 * isolation is treated as a restart.
 */
const minIsolationMs = 15_000

export interface RemovedCheckDeps extends DriverDeps {
  readonly self: NodeId
  readonly transport: Transport
  /** Returns the managers in the local catalog. */
  readonly managers: () => readonly NodeId[]
  readonly appliedIndex: () => number
  /** Returns the last index of the local log, or 0 if it is empty. */
  readonly lastIndex: () => number
  /** Whether a leader is known, which means that a majority is already active. */
  readonly hasLeader: () => boolean
  readonly onRemoved: () => void
}

/**
 * Detects that the cluster was recovered without this manager (`--force-new-cluster`).
 *
 * Managers that return after a recovery could otherwise form a quorum of the old cluster, and its
 * writes would be lost. So on each connection a manager asks its peer whether it is still listed.
 * After a start or a long isolation, it delays campaigning until the known managers have responded.
 */
export class RemovedCheck {
  readonly #deps: RemovedCheckDeps
  readonly #retries: Poller
  /** The connected managers that have responded. */
  readonly #responded = new Set<NodeId>()
  #delayUntilMs: number
  #leaderSeenAtMs = -Infinity
  #isRemoved = false

  constructor(deps: RemovedCheckDeps) {
    this.#deps = deps
    this.#delayUntilMs = deps.clock.monotonicMs() + maxCampaignDelayMs
    this.#retries = new Poller(deps.clock, {
      periodMs: retryIntervalMs,
      // A connected worker becomes a manager without a connection event.
      idlePeriodMs: 10 * retryIntervalMs,
      check: () => this.#checkAll(),
    })
    deps.transport.onRequest(checkProtocol, (_from, frame) => this.#handleRequest(frame))
  }

  /** The cluster was recovered without this manager, which must no longer take part in Raft. */
  get isRemoved(): boolean {
    return this.#isRemoved
  }

  /** Whether all known managers have responded, or the delay has passed. Call it on every tick. */
  mayCampaign(): boolean {
    const { clock, managers, self, transport, hasLeader } = this.#deps
    if (hasLeader()) this.recordLeader()
    const nowMs = clock.monotonicMs()
    // While isolated, restart the delay, so that it runs from the first connection to a manager.
    const isIsolated =
      nowMs - this.#leaderSeenAtMs > minIsolationMs && transport.managers().length === 0
    if (isIsolated) this.#delayUntilMs = nowMs + maxCampaignDelayMs
    if (this.#isRemoved) return false
    if (nowMs >= this.#delayUntilMs) return true
    return managers().every((node) => node === self || this.#responded.has(node))
  }

  /**
   * Records contact with a leader, which ends the delay of campaigns. Call it when a leader is in
   * contact and no tick follows.
   */
  recordLeader(): void {
    this.#leaderSeenAtMs = this.#deps.clock.monotonicMs()
    this.#delayUntilMs = this.#leaderSeenAtMs
  }

  onConnectionChange(node: NodeId, event: 'up' | 'down' | 'refused'): void {
    this.#responded.delete(node)
    this.#retries.wake()
    if (event === 'up' && this.#deps.transport.managers().includes(node)) this.#check(node)
  }

  stop(): void {
    this.#retries.stop()
  }

  /**
   * Asks each connected manager that has not yet responded. Returns whether there was such a
   * manager.
   */
  #checkAll(): boolean {
    const silent = this.#deps.transport.managers().filter((node) => !this.#responded.has(node))
    for (const node of silent) this.#check(node)
    return silent.length > 0
  }

  #check(peer: NodeId): void {
    const { transport, self } = this.#deps
    const request = checkRequestCodec.encode({ node: self })
    transport.request(peer, checkProtocol, request, responseTimeoutMs).then(
      (frame) => {
        const response = checkResponseCodec.decode(frame)
        if (isRefused(response)) return
        this.#responded.add(peer)
        if (!response.isManager) this.#handleNotManager(peer, response.index)
      },
      () => {
        // `#checkAll` retries.
      },
    )
  }

  /**
   * Handles a peer's answer that this node is not a manager: leaves Raft if the peer's index is so
   * far ahead that only a forced recovery explains it. A manager that was merely demoted learns
   * that from the log.
   */
  #handleNotManager(by: NodeId, index: number): void {
    const { lastIndex, log, onRemoved } = this.#deps
    const isAhead = lastIndex() > 0 && index - lastIndex() > recoveryIndexGap / 2
    if (!isAhead || this.#isRemoved) return
    this.#isRemoved = true
    log.warn({ by }, 'the cluster was recovered without this manager: leaving raft')
    onRemoved()
  }

  #handleRequest(frame: Uint8Array): Promise<Uint8Array> {
    const request = checkRequestCodec.decode(frame)
    if (isRefused(request)) {
      return Promise.reject(new MeshError({ code: 'raft/malformed', reason: request.refused }))
    }
    const { managers, appliedIndex } = this.#deps
    const isManager = managers().includes(request.node)
    return Promise.resolve(checkResponseCodec.encode({ isManager, index: appliedIndex() }))
  }
}
