import type { Clock } from '../../base/clock.ts'
import type { Fault, MeshError } from '../../base/mesh-error.ts'

/**
 * Longest time that a read or write waits for Raft while the cluster is only slow. Swarm's engine
 * waits 20 s for a request.
 */
export const maxConsensusWaitMs = 25_000
/**
 * Longest time that a read or write waits while nothing shows that it can succeed. It allows for a
 * few elections.
 */
const maxBlockedMs = 4000

/** What a read or a write that waits for Raft needs to know of this manager. */
export interface ConsensusWaitDeps {
  readonly clock: Clock
  /** Whether a leader is in contact, or this manager cannot tell because it waits for its disk. */
  readonly mayHaveLeader: () => boolean
  /** Whether a majority of the voters is connected and not known to be dead. */
  readonly isQuorumAlive: () => boolean
  /** Returns the error that currently stalls Raft, or null. */
  readonly stallError: () => MeshError | null
  /** Returns the names of the unreachable managers, for error messages. */
  readonly unreachable: () => readonly string[]
}

/** Whether a request can expect a leader: one is in contact, or this manager can take part in electing one. */
export const isLeaderPossible = (deps: ConsensusWaitDeps): boolean =>
  deps.mayHaveLeader() || (deps.isQuorumAlive() && deps.stallError() === null)

/**
 * The time that a read or a write has waited for Raft. It counts ticks, so a pause of this process
 * adds almost nothing.
 */
export class ConsensusWait {
  readonly #deps: ConsensusWaitDeps
  readonly #startedAtMs: number
  #waitedMs = 0
  #blockedMs = 0

  constructor(deps: ConsensusWaitDeps) {
    this.#deps = deps
    this.#startedAtMs = deps.clock.monotonicMs()
  }

  get isExpired(): boolean {
    return this.#blockedMs >= maxBlockedMs || this.#waitedMs >= maxConsensusWaitMs
  }

  /**
   * Adds `elapsedMs` to the time waited.
   *
   * @param isBlocked - Nothing shows at this moment that the request can succeed.
   */
  advance(elapsedMs: number, isBlocked: boolean): void {
    this.#waitedMs += elapsedMs
    this.#blockedMs = isBlocked ? this.#blockedMs + elapsedMs : 0
  }

  /** Returns the fault of a request that has expired without any effect. */
  fault(): Fault {
    const { stallError, mayHaveLeader, unreachable, clock } = this.#deps
    const stall = stallError()
    if (stall !== null) return stall.fault
    const missing = unreachable()
    if (this.#blockedMs >= maxBlockedMs || (!mayHaveLeader() && missing.length > 0)) {
      return { code: 'raft/no-leader', unreachable: missing }
    }

    const elapsedMs = clock.monotonicMs() - this.#startedAtMs
    const seconds = Math.round(elapsedMs / 1000)
    const ofOthers = mayHaveLeader()
      ? `the leader has not confirmed the request for ${seconds} s: its CPU or disk, or those of most managers, are overloaded`
      : `all managers are connected, but have elected no leader for ${seconds} s: the disks of some are stalled or full, or their CPUs are overloaded`
    const isStarved = elapsedMs > 2 * this.#waitedMs
    const reason = isStarved
      ? `meshd got too little CPU time on this machine for ${seconds} s`
      : ofOthers
    return { code: 'raft/overloaded', reason }
  }

  /** Returns the fault of a write that has expired after it may have reached a log. */
  unknownOutcome(request: string): Fault {
    const { code, reason, where } = this.fault()
    const unknown = { code: 'raft/outcome-unknown', request } as const
    if (code === 'raft/no-leader') return unknown
    const state = code === 'storage/full' ? 'is full' : 'hangs'
    return { ...unknown, reason: reason ?? `the disk of ${String(where)} on this manager ${state}` }
  }
}
