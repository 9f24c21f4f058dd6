import type { Clock } from '../../../mesh/base/clock.ts'
import type { NodeId } from '../../../mesh/base/ids.ts'
import type { NodeIdentity } from '../../../mesh/identity/node-identity.ts'
import { ConnectionLimiter } from '../../../src/ingress/listener/connection-limiter.ts'
import { createLoop, type Engine } from '../../../src/io/engine.ts'
import type { Loop } from '../../../src/io/loop.ts'
import { bindKey, type BindAddress } from '../../../src/ingress/listener/bind-address.ts'
import { IngressWorker } from '../../../src/ingress/process/ingress-worker.ts'
import { createChannels } from '../../../src/ingress/tls/create-channels.ts'
import { NetDatagrams } from '../../../src/ingress/udp/net-datagrams.ts'
import type { FromWorker } from '../../../src/ingress/process/worker-message.ts'
import type { Peer } from '../../../src/routing/route-table.ts'
import { systemClock } from '../../../src/runtime/system-clock.ts'
import { systemRandom } from '../../../src/runtime/system-random.ts'
import { testEngine } from '../../support/io/test-loop.ts'
import { tableOf, type TableFacts } from './test-routes.ts'

/** The limit on UDP flows of each node. */
export const testFlowsMost = 100

/** An `IngressWorker` in the test's thread, on its own loopback address. */
export class TestNode {
  readonly identity: NodeIdentity
  readonly address: string
  readonly dataPathPort: number
  readonly said: FromWorker[] = []
  readonly plane: IngressWorker
  readonly loop: Loop
  #places: readonly BindAddress[] = []

  constructor(
    identity: NodeIdentity,
    at: { readonly address: string; readonly port: number; readonly engine?: Engine },
    clock: Clock = systemClock,
  ) {
    this.identity = identity
    this.address = at.address
    this.dataPathPort = at.port
    const { engine = testEngine } = at
    const loop = createLoop(engine, systemClock)
    this.loop = loop
    this.plane = new IngressWorker(
      {
        listenAddress: at.address,
        dataPathPort: at.port,
        isShared: true,
        maxFlows: testFlowsMost,
      },
      {
        loop,
        datagrams: new NetDatagrams(loop),
        channels: createChannels(engine, loop, systemClock),
        clock,
        random: systemRandom,
        limiter: new ConnectionLimiter([ConnectionLimiter.allocateMemory()], 0, 1),
        send: (message) => this.said.push(message),
      },
    )
    this.plane.receive({ kind: 'identity', identity })
  }

  get id(): NodeId {
    return this.identity.nodeId
  }

  get peer(): Peer {
    const host = this.address.includes(':') ? `[${this.address}]` : this.address
    return { node: this.id, address: `${host}:${this.dataPathPort}` }
  }

  /** Installs a route table, and listens on its port. */
  route(facts: TableFacts): void {
    this.plane.receive({ kind: 'routes', table: tableOf(this.id, facts) })
    const { protocol = 'tcp', port } = facts
    this.listen([{ protocol, host: this.address, port }])
  }

  /** Listens on exactly these addresses and the data path. */
  listen(places: readonly BindAddress[]): void {
    const dataPath = { protocol: 'tcp', host: this.address, port: this.dataPathPort } as const
    const wanted = new Set(places.map(bindKey))
    const closed = this.#places.filter((place) => !wanted.has(bindKey(place)))
    this.#places = places
    this.plane.receive({ kind: 'ports', closed, opened: [...places, dataPath] })
  }

  /** The last reported reachability of a peer. Undefined if there has been no report. */
  answers(peer: NodeId): boolean | undefined {
    return this.said
      .filter((message) => message.kind === 'peer-status')
      .findLast((message) => message.node === peer)?.isReachable
  }

  /** The warnings so far, as `message: reason`. */
  warnings(): string[] {
    return this.said
      .filter((message) => message.kind === 'warning')
      .map((message) => `${message.message}: ${String(message.fields['reason'])}`)
  }

  /** The last reported number of connections to a draining task. */
  openConnections(task: string): number | undefined {
    return this.said
      .filter((message) => message.kind === 'open-connections')
      .findLast((message) => message.task === task)?.open
  }
}
