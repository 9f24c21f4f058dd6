import type { NodeId } from '#mesh/base/ids.ts'
import type { DialHandler } from '#platform/io/byte-stream.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import type { FlowDialHandler } from '../datagram/datagram-stream.ts'
import { ConnectTimeout, type ConnectTimeoutDeps } from './connect-timeout.ts'
import {
  defaultConnectTimeoutMs,
  type CancelDial,
  type DialRequest,
  type LocalDialer,
} from './local-dialer.ts'
import type { RouteIndex } from './route-index.ts'

/** Connects to an endpoint on any node. A handler may be called before the method returns. */
export interface Dialer {
  dial(endpoint: Endpoint, request: DialRequest, handler: DialHandler): CancelDial
  dialFlow(endpoint: Endpoint, request: DialRequest, handler: FlowDialHandler): CancelDial
  /** False while there is no tunnel to the endpoint's node. */
  isReachable(endpoint: Endpoint): boolean
}

/** Connects to the tasks of other nodes. A dial returns null if no tunnel can take it. */
interface PeerDialer {
  dial(node: NodeId, request: DialRequest, handler: DialHandler): CancelDial | null
  dialFlow(node: NodeId, request: DialRequest, handler: FlowDialHandler): CancelDial | null
  isReachable(node: NodeId): boolean
}

export interface ClusterDialerDeps extends ConnectTimeoutDeps {
  readonly routes: RouteIndex
  readonly localDialer: LocalDialer
  readonly tunnels: PeerDialer
}

/** Added to the connect timeout, so that a peer has time to report that its own dial failed. */
const peerMarginMs = 500
const noop: CancelDial = () => {}

/** Dials local tasks directly, and remote tasks through a tunnel to their node. */
export class ClusterDialer implements Dialer {
  readonly #deps: ClusterDialerDeps

  constructor(deps: ClusterDialerDeps) {
    this.#deps = deps
  }

  dial(endpoint: Endpoint, request: DialRequest, handler: DialHandler): CancelDial {
    if (this.#isLocal(endpoint)) return this.#deps.localDialer.dial(request, handler)
    const timeoutMs = (request.connectTimeoutMs ?? defaultConnectTimeoutMs) + peerMarginMs
    const timeout = new ConnectTimeout(handler, this.#deps, timeoutMs)
    const cancel = this.#deps.tunnels.dial(endpoint.node, request, timeout)
    if (cancel === null) timeout.onFailed({ kind: 'gone' })
    return timeout.attach(cancel ?? noop)
  }

  dialFlow(endpoint: Endpoint, request: DialRequest, handler: FlowDialHandler): CancelDial {
    if (this.#isLocal(endpoint)) return this.#deps.localDialer.dialFlow(request, handler)
    const cancel = this.#deps.tunnels.dialFlow(endpoint.node, request, handler)
    if (cancel === null) handler.onFailed({ kind: 'gone' })
    return cancel ?? noop
  }

  isReachable(endpoint: Endpoint): boolean {
    return this.#isLocal(endpoint) || this.#deps.tunnels.isReachable(endpoint.node)
  }

  #isLocal({ node }: Endpoint): boolean {
    return node === this.#deps.routes.table?.self
  }
}
