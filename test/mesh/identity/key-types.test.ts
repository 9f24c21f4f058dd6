import assert from 'node:assert/strict'
import { generateKeyPairSync, X509Certificate } from 'node:crypto'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { createRootCa, issueCertificate } from '#mesh/identity/certificate-authority.ts'
import {
  createCertificateRequest,
  verifyCertificateRequest,
} from '#mesh/identity/certificate-request.ts'
import { keyTypeName, keyTypeOf } from '#mesh/identity/key-types.ts'
import { generateNodeKeys } from '#mesh/identity/keys.ts'
import { verifyPeer } from '#mesh/identity/verify-peer.ts'

const clusterId = 'c'.repeat(25)
const nowMs = Date.UTC(2027, 0, 1)

for (const [type, algorithm] of [
  ['P-256', 'ecdsa-with-SHA256'],
  ['P-384', 'ecdsa-with-SHA384'],
  ['ML-DSA-65', 'ML-DSA-65'],
] as const) {
  test(`a ${type} CA signs the request of a ${type} node with ${algorithm}`, async () => {
    const ca = createRootCa(clusterId, nowMs, 'root', type)
    const keys = verifyCertificateRequest(createCertificateRequest(await generateNodeKeys(type)))
    assert.ok('peerId' in keys)

    const subject = { ...keys, node: nodeId('n'.repeat(25)), clusterId, role: 'worker' } as const
    const leaf = new X509Certificate(issueCertificate(ca, subject, nowMs))
    assert.equal(leaf.signatureAlgorithm, algorithm)
    assert.equal(keyTypeOf(leaf.publicKey), type)
    const trust = { caCertificatesPem: [ca.caCertificatePem], clusterId, nowMs }
    assert.ok('nodeId' in verifyPeer(leaf.raw, trust))
  })
}

test('names every key, also of a type with which meshd cannot sign', () => {
  const keys = [
    generateKeyPairSync('rsa', { modulusLength: 1024 }),
    generateKeyPairSync('ec', { namedCurve: 'P-521' }),
    generateKeyPairSync('ed25519'),
    generateKeyPairSync('ml-dsa-44'),
  ].map(({ publicKey }) => publicKey)
  assert.deepEqual(keys.map(keyTypeName), ['RSA-1024', 'P-521', 'Ed25519', 'ML-DSA-44'])
  assert.deepEqual(keys.map(keyTypeOf), ['RSA', 'P-521', null, null])
})
