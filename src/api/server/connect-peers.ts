// Creates the clients through which a daemon calls the APIs of other nodes.

import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import type { Detours } from '#mesh/transport/detours.ts'
import { lostAfterMs } from '#model/cluster/cluster.ts'
import { addressFrom, nodeById } from '#model/node.ts'
import { presenceOf, type ClusterView } from '#model/observed.ts'
import { NodeStreams } from '#node/streams/node-streams.ts'
import { ApiDialer, requestTo } from './api-dialer.ts'
import type { ApiDeps } from './deps.ts'
import { FanOut } from './fan-out.ts'

export interface PeerClientDeps {
  readonly node: MeshNode
  readonly view: () => ClusterView
  readonly clock: Clock
  readonly detours: Detours
}

const maxStreamsPerNode = 256

/** Creates the pools for requests to other nodes. `scope` closes their connections. */
export function connectPeers(deps: PeerClientDeps, scope: AsyncDisposableStack) {
  const { node, view, clock, detours } = deps
  const openPool = (maxSockets?: number): ApiDeps['dialApi'] => {
    const dialer = scope.use(new ApiDialer(deps, maxSockets))
    node.onIdentity(() => dialer.renew())
    detours.onStale((peer) => dialer.renewNode(peer))
    return (to) => dialer.endpoint(to, controlAddressOf(view(), node.self, to))
  }
  // A log stream occupies its connection, so streams get their own pool and never delay a request.
  const pools = { dialApi: openPool(), dialStream: openPool(maxStreamsPerNode) }
  return { ...pools, fanOut: new FanOut({ ...pools, node, view, clock }) }
}

/** Creates this node's streams to other nodes. The API's listener accepts theirs, and ends them. */
export function createStreams({ node, view, clock, detours }: PeerClientDeps): NodeStreams {
  return new NodeStreams({
    roleOf: (peer) => nodeById(view().catalog, peer)?.role,
    isDown: (peer) => ['dead', 'left'].includes(presenceOf(view().observed, peer)),
    lostAfterMs: () => lostAfterMs(view().catalog),
    clock,
    request: (to, path, options) => {
      // A stream never returns its connection, so there is no pool to keep.
      const dialer = new ApiDialer({ node, clock, detours }, 1)
      return requestTo(dialer.endpoint(to, controlAddressOf(view(), node.self, to)), path, options)
    },
  })
}

function controlAddressOf({ catalog }: ClusterView, self: NodeId, node: NodeId): string {
  const peer = nodeById(catalog, node)
  if (peer === undefined) return 'unknown.invalid:2377'
  return addressFrom(nodeById(catalog, self), peer, peer.mesh.ControlAddress)
}
