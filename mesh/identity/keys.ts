// A node's private keys, and the unlock key that protects them on an autolocked manager.

import { createPrivateKey, createPublicKey, randomBytes, type KeyObject } from 'node:crypto'
import { generateKeyPair, privateKeyFromProtobuf, privateKeyToProtobuf } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey, peerIdFromString } from '@libp2p/peer-id'
import { assert } from '../base/assert.ts'
import { generateKeyPem, newKeyTypes, type GeneratedKeyType } from './key-types.ts'

/** A node's two private keys: one for its libp2p peer id and signed records, and one for TLS. */
export interface NodeKeys {
  readonly peerId: string
  /** The Ed25519 private key behind the peer id, in libp2p's protobuf form. */
  readonly libp2pPrivateKey: Uint8Array
  /** The private key for TLS, as PKCS#8 PEM. */
  readonly tlsKeyPem: string
}

export async function generateNodeKeys(
  tlsKeyType: GeneratedKeyType = newKeyTypes.node,
): Promise<NodeKeys> {
  const libp2pKey = await generateKeyPair('Ed25519')
  return {
    peerId: peerIdFromPrivateKey(libp2pKey).toString(),
    libp2pPrivateKey: privateKeyToProtobuf(libp2pKey),
    tlsKeyPem: generateKeyPem(tlsKeyType),
  }
}

/** The length of an Ed25519 signature. */
export const signatureBytes = 64

/** Converts the libp2p key for signing with `node:crypto`. The peer id is enough to verify. */
export function privatePeerKey(libp2pPrivateKey: Uint8Array): KeyObject {
  const { type, raw } = privateKeyFromProtobuf(libp2pPrivateKey)
  assert(type === 'Ed25519', 'a node key is Ed25519')
  // libp2p stores the seed and then the public key, 32 bytes each.
  const d = base64url(raw.subarray(0, 32))
  const x = base64url(raw.subarray(32, 64))
  return createPrivateKey({ key: { kty: 'OKP', crv: 'Ed25519', d, x }, format: 'jwk' })
}

/**
 * Extracts the Ed25519 public key from a peer id. Returns null for another key type.
 *
 * @throws Error if the text is not a peer id.
 */
export function publicPeerKey(peerId: string): KeyObject | null {
  const key = peerIdFromString(peerId).publicKey
  if (key?.type !== 'Ed25519') return null
  return createPublicKey({
    key: { kty: 'OKP', crv: 'Ed25519', x: base64url(key.raw) },
    format: 'jwk',
  })
}

const base64url = (data: Uint8Array): string => Buffer.from(data).toString('base64url')

const unlockKeyBytes = 32
const unlockKeyPrefix = 'SWMKEY-1-'

/** Generates the key that unlocks autolocked managers, in Swarm's format `SWMKEY-1-<base64>`. */
export const generateUnlockKey = (): string =>
  `${unlockKeyPrefix}${randomBytes(unlockKeyBytes).toString('base64').replace(/=+$/, '')}`

/**
 * Returns the 32 bytes of an unlock key, or null if it is malformed. It may still be the wrong key.
 */
export function parseUnlockKey(text: string): Uint8Array | null {
  const trimmed = text.trim()
  if (!trimmed.startsWith(unlockKeyPrefix)) return null
  const digits = trimmed.slice(unlockKeyPrefix.length)
  if (!/^[A-Za-z0-9+/]{43}$/.test(digits)) return null
  return Buffer.from(digits, 'base64')
}
