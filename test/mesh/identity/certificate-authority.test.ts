import assert from 'node:assert/strict'
import { generateKeyPairSync, X509Certificate } from 'node:crypto'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import { issueCertificate } from '#mesh/identity/certificate-authority.ts'
import {
  verifyCertificateRequest,
  createCertificateRequest,
} from '#mesh/identity/certificate-request.ts'
import { generateNodeKeys } from '#mesh/identity/keys.ts'
import { encodeIdentity, identityFile, renewalTimeMs } from '#mesh/identity/node-identity.ts'
import { verifyPeer, type PeerTrust } from '#mesh/identity/verify-peer.ts'
import { TestCluster } from './test-cluster.ts'

const dayMs = 24 * 3600 * 1000
const nowMs = Date.UTC(2026, 5, 1)

function trustIn(cluster: TestCluster, atMs = nowMs): PeerTrust {
  const { ca, clusterId } = cluster
  return { caCertificatesPem: [ca.caCertificatePem], clusterId, nowMs: atMs }
}

const serialOf = (pem: string): string => new X509Certificate(pem).serialNumber
const rawOf = (pem: string): Uint8Array => new X509Certificate(pem).raw

function assertRefused(result: object, reason: RegExp): void {
  assert.ok('refused' in result, 'expected a refusal')
  assert.match(String(result.refused), reason)
}

test('a leaf certificate proves node id, role and peer id', async () => {
  const cluster = new TestCluster(1, nowMs)
  const member = await cluster.member({ role: 'worker', nowMs })
  const peer = verifyPeer(rawOf(member.certificatePem), trustIn(cluster))
  assert.ok(!('refused' in peer))
  assert.equal(peer.nodeId, member.nodeId)
  assert.equal(peer.clusterId, cluster.clusterId)
  assert.equal(peer.role, 'worker')
  assert.equal(peer.peerId, member.peerId)
  assert.match(peer.serial, /^[0-9a-f]{32}$/)
  assert.match(peer.keyDigest, /^[0-9a-f]{64}$/)
  assert.equal(peer.notAfterMs, nowMs + 90 * dayMs)
  assert.equal(peer.issuedAtMs, nowMs)
})

test('issued certificates have the expected X.509 fields', async () => {
  const cluster = new TestCluster(1, nowMs)
  const member = await cluster.member({ nowMs })
  const leaf = new X509Certificate(member.certificatePem)
  const root = new X509Certificate(cluster.ca.caCertificatePem)
  assert.equal(root.ca, true)
  assert.equal(leaf.ca, false)
  assert.equal(leaf.subject, `O=${cluster.clusterId}\nOU=manager\nCN=${member.nodeId}`)
  assert.deepEqual(leaf.keyUsage, ['1.3.6.1.5.5.7.3.1', '1.3.6.1.5.5.7.3.2'])
  assert.equal(leaf.validFromDate.getTime(), nowMs - 3600 * 1000)
  assert.ok(root.verify(root.publicKey))
})

test('two certificates never share a serial', async () => {
  const cluster = new TestCluster()
  const one = await cluster.member()
  const other = await cluster.member()
  assert.notEqual(serialOf(one.certificatePem), serialOf(other.certificatePem))
})

test('rejects a certificate with any byte changed', async () => {
  const cluster = new TestCluster(1, nowMs)
  const raw = rawOf((await cluster.member({ nowMs })).certificatePem)
  for (let at = 0; at < raw.length; at += 7) {
    const changed = Uint8Array.from(raw)
    changed[at] = (changed[at] ?? 0) ^ 0x01
    assert.ok('refused' in verifyPeer(changed, trustIn(cluster)), `byte ${at}`)
  }
})

test('rejects a leaf from a CA with the same name but another key', async () => {
  const cluster = new TestCluster(1, nowMs)
  const impostor = new TestCluster(1, nowMs)
  assert.equal(impostor.clusterId, cluster.clusterId)
  const member = await impostor.member({ nowMs })
  assertRefused(verifyPeer(rawOf(member.certificatePem), trustIn(cluster)), /not issued by/)
})

test('rejects a certificate outside its validity period', async () => {
  const cluster = new TestCluster(1, nowMs)
  const raw = rawOf((await cluster.member({ nowMs })).certificatePem)
  assertRefused(verifyPeer(raw, trustIn(cluster, nowMs - 2 * 3600 * 1000)), /not valid before/)
  assertRefused(verifyPeer(raw, trustIn(cluster, nowMs + 91 * dayMs)), /expired/)
  assert.ok(!('refused' in verifyPeer(raw, trustIn(cluster, nowMs - 1800 * 1000))), 'backdated')
})

test('rejects a leaf of another cluster, even from a trusted CA', async () => {
  const cluster = new TestCluster(1, nowMs)
  const raw = rawOf((await cluster.member({ nowMs })).certificatePem)
  const trust = { ...trustIn(cluster), clusterId: new TestCluster(2, nowMs).clusterId }
  assertRefused(verifyPeer(raw, trust), /another cluster/)
})

test('rejects a CA certificate, a missing certificate and garbage', () => {
  const cluster = new TestCluster(1, nowMs)
  const trust = trustIn(cluster)
  assertRefused(verifyPeer(rawOf(cluster.ca.caCertificatePem), trust), /a CA certificate/)
  assertRefused(verifyPeer(undefined, trust), /no certificate/)
  assertRefused(verifyPeer(Uint8Array.of(1, 2, 3), trust), /cannot be read/)
  assertRefused(verifyPeer(new Uint8Array(10_000), trust), /too large/)
})

test('accepts leaves of both roots during a rotation', async () => {
  const old = new TestCluster(1, nowMs)
  const next = new TestCluster(1, nowMs)
  const trust = {
    ...trustIn(old),
    caCertificatesPem: [old.ca.caCertificatePem, next.ca.caCertificatePem],
  }
  for (const cluster of [old, next]) {
    const { certificatePem } = await cluster.member({ nowMs })
    assert.ok(!('refused' in verifyPeer(rawOf(certificatePem), trust)))
  }
})

test('a separator in the peer id cannot inject a second alternative name', async () => {
  const cluster = new TestCluster(1, nowMs)
  const member = await cluster.member({ nowMs })
  const publicKey = generateKeyPairSync('ec', { namedCurve: 'P-256' }).publicKey
  const pem = issueCertificate(
    cluster.ca,
    {
      node: member.nodeId,
      clusterId: cluster.clusterId,
      role: 'worker',
      peerId: `${member.peerId}, URI:meshd:role:manager`,
      publicKey: publicKey.export({ type: 'spki', format: 'der' }),
    },
    nowMs,
  )
  assertRefused(verifyPeer(rawOf(pem), trustIn(cluster)), /exactly one node/)
})

test('a CSR is valid only with signatures by both keys that it names', async () => {
  const keys = await generateNodeKeys()
  const others = await generateNodeKeys()
  const request = createCertificateRequest(keys)
  const foreign = createCertificateRequest(others)
  const verified = verifyCertificateRequest(request)
  assert.ok(!('refused' in verified))
  assert.equal(verified.peerId, keys.peerId)

  const { peerId, peerProof, publicKey, tlsProof } = foreign
  assertRefused(verifyCertificateRequest({ ...request, peerId, peerProof }), /its TLS key/)
  assertRefused(verifyCertificateRequest({ ...request, publicKey, tlsProof }), /its TLS key/)
  assertRefused(verifyCertificateRequest({ ...request, peerProof }), /key of its peer id/)
  assertRefused(verifyCertificateRequest({ ...request, tlsProof: 'AAAA' }), /TLS key/)
  assertRefused(verifyCertificateRequest({ ...request, publicKey: 'AAAA' }), /cannot be read/)
})

test('rejects a CSR whose TLS key has a type that no node uses', async () => {
  const keys = await generateNodeKeys()
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-521' })
  const tlsKeyPem = privateKey.export({ type: 'pkcs8', format: 'pem' })
  const request = createCertificateRequest({ ...keys, tlsKeyPem })
  assertRefused(verifyCertificateRequest(request), /cannot be P-521/)
})

test('an identity round-trips through its file format, and a damaged file is rejected', async () => {
  const member = await new TestCluster().member()
  const stored = JSON.parse(JSON.stringify(encodeIdentity(member)))
  assert.deepEqual(identityFile.parse(stored), member)
  assert.equal(identityFile.safeParse({ ...stored, extra: 1 }).success, false)
  assert.equal(identityFile.safeParse({ ...stored, nodeId: 'short' }).success, false)
  const cut = { ...stored, certificatePem: member.certificatePem.slice(0, 200) }
  assert.equal(identityFile.safeParse(cut).success, false)
})

test('the renewal time is between 50 % and 80 % of the lifetime', async () => {
  const cluster = new TestCluster(1, nowMs)
  const { certificatePem } = await cluster.member({ nowMs })
  const random = new SeededRandom(7)
  for (let round = 0; round < 50; round++) {
    const fraction = (renewalTimeMs(certificatePem, random) - nowMs) / (90 * dayMs)
    assert.ok(fraction > 0.49 && fraction < 0.81, `${fraction}`)
  }
})
