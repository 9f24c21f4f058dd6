import type { NodeId } from '#mesh/base/ids.ts'
import { signatureBytes } from '#mesh/identity/keys.ts'
import type { RecordSigner } from '#mesh/node/gossip/record-signer.ts'

const signatureOf = (node: NodeId): Uint8Array => Buffer.from(node.padEnd(signatureBytes))

/**
 * A `RecordSigner` whose signature is just the node id. It is cheap enough for large simulations.
 */
export const fakeRecordSigner = (self: NodeId, managers: readonly NodeId[]): RecordSigner => ({
  sign: () => signatureOf(self),
  isSignedBy: (writer, _, signature) =>
    signatureOf(writer).every((byte, at) => byte === signature[at]),
  isManager: (node) => managers.includes(node),
})
