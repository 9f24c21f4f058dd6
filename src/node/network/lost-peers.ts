// Ends the TCP connections between this node's containers and the containers of a lost node.
import type { Log } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { inNetworkNamespace } from '#platform/kernel/network-namespace.ts'
import { KernelError } from '#platform/kernel/syscalls.ts'
import {
  destroySocket,
  listEstablished,
  type EstablishedSocket,
} from '#platform/kernel/tcp-sockets.ts'
import type { OverlayNetwork } from '#wire/tables/network-table.ts'
import type { BridgeMember } from '../containers/engine-networks.ts'
import type { RunCommand } from './host-command.ts'
import { parseFlows } from './stale-flows.ts'
import type { VethBindingsDeps } from './veth-bindings.ts'

interface LostPeersDeps extends VethBindingsDeps {
  readonly run: RunCommand
  readonly log: Log
}

type SocketFilter = (socket: EstablishedSocket) => boolean

/**
 * Aborts the sockets whose peer was silent and is now down. A peer that ends on a live node closes its
 * connections itself. After the loss of a node, a program that only reads would wait for ever.
 */
export class LostPeers {
  readonly #deps: LostPeersDeps
  #networks: ReadonlyMap<string, OverlayNetwork> = new Map()

  constructor(deps: LostPeersDeps) {
    this.#deps = deps
  }

  /**
   * Finds the peers that were lost since the last call, and aborts their connections in the background.
   * It must resolve before their conntrack entries are deleted, which alone show the task behind a VIP.
   */
  async update(
    networks: readonly OverlayNetwork[],
    members: readonly BridgeMember[],
  ): Promise<void> {
    const previous = this.#networks
    this.#networks = new Map(networks.map((network) => [network.id, network]))

    for (const network of networks) {
      const lost = lostAddresses(previous.get(network.id) ?? network, network)
      if (lost.size === 0) continue
      const { output } = await this.#deps.run('conntrack', [
        '-L',
        '-p',
        'tcp',
        '--orig-dst',
        network.subnet,
      ])
      const local = members.filter(({ overlayId }) => overlayId === network.id)
      void this.#abort(local, leadsTo(lost, output))
    }
  }

  async #abort(members: readonly BridgeMember[], isLost: SocketFilter): Promise<void> {
    const { engine, isOwnPid, log } = this.#deps
    for (const { containerId, address } of members) {
      try {
        const pid = await engine.pidOf(containerId)
        if (pid === null || !(await isOwnPid(pid, containerId))) continue
        inNetworkNamespace(pid, () =>
          abortSockets((it) => it.localAddress === address && isLost(it)),
        )
      } catch (error) {
        log.warn(
          { address, reason: describeFault(error) },
          "cannot end a container's connections to a lost node",
        )
      }
    }
  }
}

function abortSockets(isWanted: SocketFilter): void {
  for (const socket of listEstablished().filter(isWanted)) {
    try {
      destroySocket(socket)
    } catch (error) {
      const wasClosed = error instanceof KernelError && error.code === 'ENOENT'
      if (!wasClosed) throw error
    }
  }
}

/** Returns the addresses of the endpoints that were silent or unreachable, and are now down or gone. */
export function lostAddresses(before: OverlayNetwork, after: OverlayNetwork): Set<string> {
  if (before === after) return new Set()
  const silent = before.endpoints.filter(
    ({ state, isUnreachable }) =>
      state === 'silent' || (isUnreachable === true && state !== 'down'),
  )
  const lost = new Set(silent.map(({ address }) => address))
  for (const { address, state } of after.endpoints) if (state !== 'down') lost.delete(address)
  return lost
}

/**
 * Returns a test for the sockets that lead to one of `addresses`, directly or through a VIP.
 *
 * @param flows - The output of `conntrack -L`.
 */
export function leadsTo(addresses: ReadonlySet<string>, flows: string): SocketFilter {
  const translated = new Set(
    parseFlows(flows)
      .filter(({ replier }) => addresses.has(replier))
      .map(({ client, clientPort, destination, port }) =>
        [client, clientPort, destination, port].join(),
      ),
  )
  return ({ localAddress, localPort, peerAddress, peerPort }) =>
    addresses.has(peerAddress) ||
    translated.has([localAddress, localPort, peerAddress, peerPort].join())
}
