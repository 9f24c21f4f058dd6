// The certificate of a node's data path, for a process that must not hold the node's own key.
//
// The node signs it with that key, in the manner of a proxy certificate (RFC 3820). The node's leaf is
// not a CA, so `verifyPeer` and OpenSSL reject the result, and only `verifyDataPathPeer` accepts it.
// No CA takes part, so it needs no manager, and works with an external CA and during a rotation.
import { X509Certificate } from 'node:crypto'
import { assert } from '../base/assert.ts'
import { orNull } from '../base/mesh-error.ts'
import { issueTlsCertificate } from './certificate-authority.ts'
import { acceptedKeyTypes, generateKeys, keyTypeOf } from './key-types.ts'
import { splitCertificates } from './pem.ts'
import { verifyPeer, type PeerIdentity, type PeerRefused, type PeerTrust } from './verify-peer.ts'

/** A private key, and its certificate followed by the chain. */
interface KeyPair {
  readonly certificatePem: string
  readonly tlsKeyPem: string
}

/**
 * Returns the common name of a data path certificate. It contains the fingerprint of the node's
 * leaf, so that the certificate ends with that leaf although a renewal keeps the node's key.
 */
const commonNameFor = (leaf: X509Certificate): string =>
  `data path ${leaf.fingerprint256.replaceAll(':', '').slice(0, 48)}`

/**
 * Creates a new key for the data path of a node, with a certificate that precedes the node's chain.
 * The key has the type of the node's own key, which signs it, so a stronger type would add nothing.
 */
export function delegateDataPath(
  node: KeyPair & { readonly clusterId: string },
  nowMs: number,
): KeyPair {
  const leaf = new X509Certificate(node.certificatePem)
  const keyType = acceptedKeyTypes.node.find((type) => type === keyTypeOf(leaf.publicKey))
  assert(keyType !== undefined, 'a manager has checked the type of the key')
  const { privateKey, publicKey } = generateKeys(keyType)
  const certificate = issueTlsCertificate(
    { caCertificatePem: node.certificatePem, caKeyPem: node.tlsKeyPem },
    {
      clusterId: node.clusterId,
      commonName: commonNameFor(leaf),
      publicKey: publicKey.export({ type: 'spki', format: 'der' }),
      hosts: null,
      notAfterMs: leaf.validToDate.getTime(),
    },
    nowMs,
  )
  return {
    certificatePem: certificate + node.certificatePem,
    tlsKeyPem: privateKey.export({ type: 'pkcs8', format: 'pem' }),
  }
}

/** Returns the part of a delegated chain that changes only with the node's own certificate. */
export const nodeChainOf = (certificatePem: string): string =>
  splitCertificates(certificatePem).slice(1).join('') || certificatePem

/**
 * Verifies the peer of a data path connection, which holds a delegated key or the node's own. The
 * identity and the validity period are those of the node's leaf.
 *
 * @param chain - The further certificates that the peer sent. They are not trusted.
 */
export function verifyDataPathPeer(
  rawDer: Uint8Array | undefined,
  trust: PeerTrust,
  chain: readonly X509Certificate[],
): PeerIdentity | PeerRefused {
  const [leaf, ...issuers] = chain
  const certificate = rawDer && orNull(() => new X509Certificate(rawDer))
  if (!certificate || !leaf || !certificate.subject?.endsWith(`\nCN=${commonNameFor(leaf)}`)) {
    return verifyPeer(rawDer, trust, chain)
  }
  const peer = verifyPeer(leaf.raw, trust, issuers)
  if ('refused' in peer || certificate.verify(leaf.publicKey)) return peer
  return { refused: 'the data path certificate is not signed by its node' }
}
