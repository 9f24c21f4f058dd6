// The types of the keys in certificates: which type meshd generates for which purpose, which types
// it accepts, and how each type signs. The ingress process loads this file, so it must not import
// libp2p, as `keys.ts` does.
import { generateKeyPairSync, sign, verify, X509Certificate, type KeyObject } from 'node:crypto'
import { assert } from '../base/assert.ts'

/** A type of key with which meshd can sign. */
export type KeyType = 'P-256' | 'P-384' | 'P-521' | 'RSA' | 'ML-DSA-65'

/** A type of key that meshd can generate. */
export type GeneratedKeyType = 'P-256' | 'P-384' | 'ML-DSA-65'

/** The type of a new key, by its purpose. */
export const newKeyTypes = {
  /** The root CA of the nodes. */
  clusterCa: 'ML-DSA-65',
  /** A node's TLS key under a root of the type above. */
  node: 'ML-DSA-65',
  /** A node's TLS key under any other root. That CA may be a server that cannot sign ML-DSA keys. */
  nodeUnderOtherRoot: 'P-384',

  /** A site's certificate, the default certificate and that of an ACME challenge. */
  site: 'P-384',
  /** A user, the users' CA, and the server certificate of the users' API. */
  user: 'P-384',
  acmeAccount: 'P-384',
} as const satisfies Record<string, GeneratedKeyType>

/** The types that a key from outside may have, by its purpose. */
export const acceptedKeyTypes = {
  clusterCa: ['RSA', 'P-256', 'P-384', 'P-521', 'ML-DSA-65'],
  node: ['P-256', 'P-384', 'ML-DSA-65'],

  user: ['P-256', 'P-384'],
  /** What all common clients accept from a site. The edge serves other types too, with a warning. */
  site: ['RSA', 'P-256', 'P-384'],
} as const satisfies Record<string, readonly KeyType[]>

/** The TLS signature algorithms between members, in OpenSSL's names: one for each type of a node's key. */
export const memberSignatureAlgorithms = 'mldsa65:ecdsa_secp384r1_sha384:ecdsa_secp256r1_sha256'

interface SignatureScheme {
  /** The hash to give to `node:crypto`. Null for ML-DSA, which signs the message itself. */
  readonly hash: string | null
  /** The signature algorithm in a certificate (RFC 5758 §3.2, RFC 4055 §5, RFC 9881 §2). */
  readonly oid: string
}

const signatureSchemes: Readonly<Record<KeyType, SignatureScheme>> = {
  'P-256': { hash: 'sha256', oid: '1.2.840.10045.4.3.2' },
  'P-384': { hash: 'sha384', oid: '1.2.840.10045.4.3.3' },
  'P-521': { hash: 'sha512', oid: '1.2.840.10045.4.3.4' },
  RSA: { hash: 'sha256', oid: '1.2.840.113549.1.1.11' },
  'ML-DSA-65': { hash: null, oid: '2.16.840.1.101.3.4.3.18' },
}

/** The usual names of the curves and algorithms whose name in OpenSSL differs by more than case. */
const usualNames: Readonly<Record<string, string>> = {
  prime256v1: 'P-256',
  secp384r1: 'P-384',
  secp521r1: 'P-521',
  ed25519: 'Ed25519',
  ed448: 'Ed448',
}

function algorithmName({ asymmetricKeyType, asymmetricKeyDetails }: KeyObject): string {
  const name = asymmetricKeyDetails?.namedCurve ?? asymmetricKeyType
  return name === undefined ? 'unknown' : (usualNames[name] ?? name.toUpperCase())
}

/** Names the type of any public or private key for people, such as `P-384` or `RSA-4096`. */
export function keyTypeName(key: KeyObject): string {
  const bits = key.asymmetricKeyDetails?.modulusLength
  return bits === undefined ? algorithmName(key) : `${algorithmName(key)}-${bits}`
}

/** Returns the type of a public or private key, or null if meshd cannot sign with such a key. */
export function keyTypeOf(key: KeyObject): KeyType | null {
  const name = algorithmName(key)
  return Object.hasOwn(signatureSchemes, name) ? (name as KeyType) : null
}

/** Whether the key has one of these types. */
export const hasKeyType = (key: KeyObject, types: readonly KeyType[]): boolean =>
  types.some((type) => type === keyTypeOf(key))

/** Returns the type of the key in a certificate, or null as `keyTypeOf` does. */
export const certifiedKeyType = (certificatePem: string): KeyType | null =>
  keyTypeOf(new X509Certificate(certificatePem).publicKey)

/** The type of a new node's TLS key. */
export type NodeKeyType = (typeof newKeyTypes)['node' | 'nodeUnderOtherRoot']

/** Returns the type of a new node's TLS key under these roots. There are two during a CA rotation. */
export const nodeKeyTypeUnder = (rootsPem: readonly string[]): NodeKeyType =>
  rootsPem.every((pem) => certifiedKeyType(pem) === newKeyTypes.clusterCa)
    ? newKeyTypes.node
    : newKeyTypes.nodeUnderOtherRoot

/** Generates a key pair. Take the type from `newKeyTypes`. */
export const generateKeys = (
  type: GeneratedKeyType,
): Record<'privateKey' | 'publicKey', KeyObject> =>
  type === 'ML-DSA-65'
    ? generateKeyPairSync('ml-dsa-65')
    : generateKeyPairSync('ec', { namedCurve: type })

/** Generates a private key as PKCS#8 PEM. */
export const generateKeyPem = (type: GeneratedKeyType): string =>
  generateKeys(type).privateKey.export({ type: 'pkcs8', format: 'pem' })

function schemeOf(key: KeyObject): SignatureScheme {
  const type = keyTypeOf(key)
  assert(type !== null, 'the type of a key is checked before the key is used')
  return signatureSchemes[type]
}

/** Returns the OID that names a signature of this key in a certificate. */
export const signatureOidOf = (key: KeyObject): string => schemeOf(key).oid

/** Returns the `alg` of a JWS that an ACME account's key signs (RFC 7518 §3.4). */
export const jwsAlgorithmOf = (key: KeyObject): 'ES256' | 'ES384' =>
  keyTypeOf(key) === 'P-256' ? 'ES256' : 'ES384'

/** Signs with the hash that belongs to the key's type. */
export const signWith = (privateKey: KeyObject, data: Uint8Array): Uint8Array =>
  sign(schemeOf(privateKey).hash, data, privateKey)

/** Verifies a signature of `signWith`. */
export const isSignedBy = (
  publicKey: KeyObject,
  data: Uint8Array,
  signature: Uint8Array,
): boolean => verify(schemeOf(publicKey).hash, data, publicKey, signature)
