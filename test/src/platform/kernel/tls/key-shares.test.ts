// A session empties the keys of its key exchange after the handshake. OpenSSL does not promise that
// this is harmless or that it frees anything, so these tests must pass with each new version.
import assert from 'node:assert/strict'
import { constants, randomBytes, X509Certificate } from 'node:crypto'
import { dlopen } from 'node:ffi'
import { test, type TestContext } from 'node:test'
import { edgeTlsPolicy } from '#ingress/tls/tls-codec.ts'
import { TlsClientContext, TlsServerContext } from '#platform/kernel/tls/edge-contexts.ts'
import { TlsSession } from '#platform/kernel/tls/tls-session.ts'
import { testCertificate } from '#test/src/ingress/entry-point/test-certificate.ts'

const { functions: native } = dlopen(null, {
  SSL_key_update: { return: 'int32', arguments: ['pointer', 'int32'] },
  SSL_get1_session: { return: 'pointer', arguments: ['pointer'] },
  SSL_set_session: { return: 'int32', arguments: ['pointer', 'pointer'] },
  SSL_session_reused: { return: 'int32', arguments: ['pointer'] },
  SSL_SESSION_free: { return: 'void', arguments: ['pointer'] },
  fmemopen: { return: 'pointer', arguments: ['pointer', 'uint64', 'string'] },
  fclose: { return: 'int32', arguments: ['pointer'] },
  malloc_info: { return: 'int32', arguments: ['int32', 'pointer'] },
})
const SSL_KEY_UPDATE_REQUESTED = 1
const site = testCertificate('site', 'site.test')
const visitor = testCertificate('visitor', 'visitor.test')

class VisitorContext extends TlsClientContext {
  constructor(groups: string, version: string) {
    const options = version === 'TLSv1.2' ? constants.SSL_OP_NO_TLSv1_3 : 0
    super({ ...edgeTlsPolicy, groups, options }, null)
    this.useKeyPair(visitor.chainPem, visitor.keyPem)
  }
}

function transfer(from: TlsSession, to: TlsSession, onFed: () => void): void {
  const buffer = Buffer.alloc(from.pendingCiphertextBytes)
  if (buffer.length === 0) return
  to.feed(buffer, 0, from.readCiphertext(buffer, 0, buffer.length))
  onFed()
}

function assertDelivers(from: TlsSession, to: TlsSession): void {
  const sent = randomBytes(100)
  const received = Buffer.alloc(200)
  let length = 0
  from.write(sent, 0, sent.length)
  transfer(from, to, () => (length = to.read(received)))
  assert.deepEqual([received.subarray(0, length), from.error, to.error], [sent, null, null])
}

/** Returns a function that connects a client with a certificate. It resumes `ticket` if it gets one. */
function connector(t: TestContext, groups: string, version: string) {
  const clientContext = new VisitorContext(groups, version)
  const serverContext = new TlsServerContext(edgeTlsPolicy, {
    ...site,
    sessionIdContext: 'site',
    ticketKeys: [randomBytes(48)],
    clientAuth: { isRequired: true, isVerified: true, caPem: visitor.chainPem },
  })
  const created = t.mock.method(clientContext, 'createSsl')
  t.after(() => [clientContext, serverContext].forEach((context) => context.free()))

  return (ticket?: bigint) => {
    const client = new TlsSession(clientContext, false)
    const server = new TlsSession(serverContext, true)
    const clientSsl = created.mock.calls.at(-1)?.result ?? 0n
    t.after(() => [client, server].forEach((session) => session.free()))
    server.setIdContext(Buffer.from('site'))
    if (ticket !== undefined) native.SSL_set_session(clientSsl, ticket)

    let isClientDone = client.handshake()
    let isServerDone = false
    for (let round = 0; round < 3; round++) {
      transfer(client, server, () => (isServerDone = serverContext.handshake(server, null)))
      if (!isClientDone) transfer(server, client, () => (isClientDone = client.handshake()))
    }
    assert.deepEqual([isClientDone, isServerDone, server.version], [true, true, version])
    return { client, server, clientSsl }
  }
}

for (const [version, group] of [
  ['TLSv1.3', 'X25519MLKEM768'],
  ['TLSv1.3', 'X25519'],
  ['TLSv1.3', 'P-256'],
  ['TLSv1.2', 'X25519:P-256:P-384'],
  ['TLSv1.2', 'P-256:P-384'],
] as const) {
  test(`${version}, ${group}: data, KeyUpdate, the certificate and the ticket outlive the keys`, (t) => {
    const connect = connector(t, group, version)
    const first = connect()
    assertDelivers(first.server, first.client)
    const ticket = native.SSL_get1_session(first.clientSsl)
    t.after(() => native.SSL_SESSION_free(ticket))
    const resumed = connect(ticket)
    assert.equal(native.SSL_session_reused(resumed.clientSsl), 1)

    for (const { client, server, clientSsl } of [first, resumed]) {
      for (let round = 0; round < 3; round++) {
        const isUpdating = native.SSL_key_update(clientSsl, SSL_KEY_UPDATE_REQUESTED) === 1
        assert.equal(isUpdating, version === 'TLSv1.3')
        assertDelivers(client, server)
        assertDelivers(server, client)
      }
      const [leaf = new Uint8Array()] = server.peerCertificates
      assert.ok(new X509Certificate(visitor.chainPem).raw.equals(leaf))
    }
  })
}

const report = Buffer.alloc(1 << 20)

/** The bytes in use in the C heap of this thread, which is the first in malloc_info(3). */
function mallocBytes(): number {
  const file = native.fmemopen(report, BigInt(report.length), 'w')
  native.malloc_info(0, file)
  native.fclose(file)
  const heap = report.toString('latin1', 0, report.indexOf('</heap>'))
  const size = (type: string): number =>
    Number(new RegExp(`type="${type}"[^>]* size="(\\d+)"`).exec(heap)?.[1])
  return size('current') - size('fast') - size('rest')
}

test("an established session does not hold the 7 kB of a browser's ML-KEM key", (t) => {
  const heldBytes = (group: string): number => {
    const connect = connector(t, group, 'TLSv1.3')
    // The median of three, because V8 may free something of its own during one.
    const samples = Array.from({ length: 3 }, () => {
      const servers = Array.from({ length: 15 }, () => connect().server)
      const before = mallocBytes()
      for (const server of servers) server.free()
      return (before - mallocBytes()) / servers.length
    })
    return samples.toSorted((a, b) => a - b)[1] ?? Number.NaN
  }

  const classic = heldBytes('X25519')
  const hybrid = heldBytes('X25519MLKEM768')
  assert.ok(classic > 10_000, `the measurement sees ${classic} bytes of a session`)
  assert.ok(hybrid - classic < 3500, `${hybrid} against ${classic} bytes`)
})
