import QuickLRU from 'quick-lru'
import { unreachable } from '#mesh/base/assert.ts'
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { TokenBucket } from '#mesh/base/rate-limit.ts'
import type { Address } from '#platform/io/loop.ts'
import type {
  DetourEnd,
  DetourGrant,
  DetourParties,
  FromBroker,
  IncomingCall,
  ToBroker,
} from './broker-message.ts'
import { createToken } from './signal.ts'

/** Where this node's daemon accepts connections from its own machine. */
export type DaemonAddresses = Readonly<Record<'control' | 'gossip', Address>>

export interface DetourBrokerDeps<Worker> {
  readonly clock: Clock
  /** The workers that run and listen, in a stable order. */
  workers(): readonly Worker[]
  post(worker: Worker, message: FromBroker): void
  closeFd(fd: number): void
  /** A worker has replied to `find`. */
  onFound(id: number, grant: DetourGrant | null): void
  /** A member has reached one of `detourLimits`. */
  onLimited(member: NodeId): void
}

/** What a relay lets its members use. A node needs about five detours for each thread and peer. */
export const detourLimits = {
  /** Limit on the detours of one caller, both open and being set up. */
  perMember: 2048,
  total: 16_384,
  burst: 512,
  perSecond: 100,
  tokenLifetimeMs: 5000,
}
/**
 * How many times a member's rate of calls a callee accepts from one relay. A relay calls for all
 * members.
 */
const callRateFactor = 4
const maxBuckets = 2048

type BrokerRequest = Extract<ToBroker, { kind: 'request' }>

/** A detour whose connections have not all arrived. */
interface PendingDetour<Worker> {
  readonly request: BrokerRequest
  readonly requester: Worker
  readonly tokens: readonly string[]
  readonly ends: DetourEnd[]
  readonly cancelExpiry: () => void
}

/**
 * Coordinates the detours of one ingress process, on its main thread. As a relay, it issues the tokens,
 * holds a connection until the other one arrives, and gives both to one worker. As a callee, it chooses
 * the worker that answers.
 */
export class DetourBroker<Worker> {
  daemon: DaemonAddresses | null = null
  readonly #deps: DetourBrokerDeps<Worker>
  /** The workers on which each node answers calls. The last one has the newest tunnel. */
  readonly #callable = new Map<NodeId, Worker[]>()
  /** The detours that are being set up, under each of their tokens that is still unused. */
  readonly #pending = new Map<string, PendingDetour<Worker>>()
  readonly #joined = new Map<number, { readonly worker: Worker; readonly caller: NodeId }>()
  readonly #countByCaller = new Map<NodeId, number>()
  readonly #buckets = new QuickLRU<string, TokenBucket>({ maxSize: maxBuckets })
  #count = 0
  #lastJoinId = 0
  #isStopped = false

  constructor(deps: DetourBrokerDeps<Worker>) {
    this.#deps = deps
  }

  /** Handles a message from `worker`. */
  receive(worker: Worker, message: ToBroker): void {
    switch (message.kind) {
      case 'callable':
        return this.#setCallable(worker, message.node, message.isCallable)
      case 'request':
        return this.#onRequest(worker, message)
      case 'arrived':
        return this.#onArrived(message.token, message.end)
      case 'closed':
        return this.#onClosed(message.id)
      case 'called':
        return this.#onCalled(message.call)
      case 'found':
        return this.#deps.onFound(message.id, message.grant)
      default:
        return unreachable(message)
    }
  }

  /** Forgets the tunnels and the detours of a worker that has died. */
  removeWorker(worker: Worker): void {
    for (const node of this.#callable.keys()) this.#setCallable(worker, node, false)
    for (const [id, joined] of this.#joined) if (joined.worker === worker) this.#onClosed(id)
  }

  /** Denies all further requests. Open detours continue. */
  stop(): void {
    this.#isStopped = true
    for (const pending of new Set(this.#pending.values())) this.#abandon(pending)
  }

  #setCallable(worker: Worker, node: NodeId, isCallable: boolean): void {
    const others = this.#callable.get(node)?.filter((other) => other !== worker) ?? []
    if (isCallable) others.push(worker)
    if (others.length === 0) this.#callable.delete(node)
    else this.#callable.set(node, others)
  }

  #onRequest(requester: Worker, request: BrokerRequest): void {
    const { clock } = this.#deps
    const { id, caller, callee, port, affinity, wantsSocket } = request
    const worker = this.#callable.get(callee)?.at(-1)
    const canCall = worker !== undefined && caller !== callee && !this.#isStopped
    if (!canCall || !this.#admit(caller)) {
      return this.#deps.post(requester, { kind: 'granted', id, token: null })
    }

    const token = createToken()
    const callerToken = wantsSocket ? null : createToken()
    const pending: PendingDetour<Worker> = {
      request,
      requester,
      tokens: callerToken === null ? [token] : [token, callerToken],
      ends: [],
      cancelExpiry: clock.after(detourLimits.tokenLifetimeMs, () => this.#abandon(pending)),
    }
    for (const each of pending.tokens) this.#pending.set(each, pending)

    this.#deps.post(worker, { kind: 'call', caller, callee, port, affinity, token })
    if (!wantsSocket) this.#deps.post(requester, { kind: 'granted', id, token: callerToken })
  }

  #admit(caller: NodeId): boolean {
    const held = this.#countByCaller.get(caller) ?? 0
    const hasCapacity = held < detourLimits.perMember && this.#count < detourLimits.total
    if (hasCapacity && this.#take(`from ${caller}`, 1)) {
      this.#addCount(caller, 1)
      return true
    }
    this.#deps.onLimited(caller)
    return false
  }

  #take(key: string, factor: number): boolean {
    const { burst, perSecond } = detourLimits
    const bucket = this.#buckets.get(key) ?? new TokenBucket(factor * burst, factor * perSecond)
    this.#buckets.set(key, bucket)
    return bucket.take(this.#deps.clock.monotonicMs())
  }

  #addCount(caller: NodeId, change: 1 | -1): void {
    const held = (this.#countByCaller.get(caller) ?? 0) + change
    this.#count += change
    if (held === 0) this.#countByCaller.delete(caller)
    else this.#countByCaller.set(caller, held)
  }

  #onArrived(token: string, end: DetourEnd): void {
    const pending = this.#pending.get(token)
    if (pending === undefined) return this.#deps.closeFd(end.fd)
    this.#pending.delete(token)
    const { request, requester, ends } = pending
    const [first] = ends
    ends.push(end)
    if (ends.length < pending.tokens.length) return

    const workers = this.#deps.workers()
    const worker = first === undefined ? requester : workers[this.#lastJoinId % workers.length]
    if (worker === undefined) return this.#abandon(pending)
    pending.cancelExpiry()
    if (first !== undefined) return this.#join(worker, request, [first, end])
    // From now on it is an ordinary tunnel or lane of this node.
    this.#addCount(request.caller, -1)
    this.#deps.post(worker, { kind: 'connected', id: request.id, ends: [end] })
  }

  #join(worker: Worker, parties: DetourParties, ends: readonly [DetourEnd, DetourEnd]): void {
    const { caller, callee, port } = parties
    const id = ++this.#lastJoinId
    this.#joined.set(id, { worker, caller })
    this.#deps.post(worker, { kind: 'join', id, caller, callee, port, ends })
  }

  #abandon({ request, tokens, ends, cancelExpiry }: PendingDetour<Worker>): void {
    cancelExpiry()
    for (const token of tokens) this.#pending.delete(token)
    for (const { fd } of ends) this.#deps.closeFd(fd)
    this.#addCount(request.caller, -1)
  }

  #onClosed(id: number): void {
    const joined = this.#joined.get(id)
    this.#joined.delete(id)
    if (joined !== undefined) this.#addCount(joined.caller, -1)
  }

  /**
   * Passes an incoming call to the worker that is to dial back. One worker answers all calls for
   * the daemon, so that it can count them.
   */
  #onCalled(call: IncomingCall): void {
    const daemon = call.port === 'data-path' ? null : this.daemon?.[call.port]
    const workers = this.#deps.workers()
    const worker = workers[daemon === null ? call.affinity % workers.length : 0]
    if (worker === undefined || daemon === undefined || this.#isStopped) return
    if (!this.#take(`through ${call.relay}`, callRateFactor)) this.#deps.onLimited(call.relay)
    else this.#deps.post(worker, { kind: 'dial-back', call, daemon })
  }
}
