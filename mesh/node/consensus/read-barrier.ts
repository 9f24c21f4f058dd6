import type { Clock } from '../../base/clock.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { RaftId, ReadState } from '../../raft/types.ts'

const barrierTimeoutMs = 4000
/** A ReadIndex request or its response may be lost, with or without a change of leader. */
const retryIntervalMs = 200
const maxWaiters = 10_000
const maxRequests = 64

export interface ReadBarrierDeps {
  readonly clock: Clock
  readonly raftId: RaftId
  /** A random number that distinguishes this process's requests from those before a restart. */
  readonly bootId: number
  readonly readIndex: (context: Uint8Array) => void
  readonly appliedIndex: () => number
  /** Returns the error that currently stalls Raft, or null. */
  readonly stallError: () => MeshError | null
  readonly unreachable: () => readonly string[]
}

interface Waiter {
  readonly deadlineMs: number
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

  constructor(deps: ReadBarrierDeps) {
    this.#deps = deps
  }

  /** Resolves once this node has applied everything that was committed before the call. */
  barrier(): Promise<void> {
    if (this.#waiters.size >= maxWaiters) {
      return Promise.reject(new MeshError({ code: 'raft/overloaded', waiting: maxWaiters }))
    }
    const deadlineMs = this.#deps.clock.monotonicMs() + barrierTimeoutMs
    const deferred = Promise.withResolvers<void>()
    this.#waiters.add({ deadlineMs, deferred, index: null })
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

  tick(): void {
    const nowMs = this.#deps.clock.monotonicMs()
    for (const waiter of this.#waiters) {
      if (nowMs >= waiter.deadlineMs) this.#expire(waiter)
    }
    if (this.#deps.stallError() !== null) return
    const hasUnconfirmed = [...this.#waiters].some((waiter) => waiter.index === null)
    if (hasUnconfirmed && nowMs - this.#lastSentAtMs >= retryIntervalMs) this.#sendRequest()
  }

  stop(): void {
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

  #expire(waiter: Waiter): void {
    const { unreachable, stallError } = this.#deps
    const noLeader = { code: 'raft/no-leader', unreachable: unreachable() } as const
    this.#fail(waiter, stallError() ?? new MeshError(noLeader))
  }

  #fail(waiter: Waiter, error: MeshError): void {
    this.#waiters.delete(waiter)
    waiter.deferred.reject(error)
  }
}
