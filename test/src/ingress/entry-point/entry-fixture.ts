import { once } from 'node:events'
import type { Socket } from 'node:net'
import type { TestContext } from 'node:test'
import { connect, TLSSocket, type ConnectionOptions } from 'node:tls'
import type { AdmissionLimits } from '#mesh/base/admission-limits.ts'
import type { Clock } from '#mesh/base/clock.ts'
import type { EdgeCredentials, KeyPairPem } from '#model/edge/credentials.ts'
import type { Engine } from '#platform/io/engine.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { TestNode } from '../test-node.ts'
import { freePort, TestTasks } from '../test-tasks.ts'
import { entryTable, type EntryTableSpec } from './entry-table.ts'

const cluster = new TestCluster()
const host = '127.0.50.71'

/** A worker with one entry point, and its tasks and clients. All end with the test. */
export class EntryFixture {
  readonly tasks = new TestTasks()
  readonly node: TestNode
  readonly port: number

  private constructor(node: TestNode, port: number) {
    this.node = node
    this.port = port
  }

  static async open(
    t: TestContext,
    options: { engine?: Engine; handshakeLimits?: AdmissionLimits; clock?: Clock } = {},
  ): Promise<EntryFixture> {
    const at = { address: host, port: await freePort(), ...options }
    const node = new TestNode(await cluster.member(), at, options.clock)
    const fixture = new EntryFixture(node, await freePort())
    t.after(() => {
      fixture.tasks.close()
      node.worker.stop()
    })
    return fixture
  }

  /** Installs the routes, and resolves once a TCP entry point accepts. */
  async route(spec: Omit<EntryTableSpec, 'port'>): Promise<void> {
    const { node, port } = this
    node.worker.receive({ kind: 'routes', table: entryTable(node.id, { ...spec, port }) })
    node.listen([{ protocol: spec.udp === undefined ? 'tcp' : 'udp', host, port }])
    if (spec.udp !== undefined) return
    await eventually(async () => {
      const probe = this.plain()
      try {
        await once(probe, 'connect')
        probe.resetAndDestroy()
      } catch (error) {
        // A route without an upstream may reset the connection before the client sees it open.
        if ((error as NodeJS.ErrnoException).code !== 'ECONNRESET') throw error
      }
    })
  }

  setCredentials(credentials: EdgeCredentials): void {
    this.node.worker.receive({ kind: 'edge-credentials', version: 1, credentials })
  }

  plain(): Socket {
    return this.tasks.client(host, this.port)
  }

  /** Resolves after the handshake. The certificate is not verified, unless the options say so. */
  async tls(servername: string, options: ConnectionOptions = {}): Promise<TLSSocket> {
    const socket = connect({
      servername,
      rejectUnauthorized: false,
      ...options,
      socket: options.socket ?? this.plain(),
    })
    socket.on('error', () => {})
    await once(socket, 'secureConnect')
    return socket
  }

  /** Starts a task that terminates TLS itself. */
  tlsTask(pair: KeyPairPem, onSocket: (socket: TLSSocket) => void): Promise<string> {
    return this.tasks.serve((socket) => {
      const options = { isServer: true, cert: pair.chainPem, key: pair.keyPem }
      onSocket(new TLSSocket(socket, options).on('error', () => {}))
    })
  }

  /** The entry point's counters. */
  traffic():
    | { readonly open: number; readonly failed: number; readonly bytesIn: number }
    | undefined {
    this.node.worker.reportCounters()
    return this.node.messages.findLast((message) => message.kind === 'counters')?.counts.ports[0]
  }
}

/** The common name of the certificate that the server presented. */
export const labelOf = (socket: TLSSocket): unknown => socket.getPeerCertificate().subject.CN
