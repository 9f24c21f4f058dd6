// What members sign. All of them share the gossip key, so a packet proves nothing about its sender.
import type { NodeId } from '../base/ids.ts'
import type { MemberStatement } from './message.ts'

/** Signs and verifies text with the keys of nodes. Signatures are base64url. */
export interface MemberSigner {
  sign(text: string): string
  /**
   * Whether `signature` is the signature of `text` by `node`. False if the key of `node` is not
   * known.
   */
  isSignedBy(node: NodeId, text: string, signature: string): boolean
}

/** Returns the text that the signature of a statement covers. */
export function statementText(statement: Omit<MemberStatement, 'signature'>): string {
  const { kind, node, incarnation, meta } = statement
  const addresses = [meta.gossipAddress, meta.controlAddress, meta.dataPathAddress]
  return `swim ${JSON.stringify([kind, node, incarnation, meta.name, ...addresses])}`
}

/** Returns the text with which a member proves through a relay that it got a probe. */
export const relayedAckText = (requester: NodeId, seq: number): string =>
  `swim ack ${requester} ${seq}`

/** Returns the text with which the process at `address` proves that it has this node's key. */
export const duplicateAckText = (address: string, seq: number): string =>
  `swim duplicate ${address} ${seq}`
