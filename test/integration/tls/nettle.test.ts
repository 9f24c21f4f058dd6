// Needs the system's Nettle. `test/long/package/release.test.ts` repeats it on arm64.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { generateKeyPairSync, hash, randomBytes, verify, type KeyObject } from 'node:crypto'
import { once } from 'node:events'
import { Duplex } from 'node:stream'
import { mock, test } from 'node:test'
import { connect, type ConnectionOptions } from 'node:tls'
import { Worker } from 'node:worker_threads'
import { TlsServerContext } from '#platform/kernel/tls/edge-contexts.ts'
import { getP384Signer } from '#platform/kernel/tls/nettle.ts'

const signer = getP384Signer() ?? assert.fail('Nettle is not installed')

function createKey() {
  const { privateKey, publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-384' })
  return {
    publicKey,
    scalar: Buffer.from(privateKey.export({ format: 'jwk' }).d ?? '', 'base64url'),
  }
}

const verifies = (algorithm: string, data: Buffer, key: KeyObject, signature: Buffer | null) =>
  verify(algorithm, data, { key, dsaEncoding: 'ieee-p1363' }, signature ?? assert.fail())

test('every signature verifies, also with a short key or a short half', () => {
  // One value in 256 begins with a zero byte, so the loop goes on until it has seen each kind.
  const unseen = new Set(['key', 'r', 's'])
  for (let round = 0; unseen.size > 0; round++) {
    assert.ok(round < 10_000)
    const { publicKey, scalar } = createKey()
    const algorithm = ['sha256', 'sha384', 'sha512'][round % 3] ?? ''
    const data = randomBytes(32)
    const signature = signer.sign(scalar, hash(algorithm, data, 'buffer'))
    assert.ok(verifies(algorithm, data, publicKey, signature))
    const firstBytes = { key: scalar[0], r: signature?.[0], s: signature?.[48] }
    for (const [kind, byte] of Object.entries(firstBytes)) if (byte === 0) unseen.delete(kind)
  }
})

test('a key outside the group signs nothing', () => {
  for (const byte of [0, 255]) {
    assert.equal(signer.sign(Buffer.alloc(48, byte), randomBytes(48)), null)
  }
})

test('no nonce repeats, in one thread or across threads', async () => {
  const { publicKey, scalar } = createKey()
  const data = Buffer.from('the same message')
  const workerData = { privateKey: scalar, digest: hash('sha384', data, 'buffer'), count: 50 }
  const threads = Array.from({ length: 3 }, async () => {
    const worker = new Worker(new URL('sign-in-thread.ts', import.meta.url), { workerData })
    const [signatures] = (await once(worker, 'message')) as [string[]]
    return signatures
  })
  const signatures = (await Promise.all(threads)).flat()
  assert.equal(new Set(signatures.map((it) => it.slice(0, 96))).size, 150)
  for (const it of signatures) {
    assert.ok(verifies('sha384', data, publicKey, Buffer.from(it, 'hex')))
  }
})

/** Completes a handshake of `node:tls` with a context of the edge, and returns the calls of Nettle. */
async function countSignatures(newKey: string, options: ConnectionOptions): Promise<number> {
  const request = `req -x509 -nodes -subj /CN=site -keyout - -newkey ${newKey}`
  const pem = execFileSync('openssl', request.split(' '), { encoding: 'utf8', stdio: 'pipe' })
  const policy = {
    tls13Ciphers: 'TLS_AES_128_GCM_SHA256',
    tls12Ciphers: 'ECDHE+AESGCM',
    groups: 'X25519:P-256:P-384',
    signatureAlgorithms: 'ECDSA+SHA256:ECDSA+SHA384:ECDSA+SHA512:rsa_pss_rsae_sha256',
    options: 0,
  }
  const credentials = {
    chainPem: pem,
    keyPem: pem,
    sessionIdContext: 'site',
    ticketKeys: [randomBytes(48)],
  }
  const context = new TlsServerContext(policy, credentials)
  const server = context.accept('site')
  const socket = new Duplex({
    read() {},
    write(chunk: Buffer, _encoding, done) {
      server.feed(chunk, 0, chunk.length)
      context.handshake(server, null)
      const reply = Buffer.alloc(16_384)
      const length = server.readCiphertext(reply, 0, reply.length)
      if (length > 0) setImmediate(() => this.push(reply.subarray(0, length)))
      done()
    },
  })

  const calls = mock.method(signer, 'sign').mock
  const client = connect({ socket, ca: pem, servername: 'site', ...options })
  await once(client, 'secureConnect')
  client.destroy()
  server.free()
  context.free()
  const count = calls.callCount()
  calls.restore()
  return count
}

test('OpenSSL lets Nettle sign each handshake with a P-384 key, and no other', async () => {
  const p384 = 'ec -pkeyopt ec_paramgen_curve:P-384'
  assert.equal(await countSignatures(p384, { minVersion: 'TLSv1.3' }), 1)
  for (const sigalgs of ['ECDSA+SHA256', 'ECDSA+SHA384', 'ECDSA+SHA512']) {
    assert.equal(await countSignatures(p384, { maxVersion: 'TLSv1.2', sigalgs }), 1, sigalgs)
  }
  assert.equal(await countSignatures('ec -pkeyopt ec_paramgen_curve:P-256', {}), 0)
  assert.equal(await countSignatures('rsa:2048', {}), 0)
})
