import { generateKeyPairSync, randomBytes, sign } from 'node:crypto'
import * as der from '#mesh/identity/der.ts'
import { signatureAlgorithmOf } from '#mesh/identity/key-types.ts'
import { certificatePem } from '#mesh/identity/pem.ts'
import type { EdgeCertificate, EdgeCredentials } from '#model/edge/credentials.ts'

const dayMs = 24 * 3600 * 1000
const subjectAltName = '2.5.29.17'
const dnsName = 2

/** Returns a self-signed P-256 certificate for `names`, with the common name `label`. */
export function testCertificate(label: string, ...names: string[]): EdgeCertificate {
  const { privateKey, publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  const algorithm = signatureAlgorithmOf(privateKey)
  const subject = der.sequence(der.set(der.sequence(der.oid(der.oids.commonName), der.utf8(label))))
  const alternatives = der.sequence(
    ...names.map((name) => der.taggedBytes(dnsName, Buffer.from(name))),
  )
  const extension = der.sequence(der.oid(subjectAltName), der.octets(der.toBytes(alternatives)))
  const body = der.sequence(
    der.tagged(0, der.integer(Uint8Array.of(2))),
    der.integer(Uint8Array.of(1, ...randomBytes(8))),
    algorithm,
    subject,
    der.sequence(der.time(Date.now() - dayMs), der.time(Date.now() + 30 * dayMs)),
    subject,
    der.fromBytes(publicKey.export({ type: 'spki', format: 'der' })),
    der.tagged(3, der.sequence(extension)),
  )
  const signature = der.bits(sign('sha256', der.toBytes(body), privateKey))
  return {
    names,
    chainPem: certificatePem(der.toBytes(der.sequence(body, algorithm, signature))),
    keyPem: privateKey.export({ type: 'pkcs8', format: 'pem' }),
  }
}

/** Returns a random session ticket key. */
export const testTicketKey = (): string => randomBytes(80).toString('base64')

/** Returns credentials whose default certificate has the common name `default`. */
export const testCredentials = (...certificates: EdgeCertificate[]): EdgeCredentials => ({
  certificates,
  defaultCertificate: testCertificate('default', 'default.invalid'),
  ticketKeys: [testTicketKey()],
  httpChallenges: [],
  alpnChallenges: [],
})
