// Lets a node show that it has the secret of a volume's marker, without revealing it. The secret is
// the seed of an Ed25519 key (RFC 8032), and the proof is a signature over the node's own id, so it is
// of no use to another node that reads it in the gossip.
import { createPrivateKey, createPublicKey, randomBytes, sign, verify } from 'node:crypto'
import type { NodeId } from '#mesh/base/ids.ts'
import type { MarkerProof, VolumeMarker, VolumeRecord } from '#model/observed.ts'

/** What precedes the seed in a PKCS #8 key (RFC 8410, section 7). */
const pkcs8Prefix = Buffer.from('302e020100300506032b657004220420', 'hex')

/** 32 bytes in base64url: the form of a secret and of a key. */
export const markerKeyPattern: RegExp = /^[\w-]{43}$/

/** Returns a new secret for a marker. */
export const generateMarkerSecret = (): string => randomBytes(32).toString('base64url')

const statementOf = (node: NodeId, { id, epoch }: VolumeMarker): Buffer =>
  Buffer.from(JSON.stringify(['meshd volume marker', node, id, epoch]))

/** Signs that `node` has the marker. `secret` must match `markerKeyPattern`. */
export function proveMarker(node: NodeId, marker: VolumeMarker, secret: string): MarkerProof {
  const key = Buffer.concat([pkcs8Prefix, Buffer.from(secret, 'base64url')])
  const privateKey = createPrivateKey({ key, format: 'der', type: 'pkcs8' })
  return {
    key: privateKey.export({ format: 'jwk' }).x ?? '',
    signature: sign(null, statementOf(node, marker), privateKey).toString('base64url'),
  }
}

/**
 * Caches the result of verifying each record's proof. Each pass of the leader asks again, and a
 * verification takes about 0.2 ms.
 */
const verdicts = new WeakMap<VolumeRecord, { readonly node: NodeId; readonly isValid: boolean }>()

/** Whether the proof in a record was made for `node`, with the secret of its key. It never throws. */
export function isProofValid(node: NodeId, record: VolumeRecord): boolean {
  const known = verdicts.get(record)
  if (known?.node === node) return known.isValid
  const isValid = verifyProof(node, record)
  verdicts.set(record, { node, isValid })
  return isValid
}

function verifyProof(node: NodeId, { marker, proof }: VolumeRecord): boolean {
  if (marker === undefined || proof === undefined) return false
  try {
    const key = createPublicKey({
      key: { kty: 'OKP', crv: 'Ed25519', x: proof.key },
      format: 'jwk',
    })
    return verify(null, statementOf(node, marker), key, Buffer.from(proof.signature, 'base64url'))
  } catch {
    return false
  }
}
