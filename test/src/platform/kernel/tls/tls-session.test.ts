import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { test } from 'node:test'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import { getSyscalls } from '#platform/kernel/syscalls.ts'
import { memberAlgorithms } from '#mesh/identity/tls-options.ts'
import { TlsContext, type TlsOptions } from '#platform/kernel/tls/tls-context.ts'
import { TlsSession } from '#platform/kernel/tls/tls-session.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'

const skip = getSyscalls() === null ? 'this Node has no node:ffi' : false
const cluster = new TestCluster()

const contextOf = (
  identity: NodeIdentity,
  protocol = 'mesh-test/1',
  algorithms: TlsOptions['algorithms'] = memberAlgorithms,
): TlsContext =>
  new TlsContext({
    algorithms,
    certificatesPem: [identity.certificatePem, ...identity.caCertificatesPem].join(''),
    keyPem: identity.tlsKeyPem,
    protocols: [protocol],
  })

interface Pair {
  readonly client: TlsSession
  readonly server: TlsSession
}

function createPair(client: TlsContext, server: TlsContext): Pair {
  const pair = { client: new TlsSession(client, false), server: new TlsSession(server, true) }
  client.free()
  server.free()
  return pair
}

/** Moves all ciphertext from one session to the other, in chunks that reuse one buffer. */
function transfer(from: TlsSession, to: TlsSession, chunkBytes: number, onFed: () => void): void {
  const buffer = Buffer.alloc(7 + chunkBytes)
  for (;;) {
    const length = from.readCiphertext(buffer, 7, chunkBytes)
    if (length === 0) return
    to.feed(buffer, 7, length)
    onFed()
  }
}

function handshake({ client, server }: Pair): boolean {
  for (let round = 0; round < 4; round++) {
    if ([client.handshake(), server.handshake()].every(Boolean)) return true
    transfer(client, server, 65_536, () => server.handshake())
    transfer(server, client, 65_536, () => client.handshake())
  }
  return false
}

function freeAll({ client, server }: Pair): void {
  client.free()
  server.free()
}

const normalize = (certificate: string | Uint8Array): string =>
  new X509Certificate(certificate).toString()
const peerChain = (session: TlsSession): string[] => session.peerCertificates.map(normalize)

test('two members exchange certificates and data', { skip }, async () => {
  const clientNode = await cluster.member()
  const serverNode = await cluster.member()
  const pair = createPair(contextOf(clientNode), contextOf(serverNode))
  assert.equal(handshake(pair), true)
  const ca = cluster.ca.caCertificatePem
  assert.deepEqual(peerChain(pair.client), [serverNode.certificatePem, ca].map(normalize))
  assert.deepEqual(peerChain(pair.server), [clientNode.certificatePem, ca].map(normalize))
  assert.deepEqual([pair.client.protocol, pair.server.protocol], ['mesh-test/1', 'mesh-test/1'])
  const sent = Buffer.alloc(300_000, 'many records of something; ')
  pair.client.write(sent, 0, sent.length)
  const received = Buffer.alloc(400_000)
  let length = 0
  // The chunks do not align with TLS records.
  transfer(pair.client, pair.server, 1000, () => {
    length += pair.server.read(received.subarray(length))
  })
  assert.equal(received.subarray(0, length).equals(sent), true)
  assert.equal(pair.server.error, null)
  freeAll(pair)
})

test('fails the handshake on both sides if ALPN does not match', { skip }, async () => {
  const member = await cluster.member()
  const pair = createPair(contextOf(member, 'http/1.1'), contextOf(member))
  assert.equal(handshake(pair), false)
  assert.match(pair.server.error ?? '', /no application protocol/)
  assert.match(pair.client.error ?? '', /no application protocol/)
  freeAll(pair)
})

test('neither side agrees on a classical key exchange', { skip }, async () => {
  const member = await cluster.member()
  const classical = () =>
    contextOf(member, undefined, { ...memberAlgorithms, ecdhCurve: 'X25519:P-256' })
  for (const pair of [
    createPair(classical(), contextOf(member)),
    createPair(contextOf(member), classical()),
  ]) {
    assert.equal(handshake(pair), false)
    assert.match(pair.server.error ?? '', /no suitable key share/)
    freeAll(pair)
  }
})

test('rejects plain HTTP and a tampered record', { skip }, async () => {
  const member = await cluster.member()
  const server = new TlsSession(contextOf(member), true)
  server.feed(Buffer.from('GET / HTTP/1.1\r\nHost: x\r\n\r\n'), 0, 27)
  assert.equal(server.handshake(), false)
  assert.match(server.error ?? '', /http request/)
  server.free()
  const pair = createPair(contextOf(member), contextOf(member))
  assert.equal(handshake(pair), true)
  pair.client.write(Buffer.from('request'), 0, 7)
  const buffer = Buffer.alloc(1000)
  const length = pair.client.readCiphertext(buffer, 0, buffer.length)
  buffer[length - 1] = (buffer[length - 1] ?? 0) ^ 1
  pair.server.feed(buffer, 0, length)
  assert.equal(pair.server.read(Buffer.alloc(100)), 0)
  assert.match(pair.server.error ?? '', /bad record mac/)
  freeAll(pair)
})

test('rejects out-of-bounds slices and use after free', { skip }, async () => {
  const member = await cluster.member()
  const pair = createPair(contextOf(member), contextOf(member))
  const { client } = pair
  const buffer = new Uint8Array(100)
  assert.throws(() => client.feed(buffer, 1, 100), /within its buffer/)
  assert.throws(() => client.write(buffer, -1, 10), /within its buffer/)
  assert.throws(() => client.readCiphertext(buffer, 0, 101), /within its buffer/)
  client.feed(buffer, 0, 100)
  assert.throws(() => client.feed(buffer, 0, 100), /was consumed/)
  freeAll(pair)
  assert.throws(() => client.feed(buffer, 0, 100), /is not freed/)
})

test('ignores an unrelated error in the OpenSSL error queue', { skip }, async () => {
  const member = await cluster.member()
  const context = contextOf(member)
  const { calls } = context
  const pair = createPair(context, contextOf(member))
  assert.equal(handshake(pair), true)
  const { client, server } = pair
  const readWithStaleError = (): number => {
    const empty = calls.BIO_new(calls.BIO_s_mem())
    calls.PEM_read_bio_X509(empty, 0n, 0n, 0n)
    calls.BIO_free(empty)
    assert.notEqual(calls.ERR_peek_error(), 0)
    return server.read(Buffer.alloc(100))
  }
  assert.deepEqual([readWithStaleError(), server.error], [0, null])
  let length = 0
  client.write(Buffer.from('request'), 0, 7)
  transfer(client, server, 10, () => (length += readWithStaleError()))
  assert.deepEqual([length, server.error], [7, null])
  client.shutdown()
  transfer(client, server, 10, readWithStaleError)
  assert.deepEqual([server.hasCloseNotify, server.error], [true, 'closed by the peer'])
  freeAll(pair)
})

test('counts the pending ciphertext across partial reads, and after a read', { skip }, async () => {
  const member = await cluster.member()
  const pair = createPair(contextOf(member), contextOf(member))
  const { client, server } = pair
  assert.equal(handshake(pair), true)
  const sent = Buffer.alloc(100, 'x')
  const received = Buffer.alloc(1000)
  // A TLS 1.3 record adds a header, the content type and a tag.
  const recordBytes = 5 + sent.length + 1 + 16
  const ciphertext = Buffer.alloc(2 * recordBytes)
  for (let round = 0; round < 3; round++) {
    client.write(sent, 0, sent.length)
    assert.equal(client.readCiphertext(ciphertext, 0, 50), 50)
    assert.equal(client.pendingCiphertextBytes, recordBytes - 50)
    client.write(sent, 0, sent.length)
    assert.equal(client.pendingCiphertextBytes, ciphertext.length - 50)
    client.readCiphertext(ciphertext, 50, ciphertext.length - 50)
    assert.equal(client.pendingCiphertextBytes, 0)
    server.feed(ciphertext, 0, ciphertext.length)
    assert.equal(server.read(received), 2 * sent.length)
  }
  // The same records again, which the server answers with an alert.
  assert.equal(server.pendingCiphertextBytes, 0)
  server.feed(ciphertext, 0, ciphertext.length)
  assert.equal(server.read(received), 0)
  transfer(server, client, 1000, () => client.read(received))
  assert.match(client.error ?? '', /alert bad record mac/)
  assert.equal(client.hasCloseNotify, false)
  freeAll(pair)
})

test('rejects a malformed key and the key of another certificate', { skip }, async () => {
  const member = await cluster.member()
  const other = await cluster.member()
  assert.throws(() => contextOf({ ...member, tlsKeyPem: 'no key' }), /cannot use the TLS key/)
  assert.throws(
    () => contextOf({ ...member, tlsKeyPem: other.tlsKeyPem }),
    /cannot use the TLS key/,
  )
})

test('does not offer to take a compressed certificate', { skip }, async () => {
  const member = await cluster.member()
  const pair = createPair(contextOf(member), contextOf(member))
  const compressCertificate = 27
  pair.client.handshake()
  const hello = Buffer.alloc(65_536)
  const length = pair.client.readCiphertext(hello, 0, hello.length)
  // The extensions follow the headers, the random, the session id, the suites and the methods.
  let at = 44 + hello.readUInt8(43)
  at += 2 + hello.readUInt16BE(at)
  at += 1 + hello.readUInt8(at) + 2
  const types: number[] = []
  for (; at < length; at += 4 + hello.readUInt16BE(at + 2)) types.push(hello.readUInt16BE(at))
  assert.equal(at, length)
  assert.ok(types.length > 3 && !types.includes(compressCertificate), types.join())
  freeAll(pair)
})
