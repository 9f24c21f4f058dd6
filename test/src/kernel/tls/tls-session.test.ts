import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { test } from 'node:test'
import type { NodeIdentity } from '../../../../mesh/identity/node-identity.ts'
import { getSyscalls } from '../../../../src/kernel/syscalls.ts'
import { TlsContext } from '../../../../src/kernel/tls/tls-context.ts'
import { TlsSession } from '../../../../src/kernel/tls/tls-session.ts'
import { TestCluster } from '../../../mesh/identity/test-cluster.ts'

const skip = getSyscalls() === null ? 'this Node has no node:ffi' : false
const cluster = new TestCluster()

const contextOf = (identity: NodeIdentity, protocol = 'mesh-test/1'): TlsContext =>
  new TlsContext({
    certificatesPem: [identity.certificatePem, ...identity.caCertificatesPem].join(''),
    keyPem: identity.tlsKeyPem,
    protocol,
  })

interface Pair {
  readonly client: TlsSession
  readonly server: TlsSession
}

function pairOf(client: TlsContext, server: TlsContext): Pair {
  const pair = { client: new TlsSession(client, false), server: new TlsSession(server, true) }
  client.free()
  server.free()
  return pair
}

/** Everything that the one has sealed reaches the other, in the same memory again and again. */
function carry(from: TlsSession, to: TlsSession, pieceBytes: number, onFed: () => void): void {
  const room = Buffer.alloc(7 + pieceBytes)
  for (;;) {
    const length = from.readCiphertext(room, 7, pieceBytes)
    if (length === 0) return
    to.feed(room, 7, length)
    onFed()
  }
}

function shake({ client, server }: Pair): boolean {
  for (let round = 0; round < 4; round++) {
    if ([client.handshake(), server.handshake()].every(Boolean)) return true
    carry(client, server, 65_536, () => server.handshake())
    carry(server, client, 65_536, () => client.handshake())
  }
  return false
}

function freeAll({ client, server }: Pair): void {
  client.free()
  server.free()
}

const plain = (certificate: string | Uint8Array): string =>
  new X509Certificate(certificate).toString()
const shown = ({ peerCertificates: shownCertificates }: TlsSession): string[] =>
  shownCertificates.map(plain)

test('two members shake hands, know each other, and understand each other', { skip }, async () => {
  const [near, far] = [await cluster.member(), await cluster.member()]
  const pair = pairOf(contextOf(near), contextOf(far))
  assert.equal(shake(pair), true)
  const authority = cluster.ca.caCertificatePem
  assert.deepEqual(shown(pair.client), [far.certificatePem, authority].map(plain))
  assert.deepEqual(shown(pair.server), [near.certificatePem, authority].map(plain))
  assert.deepEqual([pair.client.hasProtocol, pair.server.hasProtocol], [true, true])
  const said = Buffer.alloc(300_000, 'many records of something; ')
  pair.client.write(said, 0, said.length)
  const heard = Buffer.alloc(400_000)
  let length = 0
  // In pieces that are no records.
  carry(pair.client, pair.server, 1000, () => {
    length += pair.server.read(heard.subarray(length))
  })
  assert.equal(heard.subarray(0, length).equals(said), true)
  assert.equal(pair.server.error, null)
  freeAll(pair)
})

test('who speaks another protocol is refused, and both are told why', { skip }, async () => {
  const member = await cluster.member()
  const pair = pairOf(contextOf(member, 'http/1.1'), contextOf(member))
  assert.equal(shake(pair), false)
  assert.match(pair.server.error ?? '', /no application protocol/)
  assert.match(pair.client.error ?? '', /no application protocol/)
  freeAll(pair)
})

test('noise is a fault, and so is a byte that was changed on its way', { skip }, async () => {
  const member = await cluster.member()
  const deaf = new TlsSession(contextOf(member), true)
  deaf.feed(Buffer.from('GET / HTTP/1.1\r\nHost: x\r\n\r\n'), 0, 27)
  assert.equal(deaf.handshake(), false)
  assert.match(deaf.error ?? '', /http request/)
  deaf.free()
  const pair = pairOf(contextOf(member), contextOf(member))
  assert.equal(shake(pair), true)
  pair.client.write(Buffer.from('question'), 0, 8)
  const room = Buffer.alloc(1000)
  const length = pair.client.readCiphertext(room, 0, room.length)
  room[length - 1] = (room[length - 1] ?? 0) ^ 1
  pair.server.feed(room, 0, length)
  assert.equal(pair.server.read(Buffer.alloc(100)), 0)
  assert.match(pair.server.error ?? '', /bad record mac/)
  freeAll(pair)
})

test(
  'OpenSSL is given no address outside of its bytes, and none once it is freed',
  { skip },
  async () => {
    const member = await cluster.member()
    const pair = pairOf(contextOf(member), contextOf(member))
    const { client } = pair
    const room = new Uint8Array(100)
    assert.throws(() => client.feed(room, 1, 100), /lies within/)
    assert.throws(() => client.write(room, -1, 10), /lies within/)
    assert.throws(() => client.readCiphertext(room, 0, 101), /lies within/)
    client.feed(room, 0, 100)
    assert.throws(() => client.feed(room, 0, 100), /was read/)
    freeAll(pair)
    assert.throws(() => client.feed(room, 0, 100), /until it is freed/)
  },
)

test(
  'an error that somebody else left in this thread is no fault of a session',
  { skip },
  async () => {
    const member = await cluster.member()
    const context = contextOf(member)
    const { calls } = context
    const pair = pairOf(context, contextOf(member))
    assert.equal(shake(pair), true)
    const empty = calls.BIO_new(calls.BIO_s_mem())
    calls.PEM_read_bio_X509(empty, 0n, 0n, 0n)
    calls.BIO_free(empty)
    assert.notEqual(calls.ERR_peek_error(), 0)
    assert.deepEqual([pair.server.read(Buffer.alloc(100)), pair.server.error], [0, null])
    freeAll(pair)
  },
)

test('a key that is none, or of another certificate, is refused at once', { skip }, async () => {
  const [member, other] = [await cluster.member(), await cluster.member()]
  assert.throws(() => contextOf({ ...member, tlsKeyPem: 'no key' }), /does not serve/)
  assert.throws(() => contextOf({ ...member, tlsKeyPem: other.tlsKeyPem }), /does not serve/)
})
