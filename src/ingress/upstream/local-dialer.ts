import { encodeProxyHeader } from '../../wire/proxy-protocol.ts'
import type { DialHandler } from '../../io/byte-stream.ts'
import type { Address, Loop } from '../../io/loop.ts'
import type { ResourceExhaustion } from '../../io/resource-exhaustion.ts'
import type { RouteIndex } from './route-index.ts'
import { UpstreamSocket } from '../../io/socket-stream.ts'
import type { TrafficStatsMap } from '../stats/traffic-stats.ts'
import type { DatagramLoop } from '../udp/datagram-loop.ts'
import type { FlowDialHandler } from '../udp/datagram-stream.ts'
import { TaskFlow } from '../udp/task-flow.ts'

/** A connection that wants to reach one task: the contents of an OPEN, and how long it waits. */
export interface DialRequest {
  readonly task: string
  /** The assignment that the caller means: another one of the same task is not it. */
  readonly generation: number
  readonly targetPort: number
  readonly proxyProtocol: 'none' | 'v1' | 'v2'
  readonly client: Address
  /** Where the client connected to. */
  readonly destination: Address
  readonly protocol?: 'udp'
  /** Absent: three seconds. Each node keeps its own: it is no part of an OPEN. */
  readonly connectTimeoutMs?: number
}

/** Gives up a dial that is under way; later it does nothing. */
export type CancelDial = () => void

export const defaultConnectTimeoutMs = 3000

export interface TaskDialerDeps {
  readonly loop: Loop
  readonly datagrams: DatagramLoop
  readonly flowsMost: number
  readonly routes: RouteIndex
  readonly traffic: TrafficStatsMap
  /** This machine has nothing left to dial with. */
  readonly onExhausted: (of: ResourceExhaustion) => void
}

/** Dials tasks that run on this node, for its own clients and for its peers. */
export class TaskDialer {
  readonly #deps: TaskDialerDeps
  #flows = 0

  constructor(deps: TaskDialerDeps) {
    this.#deps = deps
  }

  dial(request: DialRequest, handler: DialHandler): CancelDial {
    const { loop, routes, traffic, onExhausted } = this.#deps
    const address = routes.target(request.task, request.generation, request.targetPort)
    if (address === null) {
      handler.onFailed({ kind: 'gone' })
      return () => {}
    }
    const given = {
      address,
      timeoutMs: request.connectTimeoutMs ?? defaultConnectTimeoutMs,
      preface: prefaceOf(request),
      traffic: traffic.of(request.task),
      onExhausted,
    }
    const end = new UpstreamSocket(loop, given, handler)
    return () => end.cancel()
  }

  /** Answers before it returns: UDP has nothing to wait for. */
  dialFlow(request: DialRequest, handler: FlowDialHandler): CancelDial {
    const { datagrams, routes } = this.#deps
    const address = routes.target(request.task, request.generation, request.targetPort)
    if (address === null) handler.onFailed({ kind: 'gone' })
    else if (this.#flows >= this.#deps.flowsMost)
      handler.onFailed({ kind: 'failed', cause: 'overflow' })
    else {
      this.#flows += 1
      const traffic = this.#deps.traffic.of(request.task)
      const onOver = (): void => void (this.#flows -= 1)
      handler.onOpen(new TaskFlow({ datagrams, address, traffic, onOver }))
    }
    return () => {}
  }
}

function prefaceOf({ proxyProtocol, client, destination }: DialRequest): Uint8Array | null {
  if (proxyProtocol === 'none') return null
  return encodeProxyHeader(proxyProtocol, { source: client, destination })
}
