import { randomBytes } from 'node:crypto'
import * as der from '#mesh/identity/der.ts'
import { generateKeys, newKeyTypes, signWith } from '#mesh/identity/key-types.ts'
import { signatureAlgorithmOf } from '#mesh/identity/sign-der.ts'
import { certificatePem } from '#mesh/identity/pem.ts'
import type { EdgeCertificate, EdgeCredentials } from '#model/edge/credentials.ts'

const dayMs = 24 * 3600 * 1000
const subjectAltName = '2.5.29.17'
const dnsName = 2

/** Returns a self-signed certificate for `names`, with the common name `label` and a key as meshd makes it for a site. */
export function testCertificate(label: string, ...names: string[]): EdgeCertificate {
  const { privateKey, publicKey } = generateKeys(newKeyTypes.site)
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
  const signature = der.bits(signWith(privateKey, der.toBytes(body)))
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
