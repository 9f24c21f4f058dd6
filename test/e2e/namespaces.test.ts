import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import type { Socket } from 'node:net'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createCertificateRequest } from '#mesh/identity/certificate-request.ts'
import { generateJoinSecret } from '#mesh/identity/join-token.ts'
import { generateNodeKeys } from '#mesh/identity/keys.ts'
import { encodeControlMessage } from '#mesh/transport/control/control-protocol.ts'
import { dialerAlpn, encodeMultistream } from '#mesh/transport/libp2p/identity-probe.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { encodeCount, encodeTunnelFrame, frameType } from '#ingress/tunnel/tunnel-frame.ts'
import { DaemonCluster, joinLine, type Daemon } from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'
import { getOver, type TestResponse } from '../support/http.ts'
import { lines } from '../support/meshctl.ts'
import { NamespaceSockets } from '../support/namespace-sockets.ts'
import { PacketCapture, Lan, namespacesUnavailable } from '../support/namespaces.ts'
import {
  agreeOnSecurity,
  forge,
  isClosedAfterPlaintext,
  dialTls,
  fetchServerCertificate,
  type Credentials,
} from '../support/load/unauthenticated-clients.ts'

const block = '198.18.8'
const nodeAddresses = [1, 2, 3].map((number) => `${block}.${number}`)
/** The capture covers node-to-node traffic, and an end marker that is sent to the discard port. */
const discardPort = 9
const wireFilter = `(src net ${block}.0/30 and dst net ${block}.0/30) or udp port ${discardPort}`
const clientAddress = `${block}.4`
/** Each kind of client has a separate address, so that its log lines can be identified. */
const foreignAddress = `${block}.11`
const selfSignedAddress = `${block}.12`
const noCertificateAddress = `${block}.13`
const plainAddress = `${block}.14`
const joinerAddress = `${block}.15`
const memberAddress = `${block}.16`
const outside = [clientAddress, foreignAddress, selfSignedAddress, noCertificateAddress].concat([
  plainAddress,
  joinerAddress,
  memberAddress,
])

const port = 18080
const plaintextRequest = `GET / HTTP/1.1\r\nHost: mesh\r\nX-Filler: ${'x'.repeat(200)}\r\n\r\n`
const randomMarker = (): string => randomBytes(12).toString('hex')

/** Waits until one line of the daemon's log matches all patterns. */
function waitForLogLine(daemon: Daemon, ...patterns: readonly RegExp[]): Promise<void> {
  return waitFor(`a line of the log has ${patterns.join(' and ')}`, () => {
    const logLines = daemon.log().split('\n')
    return logLines.some((line) => patterns.every((pattern) => pattern.test(line)))
  })
}

const quoted = (address: string): RegExp =>
  new RegExp(`"${address.replaceAll('.', String.raw`\.`)}"`)

describe('three nodes on an isolated network', { skip: namespacesUnavailable() ?? false }, () => {
  const scope = new AsyncDisposableStack()
  let outsider: NamespaceSockets
  let wire: PacketCapture
  let taskSide: PacketCapture
  let nodes: readonly Daemon[]
  const node = (number: number): Daemon => nodes[number - 1] as Daemon

  before(async () => {
    const hosts = [...nodeAddresses.map((address) => [address]), outside]
    const lan = scope.use(new Lan('wire', hosts))
    const [first, second, third, far] = lan.hosts
    assert.ok(first && second && third && far)
    const cluster = scope.use(new DaemonCluster(block))
    nodes = cluster.daemons
    const captureOf = async (options: Omit<Parameters<typeof PacketCapture.start>[0], 'file'>) => {
      const file = join(cluster.dir, `${options.interface}.pcap`)
      return scope.use(await PacketCapture.start({ ...options, file }))
    }
    wire = await captureOf({ host: lan.wire, interface: 'br0', filter: wireFilter })
    taskSide = await captureOf({ host: second, interface: 'lo', filter: 'tcp' })
    outsider = scope.use(new NamespaceSockets(far.prefix))
    for (const { prefix } of [first, second, third]) await cluster.startNode('manager', { prefix })
  })
  after(() => scope.disposeAsync())

  const connectFrom = (from: string, host: string, to: number): Promise<Socket> =>
    outsider.connect({ from, host, port: to })

  async function request(
    host: string,
    headers: Record<string, string> = {},
  ): Promise<TestResponse> {
    return getOver(await connectFrom(clientAddress, host, port), headers)
  }

  /** Sends requests to the nodes in turn while `action` runs. All of them must succeed. */
  async function underLoad(action: () => Promise<void>): Promise<void> {
    let isDone = false
    const sendRequests = async (): Promise<number> => {
      let count = 0
      for (; !isDone || count < nodes.length; count++) {
        const { status } = await request(node((count % nodes.length) + 1).address)
        assert.equal(status, 200)
        await sleep(50)
      }
      return count
    }
    const load = sendRequests()
    try {
      await action()
    } finally {
      isDone = true
    }
    await load
  }

  test('a request from node to node is encrypted on the wire, and keeps its client address', async () => {
    const environment = randomMarker()
    const created = await node(3).meshctl(
      ...[
        'service',
        'create',
        '--update-monitor=1s',
        '--name',
        'web',
        '--constraint',
        'node.hostname==n2',
      ],
      ...['--env', `MARK=${environment}`, '--publish', `${port}:80`],
      ...['--label', `mesh.ingress.${port}.proxy-protocol=v2`, 'meshd/whoami'],
    )
    assert.equal(created.code, 0, created.stderr)
    await waitFor('node 1 responds', async () => {
      return (await request(node(1).address)).status === 200
    })
    const header = randomMarker()
    const { status, fields } = await request(node(1).address, { 'x-mark': header })
    assert.equal(status, 200)
    assert.equal(fields['x-mark'], header)
    const [n2] = await lines(node(1), 'node', 'ls', '--filter', 'name=n2', '-q')
    assert.equal(fields['node'], n2)
    assert.match(fields['client'] ?? '', /^198\.18\.8\.4:\d+$/)

    const secrets = [header, environment, 'PRIVATE KEY']
    for (const role of ['manager', 'worker'] as const) {
      const [token = ''] = (await joinLine(node(1), role)).split('@')
      secrets.push(token.slice(-25))
    }
    const last = randomMarker()
    const sender = await outsider.datagrams(clientAddress)
    sender.send(last, discardPort, node(2).address)
    await Promise.all([wire.waitForPacket(last), taskSide.waitForPacket(header)])
    const captured = await wire.stop()
    const control = await taskSide.stop()
    assert.ok(control.includes(header), 'the task received the request in plaintext')
    for (const secret of secrets) assert.ok(!captured.includes(secret), `${secret} is on the wire`)
    for (const filter of ['tcp port 2377', 'tcp port 7946', 'udp port 7946', 'tcp port 4789']) {
      assert.ok((await wire.count(filter)) > 0, `${filter} was not captured`)
    }
  })

  interface ClusterPort {
    readonly name: string
    readonly port: number
    readonly alpn: string | readonly string[]
    readonly payload: Uint8Array | string
    /** The log message for a rejected connection on this port. */
    readonly refusal: RegExp
    readonly prepare?: (socket: Socket) => Promise<void>
  }

  const clusterPorts: readonly ClusterPort[] = [
    {
      name: 'the data path',
      port: 4789,
      alpn: 'mesh-tunnel/3',
      refusal: /refused on the data path/,
      payload: encodeTunnelFrame(0, frameType.ping, encodeCount(1)),
    },
    {
      name: 'the mesh port',
      port: 7946,
      alpn: dialerAlpn(productVersion),
      refusal: /peer refused/,
      payload: encodeMultistream('/multistream/1.0.0'),
      prepare: agreeOnSecurity,
    },
    {
      name: 'the control port',
      port: 2377,
      alpn: 'http/1.1',
      refusal: /control connection refused/,
      payload: 'GET /_ping HTTP/1.1\r\nHost: mesh\r\n\r\n',
    },
  ]

  async function handshake(target: ClusterPort, from: string, credentials: Credentials) {
    const socket = await connectFrom(from, node(2).address, target.port)
    await target.prepare?.(socket)
    return dialTls(socket, { alpn: [target.alpn].flat(), credentials, payload: target.payload })
  }

  /** The third node's credentials. With them, the same payload gets a response. */
  function memberCredentials(): Credentials {
    const file = readFileSync(join(node(3).options.dir, 'data/identity.json'), 'utf8')
    const { certificatePem, tlsKeyPem } = JSON.parse(file) as Record<string, string>
    return { cert: certificatePem as string, key: tlsKeyPem as string }
  }

  for (const target of clusterPorts) {
    test(`${target.name} responds to members, and sends no data to unauthenticated peers`, async () => {
      const member = await handshake(target, memberAddress, memberCredentials())
      assert.ok(member.response.length > 0, 'a member gets a response')
      const genuine = await fetchServerCertificate(
        await connectFrom(foreignAddress, node(3).address, 2377),
      )
      const { foreign, selfSigned } = forge(genuine)
      const cases = [
        { from: foreignAddress, credentials: foreign, reason: /not issued by the CA/ },
        { from: selfSignedAddress, credentials: selfSigned, reason: /not issued by the CA/ },
        { from: noCertificateAddress, credentials: {}, reason: /certificate/ },
      ]
      await underLoad(async () => {
        for (const { from, credentials, reason } of cases) {
          const { response, isClosed } = await handshake(target, from, credentials)
          assert.equal(response.toString('latin1'), '')
          assert.ok(isClosed, `${from} was disconnected`)
          await waitForLogLine(node(2), target.refusal, quoted(from), reason)
        }
      })
    })

    test(`${target.name} closes a plaintext connection, and logs the reason`, async () => {
      const socket = await connectFrom(plainAddress, node(2).address, target.port)
      assert.ok(await isClosedAfterPlaintext(socket, plaintextRequest), 'the connection ends')
      await waitForLogLine(node(2), target.refusal, quoted(plainAddress), /no handshake: ./)
    })
  }

  test('junk packets to the mesh port are ignored', async () => {
    const socket = await outsider.datagrams(plainAddress)
    let responses = 0
    socket.on('message', () => responses++)
    await underLoad(async () => {
      for (let length = 0; length < 1400; length += 7) {
        socket.send(randomBytes(length), 7946, node(2).address)
      }
      await sleep(500)
    })
    assert.equal(responses, 0)
    assert.ok(node(2).isRunning)
  })

  test('the control port accepts only a join with a valid token from an unauthenticated peer', async () => {
    const sendJoin = async (payload: Uint8Array | string) => {
      const socket = await connectFrom(joinerAddress, node(2).address, 2377)
      return dialTls(socket, { alpn: ['mesh-join/2'], credentials: {}, payload })
    }
    const keys = await generateNodeKeys()
    const joinRequest = {
      version: 2,
      secret: generateJoinSecret(),
      certificateRequest: createCertificateRequest(keys),
      name: 'n9',
      gossipAddress: ':7946',
      controlAddress: ':2377',
      dataPathAddress: ':4789',
      nowMs: Date.now(),
      nonce: '0123456789abcdef0123456789abcdef',
      availability: 'active',
      description: {},
    }
    const cases = [
      { payload: 'GET /info HTTP/1.1\r\nHost: mesh\r\n\r\n', reason: /longer than the limit/ },
      { payload: encodeControlMessage({ ...joinRequest, secret: 7 }), reason: /secret/ },
      { payload: encodeControlMessage({ kind: 'status' }), reason: /version/ },
    ]
    await underLoad(async () => {
      for (const { payload, reason } of cases) {
        const { response, isClosed } = await sendJoin(payload)
        assert.ok(isClosed, `unexpected response: ${response.toString('latin1')}`)
        await waitForLogLine(node(2), /join request dropped/, quoted(joinerAddress), reason)
      }
      const { response } = await sendJoin(encodeControlMessage(joinRequest))
      const reply = JSON.parse(response.subarray(4).toString()) as { kind: string; reason: string }
      assert.equal(reply.kind, 'refused')
      assert.match(reply.reason, /token is not valid/)
      await waitForLogLine(node(2), /join refused/, quoted(joinerAddress), /token is not valid/)
    })
    assert.ok(!node(2).log().includes(joinRequest.secret), 'a secret is in the log')
  })

  test('the cluster is still healthy and accepts changes', async () => {
    for (const each of nodes) {
      const rows = await lines(each, 'node', 'ls', '--format', '{{.Status}}')
      assert.deepEqual(rows, ['Ready', 'Ready', 'Ready'])
      assert.equal((await request(each.address)).status, 200)
    }
    const scaled = await node(1).meshctl('service', 'scale', 'web=2')
    assert.equal(scaled.code, 0, scaled.stderr)
  })
})
