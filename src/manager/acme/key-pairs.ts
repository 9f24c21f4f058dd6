// Reads and generates the edge's keys, certificates and certificate signing requests.
import {
  createHash,
  createPrivateKey,
  createPublicKey,
  randomBytes,
  X509Certificate,
} from 'node:crypto'
import { createSecureContext } from 'node:tls'
import { assert } from '#mesh/base/assert.ts'
import { errorMessage, orNull } from '#mesh/base/mesh-error.ts'
import { createSelfSigned } from '#mesh/identity/certificate-authority.ts'
import * as der from '#mesh/identity/der.ts'
import { generateKeyPem, newKeyTypes } from '#mesh/identity/key-types.ts'
import { signDer } from '#mesh/identity/sign-der.ts'
import { readChain } from '#mesh/identity/pem.ts'
import type { CertifiedKey } from '#model/certificates/certificate.ts'
import type { KeyGenerator } from '#model/certificates/edge-keys.ts'

const maxChainLength = 10
const minRsaBits = 2048
const ticketKeyBytes = 80
const defaultLifetimeMs = 365 * 24 * 3600 * 1000
const servableName = /^(?:\*\.)?[\w-]+(?:\.[\w-]+)*$/

/**
 * Checks that a chain and a key can be served, and reads the leaf. Other text around the PEM blocks
 * is dropped, so one file may hold both.
 *
 * @returns The key pair, or the reason for refusing it, which never quotes the input.
 */
export function readKeyPair(
  chainText: string,
  keyText: string,
): CertifiedKey | { readonly refused: string } {
  const chain = readChain(chainText)
  const leaf = chain?.[0]
  if (chain === null || leaf === undefined) return { refused: 'the certificate is not valid PEM' }
  if (chain.length > maxChainLength) {
    return { refused: `the chain has more than ${maxChainLength} certificates` }
  }

  const key = orNull(() => createPrivateKey(keyText))
  if (key === null) return { refused: 'the key is not an unencrypted private key in PEM' }
  if (!leaf.checkPrivateKey(key)) {
    return { refused: 'the key does not belong to the first certificate of the chain' }
  }
  if ((key.asymmetricKeyDetails?.modulusLength ?? minRsaBits) < minRsaBits) {
    return { refused: `the RSA key has fewer than ${minRsaBits} bits` }
  }

  // Encode both again, which drops any other text, and let OpenSSL judge the result.
  const ChainPem = chain.map(String).join('')
  const KeyPem = key.export({ type: 'pkcs8', format: 'pem' })
  try {
    createSecureContext({ cert: ChainPem, key: KeyPem })
  } catch (error) {
    return { refused: `OpenSSL does not accept it: ${errorMessage(error)}` }
  }

  return {
    ChainPem,
    KeyPem,
    Names: namesOf(leaf),
    Issuer: [...new Set(['O', 'CN'].flatMap((type) => attribute(leaf.issuer, type)))].join(' '),
    NotBeforeMs: leaf.validFromDate.getTime(),
    NotAfterMs: leaf.validToDate.getTime(),
    Fingerprint: leaf.fingerprint256,
  }
}

/**
 * Returns the host names that a certificate covers, sorted and in lower case. The common name
 * counts only without DNS names (RFC 6125 §6.4.4).
 */
function namesOf({ subjectAltName = '', subject }: X509Certificate): string[] {
  const entries = subjectAltName.split(', ').filter((entry) => entry.startsWith('DNS:'))
  const names = entries.length > 0 ? entries.map((dns) => dns.slice(4)) : attribute(subject, 'CN')
  const lowerCase = new Set(names.map((name) => name.toLowerCase()))
  return [...lowerCase].filter((name) => servableName.test(name)).sort()
}

/**
 * Returns the values of one attribute, such as `CN`, in a distinguished name.
 *
 * @param name - Node reports an empty distinguished name as undefined, despite its types.
 */
const attribute = (name: string | undefined, type: string): string[] =>
  (name ?? '')
    .split('\n')
    .filter((line) => line.startsWith(`${type}=`))
    .map((line) => line.slice(type.length + 1).replaceAll('\\', ''))

const childrenOf = (item: der.Der | undefined): der.Der[] =>
  Array.isArray(item?.value) ? item.value : []

const contentOf = (item: der.Der | undefined): Buffer =>
  Buffer.from(typeof item?.value === 'string' ? item.value : '', 'latin1')

/**
 * Returns the name of a chain's leaf in a CA's renewal information: its issuer's key identifier and
 * its serial number (RFC 9773 §4.1). Null if the leaf has no such identifier.
 */
export function renewalIdOf(chainPem: string): string | null {
  return orNull(() => {
    // The fields of a TBSCertificate begin with version and serial, and end with the extensions (RFC 5280 §4.1).
    const fields = childrenOf(childrenOf(der.fromBytes(new X509Certificate(chainPem).raw))[0])
    const extensions = childrenOf(childrenOf(fields.at(-1))[0]).map(childrenOf)
    const wanted = der.oid(der.oids.authorityKeyIdentifier).value
    const extension = extensions.find(([id]) => id?.value === wanted)
    if (extension === undefined) return null

    const keyId = contentOf(childrenOf(der.fromBytes(contentOf(extension.at(-1))))[0])
    if (keyId.length === 0) return null
    return `${keyId.toString('base64url')}.${contentOf(fields[1]).toString('base64url')}`
  })
}

/** Generates the private key of a certificate that the edge serves, as PKCS#8 in PEM. */
export const generateSiteKey = (): string => generateKeyPem(newKeyTypes.site)

/** Generates the account's key, ticket keys and the self-signed certificate. */
export const keyGenerator: KeyGenerator = {
  accountKey: () => generateKeyPem(newKeyTypes.acmeAccount),
  ticketKey: () => randomBytes(ticketKeyBytes).toString('base64'),
  defaultCertificate(nowMs) {
    const keyPem = generateSiteKey()
    const subject = { commonName: 'meshd default certificate', names: ['meshd.invalid'] }
    const pair = readKeyPair(createSelfSigned(keyPem, subject, nowMs, defaultLifetimeMs), keyPem)
    assert(!('refused' in pair), 'a generated certificate can be served')
    return pair
  },
}

/** Creates the self-signed certificate of a TLS-ALPN-01 challenge (RFC 8737 §3), as PEM. */
export function createAlpnCertificate(
  name: string,
  keyAuthorization: string,
  keyPem: string,
  nowMs: number,
): string {
  const digest = createHash('sha256').update(keyAuthorization).digest()
  const extensions = [der.criticalExtension(der.oids.acmeIdentifier, der.octets(digest))]
  const content = { commonName: 'meshd ACME challenge', names: [name], extensions }
  return createSelfSigned(keyPem, content, nowMs, defaultLifetimeMs)
}

/**
 * Creates a PKCS#10 request (RFC 2986 §4) for one DNS name, as DER. Its subject is
 * empty, because a common name cannot hold more than 64 characters.
 */
export function createCsr(name: string, keyPem: string): Uint8Array {
  const version1 = der.integer(Uint8Array.of(0))
  const spki = der.fromBytes(createPublicKey(keyPem).export({ type: 'spki', format: 'der' }))
  const extensions = der.set(der.sequence(der.dnsNamesExtension([name])))
  const attributes = der.tagged(0, der.sequence(der.oid(der.oids.extensionRequest), extensions))
  const info = der.sequence(version1, der.sequence(), spki, attributes)
  return signDer(createPrivateKey(keyPem), info)
}
