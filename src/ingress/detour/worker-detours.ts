import { unreachable } from '#mesh/base/assert.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { SecureChannels } from '../tls/secure-channel.ts'
import type { RouteIndex } from '../upstream/route-index.ts'
import { DetourRequests, type DetourContext } from './detour-requests.ts'
import type { FromBroker } from './broker-message.ts'
import { Callee } from './callee.ts'
import { DetourDialer } from './detour-dialer.ts'
import { DetourRelay } from './detour-relay.ts'

export interface WorkerDetoursDeps extends Omit<DetourContext, 'requests'> {
  readonly channels: Pick<SecureChannels, 'connect' | 'dialBack'>
  readonly routes: Pick<RouteIndex, 'table' | 'isPeer' | 'peer'>
  /** Returns the relays to ask for a detour to `node`, the most promising one first. */
  readonly relaysTo: (node: NodeId) => readonly NodeId[]
  readonly onRelayClosing: (relay: NodeId) => void
}

/** The detours of one worker thread. It passes the broker's messages to the part that they concern. */
export class WorkerDetours {
  readonly dialer: DetourDialer
  readonly relay: DetourRelay
  readonly #deps: WorkerDetoursDeps
  readonly #requests: DetourRequests
  readonly #callee: Callee

  constructor(deps: WorkerDetoursDeps) {
    this.#deps = deps
    this.#requests = new DetourRequests(deps.loop, deps.clock)
    const context = { ...deps, requests: this.#requests }
    this.dialer = new DetourDialer({
      ...context,
      self: () => deps.routes.table?.self ?? null,
      isDraining: (node) => deps.routes.peer(node)?.isDraining === true,
    })
    this.relay = new DetourRelay(context)
    this.#callee = new Callee(deps.loop, deps.channels)
  }

  receive(message: FromBroker): void {
    switch (message.kind) {
      case 'call':
        return this.relay.call(message)
      case 'join':
        return this.relay.join(message)
      case 'granted': {
        const { id, token } = message
        return this.#requests.reply(null, id, token === null ? null : { token })
      }
      case 'connected':
        return this.#requests.reply(null, message.id, { fd: message.ends[0].fd })
      case 'dial-back': {
        const { call, daemon } = message
        const relay = this.dialer.addressOf(call.relay)
        if (relay === undefined || !this.#deps.routes.isPeer(call.node)) return
        return this.#callee.dialBack(call, relay, daemon)
      }
      case 'find': {
        const { id, node, port } = message
        return this.dialer.find(this.#deps.relaysTo(node), { node, port, affinity: 0 }, (grant) =>
          this.#deps.send({ kind: 'found', id, grant }),
        )
      }
      default:
        return unreachable(message)
    }
  }

  /** Ends the detours of nodes that left the route table. Their certificates may still be valid. */
  recheckPeers(): void {
    const { routes } = this.#deps
    const isMember = (node: NodeId): boolean => node === routes.table?.self || routes.isPeer(node)
    this.relay.keepOnly(isMember)
    this.#callee.keepOnly(isMember)
  }

  /** Stops the timers. The loop closes the remaining sockets. */
  stop(): void {
    this.#requests.cancelAll()
    this.relay.keepOnly(() => false)
  }
}
