import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer as createHttpServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { afterEach, test } from 'node:test'
import { connect, createServer, type ConnectionOptions, type TLSSocket } from 'node:tls'
import type { Clock } from '#mesh/base/clock.ts'
import { parseHostPort } from '#mesh/base/host-port.ts'
import { silentLog, type Log, type LogFields } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { issueCertificate } from '#mesh/identity/certificate-authority.ts'
import {
  verifyCertificateRequest,
  createCertificateRequest,
} from '#mesh/identity/certificate-request.ts'
import { caDigest, generateJoinSecret, formatJoinToken } from '#mesh/identity/join-token.ts'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import { generateNodeKeys } from '#mesh/identity/keys.ts'
import type { PeerIdentity } from '#mesh/identity/verify-peer.ts'
import { clientTlsOptions } from '#mesh/identity/tls-options.ts'
import {
  ControlListener,
  type ControlListenerOptions,
} from '#mesh/transport/control/control-listener.ts'
import { encodeControlMessage, joinAlpn } from '#mesh/transport/control/control-protocol.ts'
import { requestJoin, type JoinResult } from '#mesh/transport/control/join-client.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { TestCluster } from '../../identity/test-cluster.ts'

const secret = generateJoinSecret()
const cleanups: (() => unknown)[] = []

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup()
})

/** Returns a join handler that admits any request with the right secret. */
function admit(
  cluster: TestCluster,
  nowMs: () => number = Date.now,
): ControlListenerOptions['onJoin'] {
  return async (request, remoteAddress) => {
    if (request.secret !== secret) return { kind: 'refused', reason: 'wrong secret' }
    const keys = verifyCertificateRequest(request.certificateRequest)
    if ('refused' in keys) return { kind: 'refused', reason: keys.refused }
    const node = cluster.generateNodeId()
    const { clusterId, ca } = cluster
    const subject = { node, clusterId, role: 'worker' as const, ...keys }
    return {
      kind: 'accepted',
      nodeId: node,
      clusterId,
      role: 'worker',
      certificatePem: issueCertificate(ca, subject, Date.now()),
      caCertificatesPem: [ca.caCertificatePem],
      gossipKeys: [Buffer.alloc(32, 7).toString('base64')],
      members: [
        {
          node,
          name: request.name,
          role: 'worker',
          peerId: keys.peerId,
          gossipAddress: request.gossipAddress,
          controlAddress: request.controlAddress,
          dataPathAddress: request.dataPathAddress,
        },
      ],
      nowMs: nowMs(),
      yourAddress: remoteAddress,
    }
  }
}

interface Running {
  readonly host: string
  readonly port: number
  readonly identity: NodeIdentity
}

async function listen(
  cluster: TestCluster,
  overrides: Partial<ControlListenerOptions> = {},
  { log = silentLog, clock = systemClock }: { log?: Log; clock?: Clock } = {},
): Promise<Running> {
  const identity = await cluster.member()
  const listener = await ControlListener.open(
    {
      identity,
      listen: { host: '127.0.0.1', port: 0 },
      isMember: () => true,
      onJoin: admit(cluster),
      onRenewal: async () => ({ kind: 'removed' }),
      onApiConnection: (socket) => socket.destroy(),
      ...overrides,
    },
    { clock, log },
  )
  cleanups.push(() => listener.close())
  const bound = parseHostPort(listener.address)
  assert.ok(bound !== null)
  return { ...bound, identity }
}

const tokenOf = (cluster: TestCluster, tokenSecret = secret): string =>
  formatJoinToken({ caDigest: caDigest(cluster.ca.caCertificatePem), secret: tokenSecret })

async function createRequest() {
  return {
    certificateRequest: createCertificateRequest(await generateNodeKeys()),
    name: 'n2',
    gossipAddress: ':7946',
    controlAddress: '10.0.0.2:2377',
    dataPathAddress: ':4789',
    nonce: '0123456789abcdef0123456789abcdef',
    availability: 'active' as const,
    description: { cpus: 2 },
  }
}

async function join(
  token: string,
  at: { host: string; port: number },
  clock: Clock = systemClock,
): Promise<JoinResult> {
  const request = await createRequest()
  return requestJoin({ ...at, token, request: () => request, timeoutMs: 5000, clock })
}

const failsWith = (code: string, reason?: RegExp) => (error: unknown) => {
  assert.ok(error instanceof MeshError, String(error))
  assert.equal(error.fault.code, code)
  if (reason !== undefined) assert.match(String(error.fault.reason), reason)
  return true
}

/** Resolves when the socket closes, with or without an error. */
const closed = (socket: TLSSocket): Promise<void> =>
  new Promise((resolve) => {
    socket.on('error', () => {}).once('close', () => resolve())
    socket.resume()
  })

function joinConnection(at: Running, localAddress = '127.0.0.1'): TLSSocket {
  const { host, port } = at
  const options = { host, port, localAddress, ALPNProtocols: [joinAlpn] }
  const socket = connect({ ...options, rejectUnauthorized: false } as ConnectionOptions)
  cleanups.push(() => socket.destroy())
  return socket
}

/** Sends a valid join request from `localAddress`, and returns the raw reply. */
async function joinFrom(localAddress: string, at: Running): Promise<string> {
  const socket = joinConnection(at, localAddress)
  socket.write(
    encodeControlMessage({ ...(await createRequest()), version: 2, secret, nowMs: Date.now() }),
  )
  const chunks: Buffer[] = []
  socket.on('data', (chunk: Buffer) => chunks.push(chunk))
  await once(socket, 'close')
  return Buffer.concat(chunks).toString()
}

/** Returns a log that records the fields of its warnings. */
function recordingLog(): { log: Log; warnings: LogFields[] } {
  const warnings: LogFields[] = []
  const log: Log = { ...silentLog, warn: (fields) => warnings.push(fields), child: () => log }
  return { log, warnings }
}

test('a node with a token joins, and learns the address that the manager saw', async () => {
  const cluster = new TestCluster()
  const server = await listen(cluster)
  const { accepted, clockWarning } = await join(tokenOf(cluster), server)
  assert.equal(accepted.clusterId, cluster.clusterId)
  assert.equal(accepted.yourAddress, '127.0.0.1')
  assert.equal(clockWarning, undefined)
  const [self] = accepted.members
  assert.equal(self?.gossipAddress, '127.0.0.1:7946')
  assert.equal(self?.controlAddress, '10.0.0.2:2377')
})

test('the reply can list 800 members', async () => {
  const cluster = new TestCluster()
  const honest = admit(cluster)
  const server = await listen(cluster, {
    onJoin: async (request, from) => {
      const reply = await honest(request, from)
      if (reply.kind === 'refused') return reply
      const [member] = reply.members
      assert.ok(member !== undefined)
      return { ...reply, members: Array.from({ length: 800 }, () => member) }
    },
  })
  const { accepted } = await join(tokenOf(cluster), server)
  assert.equal(accepted.members.length, 800)
})

test('a clock skew of more than 5 s is reported, but the join succeeds', async () => {
  const cluster = new TestCluster()
  const server = await listen(cluster, { onJoin: admit(cluster, () => Date.now() + 60_000) })
  const { clockWarning } = await join(tokenOf(cluster), server)
  assert.ok(clockWarning !== undefined)
  assert.ok(Math.abs(clockWarning.differenceMs - 60_000) < 5000, `${clockWarning.differenceMs}`)
})

test('a wrong secret is refused with the reason', async () => {
  const cluster = new TestCluster()
  const server = await listen(cluster)
  await assert.rejects(
    join(tokenOf(cluster, generateJoinSecret()), server),
    failsWith('join/refused', /wrong secret/),
  )
})

test('a malformed token and a closed port have their own error codes', async () => {
  const cluster = new TestCluster()
  const server = await listen(cluster)
  await assert.rejects(join('SWMTKN-1-x', server), failsWith('join/token-malformed'))
  await cleanups.splice(0)[0]?.()
  await assert.rejects(join(tokenOf(cluster), server), failsWith('join/unreachable'))
})

test('a server of another cluster never gets the secret', async () => {
  const mine = new TestCluster(1)
  const other = new TestCluster(1)
  let calls = 0
  const server = await listen(other, {
    onJoin: async () => {
      calls++
      return { kind: 'refused', reason: 'never' }
    },
  })
  await assert.rejects(join(tokenOf(mine), server), failsWith('join/other-cluster'))
  assert.equal(calls, 0)
})

test('sends nothing to a server that presents the pinned root without a leaf from it', async () => {
  const mine = new TestCluster(1)
  const other = new TestCluster(1)
  const impostor = await other.member()
  let received = 0
  const server = createServer(
    {
      key: impostor.tlsKeyPem,
      cert: impostor.certificatePem + mine.ca.caCertificatePem,
      ALPNProtocols: [joinAlpn],
    },
    (socket) => socket.on('error', () => {}).on('data', (chunk) => (received += chunk.length)),
  )
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  cleanups.push(() => server.close())
  const { port } = server.address() as AddressInfo
  await assert.rejects(
    join(tokenOf(mine), { host: '127.0.0.1', port }),
    failsWith('join/server-not-trusted'),
  )
  assert.equal(received, 0)
})

test('reports a clock that is hours behind the certificate of the manager', async () => {
  const cluster = new TestCluster()
  const server = await listen(cluster)
  const hoursMs = 3 * 3600 * 1000
  const behind = { ...systemClock, nowMs: () => Date.now() - hoursMs }
  const here = join(tokenOf(cluster), server, behind)
  await assert.rejects(here, failsWith('join/clocks-differ', /not valid before/))
})

test('rejects a reply with the certificate of another node', async () => {
  const cluster = new TestCluster()
  const honest = admit(cluster)
  const otherNode = await cluster.member({ role: 'worker' })
  const server = await listen(cluster, {
    onJoin: async (request, from) => ({
      ...(await honest(request, from)),
      certificatePem: otherNode.certificatePem,
    }),
  })
  await assert.rejects(join(tokenOf(cluster), server), failsWith('join/bad-reply', /another node/))
})

test('a fault in the join handler reaches the client as its code', async () => {
  const cluster = new TestCluster()
  const server = await listen(cluster, {
    onJoin: () => Promise.reject(new MeshError({ code: 'raft/no-leader', unreachable: [] })),
  })
  await assert.rejects(
    join(tokenOf(cluster), server),
    failsWith('join/not-now', /^raft\/no-leader$/),
  )
})

test('closes a connection after an oversized frame, a malformed request or a timeout', async () => {
  const cluster = new TestCluster()
  const { log, warnings } = recordingLog()
  const clock = new FakeClock()
  const server = await listen(cluster, { requestTimeoutMs: 100 }, { log, clock })
  const oversized = joinConnection(server)
  oversized.write(Uint8Array.of(0, 1, 0, 1))
  await closed(oversized)
  const garbage = joinConnection(server)
  garbage.write(encodeControlMessage({ version: 3 }))
  await closed(garbage)
  const slow = joinConnection(server)
  slow.write(Uint8Array.of(0, 0, 0, 9, 1))
  void closed(slow)
  await eventually(() => {
    clock.advance(100)
    assert.ok(slow.closed)
  })
  const reasons = warnings.map((fields) => String(fields['reason']))
  assert.match(reasons[0] ?? '', /65537 bytes/)
  assert.match(reasons[1] ?? '', /version/)
  assert.match(reasons[2] ?? '', /within 100 ms/)
  assert.ok('accepted' in (await join(tokenOf(cluster), server)), 'others are still served')
})

test('limits one address to 64 concurrent joins, and still serves other addresses', async () => {
  const cluster = new TestCluster()
  const server = await listen(cluster, { requestTimeoutMs: 20_000 })
  const waiting = Array.from({ length: 64 }, () => joinConnection(server))
  await Promise.all(waiting.map((socket) => once(socket, 'secureConnect')))
  await assert.rejects(join(tokenOf(cluster), server), failsWith('join/not-now', /too many/))
  assert.match(await joinFrom('127.0.0.2', server), /"accepted"/)
})

test('limits the request rate of one address, and still serves other addresses', async () => {
  const cluster = new TestCluster()
  let calls = 0
  const admitted = admit(cluster)
  const onJoin: ControlListenerOptions['onJoin'] = (request, remote) => {
    calls++
    return admitted(request, remote)
  }
  // The clock stands still, so the token bucket never refills.
  const server = await listen(cluster, { onJoin }, { clock: new FakeClock() })
  let reply = ''
  let tries = 0
  while (!reply.includes('too many requests') && tries < 400) {
    tries++
    reply = await joinFrom('127.0.0.1', server)
  }
  assert.match(reply, /too many requests/)
  assert.equal(calls, tries - 1)
  assert.match(await joinFrom('127.0.0.2', server), /"accepted"/)
})

test('hands over the HTTP connection of a member together with its identity', async () => {
  const cluster = new TestCluster()
  const peers: PeerIdentity[] = []
  const api = createHttpServer((_, response) => response.end('hello'))
  const server = await listen(cluster, {
    onApiConnection: (socket, peer) => {
      peers.push(peer)
      api.emit('connection', socket)
    },
  })
  const member = await cluster.member({ role: 'worker' })
  const { host, port } = server
  const socket = connect({ ...clientTlsOptions(member, { alpn: ['http/1.1'] }), host, port })
  socket.write('GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n')
  const chunks: Buffer[] = []
  socket.on('data', (chunk: Buffer) => chunks.push(chunk))
  await once(socket, 'close')
  assert.match(Buffer.concat(chunks).toString(), /^HTTP\/1\.1 200 OK[^]*hello$/)
  assert.equal(peers[0]?.nodeId, member.nodeId)
  assert.equal(peers[0]?.role, 'worker')
})

test('refuses HTTP without a certificate, with a foreign one, after removal or with a wrong ALPN', async () => {
  const cluster = new TestCluster(1)
  const removed = await cluster.member()
  const impostor = await new TestCluster(1).member()
  const { log, warnings } = recordingLog()
  let served = 0
  const { host, port } = await listen(
    cluster,
    {
      isMember: ({ nodeId }) => nodeId !== removed.nodeId,
      onApiConnection: (socket) => {
        served++
        socket.destroy()
      },
    },
    { log },
  )
  const at = { host, port, rejectUnauthorized: false }
  const alpn = ['http/1.1']
  await closed(connect({ ...at, ALPNProtocols: alpn }))
  await closed(connect({ ...clientTlsOptions(impostor, { alpn }), ...at }))
  await closed(connect({ ...clientTlsOptions(removed, { alpn }), ...at }))
  await closed(connect(at))
  await closed(connect({ ...at, ALPNProtocols: ['h2'] }))
  assert.equal(served, 0)
  const reasons = warnings.map((fields) => String(fields['reason']))
  assert.equal(reasons.length, 5)
  assert.match(reasons[0] ?? '', /no certificate/)
  assert.match(reasons[1] ?? '', /not issued/)
  assert.match(reasons[2] ?? '', /not a member/)
  assert.match(reasons[3] ?? '', /no ALPN protocol/)
  assert.equal(reasons[4], 'no handshake: no application protocol')
  assert.ok(warnings.every((fields) => fields['remoteAddress'] === '127.0.0.1'))
})
