import { MeshError } from '../../base/mesh-error.ts'
import type { RaftId, ReadState } from '../../raft/types.ts'
import { ConsensusWait, isLeaderPossible, type ConsensusWaitDeps } from './consensus-wait.ts'

/**
 * Time after which an unanswered ReadIndex request is repeated. The request or its response may be
 * lost, with or without a change of leader.
 */
const retryIntervalMs = 200
const maxWaiters = 10_000
const maxRequests = 64

export interface ReadBarrierDeps extends ConsensusWaitDeps {
  readonly raftId: RaftId
  /** A random number that distinguishes this process's requests from those before a restart. */
  readonly bootId: number
  readonly readIndex: (context: Uint8Array) => void
  readonly appliedIndex: () => number
}

interface Waiter {
  readonly wait: ConsensusWait
  readonly deferred: PromiseWithResolvers<void>
  /** The index that must be applied before it resolves. Null until the leader has responded. */
  index: number | null
}

/** Implements linearizable reads with ReadIndex. Concurrent barriers share one request. */
export class ReadBarrier {
  readonly #deps: ReadBarrierDeps
  readonly #waiters = new Set<Waiter>()
  /** The waiters that each request covers, by request id, oldest first. */
  readonly #requests = new Map<number, readonly Waiter[]>()
  #lastRequestId = 0
  #hasNewWaiters = false
  #lastSentAtMs = 0
  #isStopped = false

  constructor(deps: ReadBarrierDeps) {
    this.#deps = deps
  }

  get isWaiting(): boolean {
    return this.#waiters.size > 0
  }

  /** Resolves once this node has applied everything that was committed before the call. */
  barrier(): Promise<void> {
    if (this.#isStopped) return Promise.reject(new MeshError({ code: 'raft/stopped' }))
    if (this.#waiters.size >= maxWaiters) {
      return Promise.reject(new MeshError({ code: 'raft/overloaded', waiting: maxWaiters }))
    }
    const deferred = Promise.withResolvers<void>()
    this.#waiters.add({ wait: new ConsensusWait(this.#deps), deferred, index: null })
    this.#hasNewWaiters = true
    return deferred.promise
  }

  /** Sends a request for the barriers added since the last one. Call it before each Ready. */
  sendIfNeeded(): void {
    if (this.#hasNewWaiters) this.#sendRequest()
  }

  onReadStates(states: readonly ReadState[]): void {
    for (const { context, index } of states) {
      const requestId = this.#requestIdOf(context)
      if (requestId === null) continue
      for (const waiter of this.#requests.get(requestId) ?? []) waiter.index ??= index
      this.#requests.delete(requestId)
    }
  }

  /** Resolves the barriers whose index is applied. Call it after applying entries. */
  release(): void {
    const applied = this.#deps.appliedIndex()
    for (const waiter of this.#waiters) {
      if (waiter.index === null || waiter.index > applied) continue
      this.#waiters.delete(waiter)
      waiter.deferred.resolve()
    }
  }

  /** Resolves all barriers without a ReadIndex. No other node may be able to commit. */
  releaseAll(): void {
    for (const waiter of this.#waiters) waiter.index = 0
    this.release()
  }

  /** Expires barriers, and repeats a request that may have been lost. */
  tick(elapsedMs: number): void {
    if (!this.isWaiting) return
    const nowMs = this.#deps.clock.monotonicMs()
    const isBlocked = !isLeaderPossible(this.#deps)
    for (const waiter of this.#waiters) {
      waiter.wait.advance(elapsedMs, isBlocked)
      if (waiter.wait.isExpired) this.#fail(waiter, new MeshError(waiter.wait.fault()))
    }
    if (this.#deps.stallError() !== null) return
    const hasUnconfirmed = [...this.#waiters].some((waiter) => waiter.index === null)
    if (hasUnconfirmed && nowMs - this.#lastSentAtMs >= retryIntervalMs) this.#sendRequest()
  }

  stop(): void {
    this.#isStopped = true
    for (const waiter of this.#waiters) this.#fail(waiter, new MeshError({ code: 'raft/stopped' }))
  }

  #sendRequest(): void {
    this.#hasNewWaiters = false
    this.#lastSentAtMs = this.#deps.clock.monotonicMs()
    const requestId = ++this.#lastRequestId
    const unconfirmed = [...this.#waiters].filter((waiter) => waiter.index === null)
    this.#requests.set(requestId, unconfirmed)
    for (const [oldest] of this.#requests) {
      if (this.#requests.size <= maxRequests) break
      this.#requests.delete(oldest)
    }
    this.#deps.readIndex(this.#contextOf(requestId))
  }

  /** Builds a context that is unique in the group: Raft id(8) boot id(4) request id(8). */
  #contextOf(requestId: number): Uint8Array {
    const context = new Uint8Array(20)
    const view = new DataView(context.buffer)
    view.setBigUint64(0, BigInt(this.#deps.raftId))
    view.setUint32(8, this.#deps.bootId)
    view.setBigUint64(12, BigInt(requestId))
    return context
  }

  #requestIdOf(context: Uint8Array): number | null {
    if (context.length !== 20) return null
    const view = new DataView(context.buffer, context.byteOffset, context.byteLength)
    const isFromThisProcess = view.getUint32(8) === this.#deps.bootId
    return isFromThisProcess ? Number(view.getBigUint64(12)) : null
  }

  #fail(waiter: Waiter, error: MeshError): void {
    this.#waiters.delete(waiter)
    waiter.deferred.reject(error)
  }
}
