import type { NodeId } from '../../../mesh/base/ids.ts'
import { signatureBytes } from '../../../mesh/identity/keys.ts'
import type { RecordSigner } from '../../../mesh/node/gossip/record-signer.ts'

const signatureOf = (node: NodeId): Uint8Array => Buffer.from(node.padEnd(signatureBytes))

/** Signatures that say no more than who signed: for many nodes, and for liars who sign as themselves. */
export const simpleTrust = (self: NodeId, managers: readonly NodeId[]): RecordSigner => ({
  sign: () => signatureOf(self),
  isSignedBy: (writer, _, signature) =>
    signatureOf(writer).every((byte, at) => byte === signature[at]),
  isManager: (node) => managers.includes(node),
})
