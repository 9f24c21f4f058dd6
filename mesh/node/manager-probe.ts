import type { Clock } from '../base/clock.ts'
import type { NodeId } from '../base/ids.ts'
import type { Member } from '../membership/types.ts'
import type { Transport } from '../transport/transport.ts'
import { isRefused } from '../wire/frames.ts'
import {
  decodeManagerProbeResponse,
  encodeManagerProbeResponse,
  type ManagerProbeResponse,
} from '../wire/manager-messages.ts'
import { Watchers } from './watchers.ts'

const protocol = '/mesh/roll-call/1'
const periodMs = 5000
const timeoutMs = 3000
/** Elections, restarts of managers and changes of certificates take less. */
const patienceMs = 20_000
/** As at a join: beyond this, certificates and logs contradict each other. */
const clockDifferenceMsMax = 5000

/** How a manager gets on with another node, apart from hearing that it is alive. */
export interface ProbeResult {
  readonly node: NodeId
  /** It can be talked to over the mesh, and hears what the cluster wants of it. */
  readonly isFollowing: boolean
  /** Its wall clock against ours, to the second; 0 when the difference does not matter. */
  readonly clockAheadMs: number
}

export interface ManagerProbeDeps {
  readonly self: NodeId
  readonly transport: Pick<Transport, 'request' | 'onRequest'>
  readonly membership: { watch(listener: (members: readonly Member[]) => void): () => void }
  readonly clock: Clock
  readonly isManager: () => boolean
  readonly isInTouch: () => boolean
}

/**
 * Managers call all other nodes now and then. Rumours over UDP say who is alive, also of a node that
 * can take no orders: its certificate is not believed, or only UDP gets through.
 */
export class ManagerProbe {
  readonly #deps: ManagerProbeDeps
  readonly #ends: readonly (() => void)[]
  readonly #watchers = new Watchers<ProbeResult>()
  readonly #contacts = new Map<NodeId, ProbeResult>()
  /** Who is alive, and when it last followed; it is given that long from its first sign of life. */
  readonly #followedAtMs = new Map<NodeId, number>()

  constructor(deps: ManagerProbeDeps) {
    this.#deps = deps
    deps.transport.onRequest(protocol, () => Promise.resolve(this.#answer()))
    this.#ends = [
      deps.membership.watch((members) => this.#seen(members)),
      deps.clock.every(periodMs, () => this.#callAll()),
    ]
  }

  /** First all that are known, then the changed ones. */
  watch(listener: (contacts: readonly ProbeResult[]) => void): () => void {
    return this.#watchers.add(listener, () => [...this.#contacts.values()])
  }

  stop(): void {
    for (const end of this.#ends) end()
  }

  #answer(): Uint8Array {
    const { clock, isInTouch } = this.#deps
    return encodeManagerProbeResponse({ nowMs: clock.nowMs(), isInTouch: isInTouch() })
  }

  /** Of the dead nothing is held against them when they return. */
  #seen(members: readonly Member[]): void {
    const nowMs = this.#deps.clock.monotonicMs()
    for (const { id: node, state } of members) {
      if (node === this.#deps.self) continue
      if (state !== 'dead' && state !== 'left') {
        if (!this.#followedAtMs.has(node)) this.#followedAtMs.set(node, nowMs)
      } else if (this.#followedAtMs.delete(node)) {
        this.#note({ node, isFollowing: true, clockAheadMs: 0 })
      }
    }
  }

  #callAll(): void {
    if (!this.#deps.isManager()) return
    for (const node of this.#followedAtMs.keys()) void this.#call(node)
  }

  async #call(node: NodeId): Promise<void> {
    const { clock } = this.#deps
    const askedAtMs = clock.monotonicMs()
    const answer = await this.#ask(node)
    const nowMs = clock.monotonicMs()
    const followedAtMs = this.#followedAtMs.get(node)
    if (followedAtMs === undefined) return
    if (answer?.isInTouch === true) this.#followedAtMs.set(node, nowMs)
    const isFollowing = answer?.isInTouch === true || nowMs - followedAtMs < patienceMs
    const wayMs = nowMs - askedAtMs
    const known = this.#contacts.get(node)?.clockAheadMs ?? 0
    const clockAheadMs =
      answer === null ? known : steady(known, answer.nowMs - clock.nowMs() + wayMs / 2)
    this.#note({ node, isFollowing, clockAheadMs })
  }

  /** Null when it cannot be talked to. */
  async #ask(node: NodeId): Promise<ManagerProbeResponse | null> {
    try {
      const frame = await this.#deps.transport.request(node, protocol, new Uint8Array(), timeoutMs)
      const answer = decodeManagerProbeResponse(frame)
      return isRefused(answer) ? null : answer
    } catch {
      return null
    }
  }

  #note(contact: ProbeResult): void {
    const { node, isFollowing, clockAheadMs } = contact
    const known = this.#contacts.get(node) ?? { isFollowing: true, clockAheadMs: 0 }
    if (known.isFollowing === isFollowing && known.clockAheadMs === clockAheadMs) return
    this.#contacts.set(node, contact)
    this.#watchers.tell([contact])
  }
}

/** The same figure while it hardly changes: nobody is to be told of every breath of the network. */
function steady(known: number, aheadMs: number): number {
  if (Math.abs(aheadMs) <= clockDifferenceMsMax) return 0
  return Math.abs(aheadMs - known) < 2000 ? known : Math.round(aheadMs / 1000) * 1000
}
