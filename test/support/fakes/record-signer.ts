import { hash32 } from '#mesh/base/hash.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { signatureBytes } from '#mesh/identity/keys.ts'
import type { RecordSigner } from '#mesh/node/gossip/record-signer.ts'

function signatureOf(node: NodeId, payload: Uint8Array): Buffer {
  const signature = Buffer.alloc(signatureBytes)
  const bytes = Buffer.from(payload.buffer, payload.byteOffset, payload.length)
  signature.writeUInt32BE(hash32(node + bytes.toString('latin1')))
  return signature
}

/** A `RecordSigner` whose signature is just a hash. It is cheap enough for large simulations. */
export const fakeRecordSigner = (self: NodeId, managers: readonly NodeId[] = []): RecordSigner => ({
  sign: (payload) => signatureOf(self, payload),
  isSignedBy: (writer, payload, signature) => signatureOf(writer, payload).equals(signature),
  isManager: (node) => managers.includes(node),
})
