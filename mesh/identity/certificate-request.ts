// Certificate signing requests (CSRs). A node has two keys, so this is not PKCS#10: the request
// carries one signature by each key as proof of possession. A third one lets a manager assemble a
// PKCS#10 request for an external CA, whose content the node cannot choose.
import { createPrivateKey, createPublicKey, sign, verify } from 'node:crypto'
import { privateKeyFromProtobuf } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import type { CertificateRequest } from '../wire/join-message.ts'
import * as der from './der.ts'
import {
  acceptedKeyTypes,
  isSignedBy,
  keyTypeName,
  keyTypeOf,
  signWith,
  type KeyType,
} from './key-types.ts'
import { signatureAlgorithmOf } from './sign-der.ts'
import { privatePeerKey, publicPeerKey, type NodeKeys } from './keys.ts'

/** Creates a CSR that is signed with both of the node's keys. */
export function createCertificateRequest(keys: NodeKeys): CertificateRequest {
  const peerId = peerIdFromPrivateKey(privateKeyFromProtobuf(keys.libp2pPrivateKey)).toString()
  const tlsKey = createPrivateKey(keys.tlsKeyPem)
  const spki = createPublicKey(tlsKey).export({ type: 'spki', format: 'der' })
  const publicKey = base64(spki)
  const signed = signedContent(peerId, publicKey)
  return {
    peerId,
    publicKey,
    tlsProof: base64(signWith(tlsKey, signed)),
    pkcs10Proof: base64(signWith(tlsKey, der.toBytes(requestInfo(spki)))),
    peerProof: base64(sign(null, signed, privatePeerKey(keys.libp2pPrivateKey))),
  }
}

/** The keys whose possession a CSR has proved. */
export interface VerifiedKeys {
  readonly peerId: string
  /** SubjectPublicKeyInfo of the TLS key, DER. */
  readonly publicKey: Uint8Array
  readonly keyType: KeyType
  /** The signature for `pkcs10Pem`. The external CA verifies it. */
  readonly pkcs10Proof: string
}

/**
 * Checks both signatures. Returns the keys, or the reason for rejecting the CSR. It never throws.
 */
export function verifyCertificateRequest(
  request: CertificateRequest,
): VerifiedKeys | { readonly refused: string } {
  const { peerId, publicKey } = request
  const signed = signedContent(peerId, publicKey)
  try {
    const tlsKey = createPublicKey({ key: bytes(publicKey), type: 'spki', format: 'der' })
    const keyType = acceptedKeyTypes.node.find((type) => type === keyTypeOf(tlsKey))
    if (keyType === undefined) {
      return { refused: `a node's TLS key cannot be ${keyTypeName(tlsKey)}` }
    }
    if (!isSignedBy(tlsKey, signed, bytes(request.tlsProof))) {
      return { refused: 'the request is not signed by its TLS key' }
    }

    const peerKey = publicPeerKey(peerId)
    if (peerKey === null) return { refused: 'the peer id is not of an Ed25519 key' }
    if (!verify(null, signed, peerKey, bytes(request.peerProof))) {
      return { refused: 'the request is not signed by the key of its peer id' }
    }

    const spki = tlsKey.export({ type: 'spki', format: 'der' })
    return { peerId, publicKey: Uint8Array.from(spki), keyType, pkcs10Proof: request.pkcs10Proof }
  } catch {
    return { refused: 'the request cannot be read' }
  }
}

/** Assembles a PKCS#10 request (RFC 2986 §4) that holds nothing but a key and a fixed name. */
export function pkcs10Pem(publicKey: Uint8Array, pkcs10Proof: string): string {
  const key = createPublicKey({ key: Buffer.from(publicKey), type: 'spki', format: 'der' })
  const algorithm = signatureAlgorithmOf(key)
  const request = der.sequence(requestInfo(publicKey), algorithm, der.bits(bytes(pkcs10Proof)))
  const lines = base64(der.toBytes(request)).replace(/.{1,64}/g, '$&\n')
  return `-----BEGIN CERTIFICATE REQUEST-----\n${lines}-----END CERTIFICATE REQUEST-----\n`
}

function requestInfo(spki: Uint8Array): der.Der {
  const name = der.sequence(der.set(der.sequence(der.oid(der.oids.commonName), der.utf8('meshd'))))
  return der.sequence(der.integer(Uint8Array.of(0)), name, der.fromBytes(spki), der.tagged(0))
}

/**
 * Returns the bytes that a CSR's two proofs sign. They name both keys, so that neither signature
 * can be reused with another key.
 */
const signedContent = (peerId: string, publicKey: string): Uint8Array =>
  Buffer.from(`meshd certificate request 1\n${peerId}\n${publicKey}`)

const base64 = (data: Uint8Array): string => Buffer.from(data).toString('base64')
const bytes = (text: string): Buffer => Buffer.from(text, 'base64')
