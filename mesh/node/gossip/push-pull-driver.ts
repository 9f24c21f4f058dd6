import { unreachable } from '../../base/assert.ts'
import type { NodeId } from '../../base/ids.ts'
import { errorMessage, MeshError } from '../../base/mesh-error.ts'
import type { Membership } from '../../membership/membership.ts'
import type { MemberUpdate } from '../../membership/message.ts'
import type { Transport } from '../../transport/transport.ts'
import { isRefused } from '../../wire/frames.ts'
import {
  decodeMemberSyncRequest,
  decodeMemberSyncResponse,
  encodeMemberSyncRequest,
  encodeMemberSyncResponse,
  memberSyncProtocol,
  type MemberSyncRequest,
  type MemberSyncResponse,
} from '../../wire/member-sync-message.ts'
import type { MeshNodeDeps } from '../mesh-node-options.ts'

const periodMs = 15_000
/**
 * Above this many members the period grows logarithmically, as in memberlist, to limit the total
 * load.
 */
const scaleThreshold = 32
/**
 * Least time after an exchange before a new connection starts another. Many connections open at
 * once when a node starts, and one exchange is enough.
 */
const minIntervalMs = 1000
const timeoutMs = 5000

export interface PushPullDriverDeps extends Pick<MeshNodeDeps, 'clock' | 'random' | 'log'> {
  readonly transport: Pick<Transport, 'request' | 'onRequest' | 'connected'>
  readonly membership: Pick<Membership, 'fingerprint' | 'digest' | 'diffDigest' | 'updatesFor'>
  /** Applies the updates that a peer sent. */
  readonly merge: (from: NodeId, updates: readonly MemberUpdate[]) => void
}

/**
 * Runs membership's push-pull anti-entropy. Periodically it compares the member table with a random
 * peer's, which repairs updates that gossip lost. Usually one short request shows that they agree.
 */
export class PushPullDriver {
  readonly #deps: PushPullDriverDeps
  #cancel = (): void => {}
  #isExchanging = false
  #notBeforeMs = 0
  #isStopped = false

  constructor(deps: PushPullDriverDeps) {
    this.#deps = deps
    deps.transport.onRequest(memberSyncProtocol, (from, frame) => this.#handleRequest(from, frame))
    this.#schedule()
  }

  /** Starts an exchange on a new connection, because the tables differ most after a partition. */
  onPeerUp(node: NodeId): void {
    if (this.#deps.clock.monotonicMs() >= this.#notBeforeMs) this.#start(node)
  }

  stop(): void {
    this.#isStopped = true
    this.#cancel()
  }

  #schedule(): void {
    const { clock, random, transport } = this.#deps
    const members = Math.max(scaleThreshold, transport.connected().length + 1)
    const scaledMs = periodMs * (1 + Math.log2(members / scaleThreshold))
    this.#cancel = clock.after(scaledMs / 2 + random.below(Math.ceil(scaledMs)), () => {
      const peers = transport.connected()
      const peer = peers[random.below(Math.max(1, peers.length))]
      if (peer !== undefined) this.#start(peer)
      this.#schedule()
    })
  }

  #start(peer: NodeId): void {
    if (this.#isStopped || this.#isExchanging) return
    const { clock, log } = this.#deps
    this.#isExchanging = true
    this.#notBeforeMs = clock.monotonicMs() + minIntervalMs
    this.#exchange(peer)
      .catch((error: unknown) => {
        log.debug({ node: peer, reason: errorMessage(error) }, 'push-pull failed')
      })
      .finally(() => {
        this.#isExchanging = false
      })
  }

  async #exchange(peer: NodeId): Promise<void> {
    const { membership, merge } = this.#deps
    const { fingerprint } = membership
    const { isSame } = await this.#request(peer, { kind: 'compare', fingerprint })
    if (isSame || this.#isStopped) return
    const digest = membership.digest()
    const { updates, wanted } = await this.#request(peer, { kind: 'digest', digest })
    if (this.#isStopped) return
    merge(peer, updates)
    if (wanted.length === 0) return
    await this.#request(peer, { kind: 'updates', updates: membership.updatesFor(wanted) })
  }

  async #request(peer: NodeId, request: MemberSyncRequest): Promise<MemberSyncResponse> {
    const frame = encodeMemberSyncRequest(request)
    const reply = await this.#deps.transport.request(peer, memberSyncProtocol, frame, timeoutMs)
    const response = decodeMemberSyncResponse(reply)
    if (isRefused(response)) throw new MeshError({ code: 'membership/bad-answer', ...response })
    return response
  }

  async #handleRequest(from: NodeId, frame: Uint8Array): Promise<Uint8Array> {
    const request = decodeMemberSyncRequest(frame)
    if (isRefused(request)) {
      this.#deps.log.debug({ node: from, ...request }, 'rejected a malformed push-pull request')
      throw new MeshError({ code: 'membership/bad-question' })
    }
    return encodeMemberSyncResponse(this.#respondTo(from, request))
  }

  #respondTo(from: NodeId, request: MemberSyncRequest): MemberSyncResponse {
    const { membership, merge } = this.#deps
    switch (request.kind) {
      case 'compare': {
        const isSame = request.fingerprint === membership.fingerprint
        return { isSame, updates: [], wanted: [] }
      }
      case 'digest': {
        const { updates, wanted } = membership.diffDigest(request.digest)
        return { isSame: false, updates, wanted }
      }
      case 'updates':
        if (!this.#isStopped) merge(from, request.updates)
        return { isSame: true, updates: [], wanted: [] }
      default:
        return unreachable(request)
    }
  }
}
