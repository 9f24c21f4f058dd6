import { sign, verify, type KeyObject } from 'node:crypto'
import type { NodeId } from '../../base/ids.ts'
import type { MemberAddress } from '../../catalog/policy.ts'
import { privatePeerKey, publicPeerKey } from '../../identity/keys.ts'
import type { NodeIdentity } from '../../identity/node-identity.ts'

/**
 * Signs and verifies gossiped records, which enforces that a record has a single writer. A
 * broadcast carries the writer's signature, and in a direct sync a worker may send only its own
 * records. Only managers may relay the records of other nodes, because they control the cluster
 * anyway.
 */
export interface RecordSigner {
  /** Signs with this node's Ed25519 key. */
  sign(payload: Uint8Array): Uint8Array
  isSignedBy(writer: NodeId, payload: Uint8Array, signature: Uint8Array): boolean
  isManager(node: NodeId): boolean
}

type Writer = Pick<MemberAddress, 'node' | 'peerId' | 'role'>

/** Creates a signer that takes public keys and roles from the current member list. */
export function createRecordSigner(
  { libp2pPrivateKey }: Pick<NodeIdentity, 'libp2pPrivateKey'>,
  registry: { readonly members: readonly Writer[] },
): RecordSigner {
  const privateKey = privatePeerKey(libp2pPrivateKey)
  // Cached, because parsing a key costs as much as verifying a signature.
  const keys = new WeakMap<Writer, KeyObject>()
  const find = (id: NodeId): Writer | undefined => registry.members.find(({ node }) => node === id)
  const keyOf = (member: Writer): KeyObject | null => {
    const key = keys.get(member) ?? publicPeerKey(member.peerId)
    if (key !== null) keys.set(member, key)
    return key
  }
  return {
    sign: (payload) => sign(null, payload, privateKey),
    isSignedBy: (writer, payload, signature) => {
      const member = find(writer)
      const key = member === undefined ? null : keyOf(member)
      return key !== null && verify(null, payload, key, signature)
    },
    isManager: (node) => find(node)?.role === 'manager',
  }
}
