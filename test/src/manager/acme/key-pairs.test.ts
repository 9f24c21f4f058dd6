import assert from 'node:assert/strict'
import { createHash, createPublicKey, verify, X509Certificate } from 'node:crypto'
import { test } from 'node:test'
import { createAlpnCertificate, createCsr, generateSiteKey } from '#manager/acme/key-pairs.ts'
import * as der from '#mesh/identity/der.ts'

const keyPem = generateSiteKey()
/** Longer than a common name may be. */
const name = `${'a'.repeat(63)}.example.test`
const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')

test('a CSR has an empty subject, requests one name, and is signed by its key', () => {
  const csr = createCsr(`*.${name}`, keyPem)
  const [info = assert.fail(), , signature = assert.fail()] = der.fromBytes(csr).value as der.Der[]
  const [, subject, spki, attributes] = (info.value as der.Der[]).map((one) =>
    hex(der.toBytes(one)),
  )
  assert.equal(subject, '3000')
  assert.equal(spki, hex(createPublicKey(keyPem).export({ type: 'spki', format: 'der' })))
  // extensionRequest { subjectAltName { dNSName } }
  const prefix = 'a06c306a06092a864886f70d01090e315d305b30590603551d1104523050824e'
  assert.equal(attributes, prefix + hex(Buffer.from(`*.${name}`)))
  // The BIT STRING's tag, length and count of unused bits precede the signature.
  assert.ok(verify('sha384', der.toBytes(info), keyPem, der.toBytes(signature).subarray(3)))
})

test('a TLS-ALPN-01 certificate has one name and a critical acmeIdentifier', () => {
  const certificate = new X509Certificate(createAlpnCertificate(name, 'a.b', keyPem, Date.now()))
  assert.equal(certificate.subjectAltName, `DNS:${name}`)
  assert.ok(certificate.verify(createPublicKey(keyPem)))
  const digest = createHash('sha256').update('a.b').digest('hex')
  assert.ok(hex(certificate.raw).includes(`06082b0601050507011f0101ff04220420${digest}`))
})
