import { sign, verify, type KeyObject } from 'node:crypto'
import type { NodeId } from '../../base/ids.ts'
import type { MemberAddress } from '../../catalog/policy.ts'
import type { NodeIdentity } from '../../identity/node-identity.ts'
import { privatePeerKey, publicPeerKey } from '../../identity/keys.ts'

/**
 * Whose word counts on whose records. They have a single writer: what is broadcast carries its
 * signature, and over a connection a node speaks for itself. Only managers, who could change the
 * cluster anyway, pass on what others said.
 */
export interface RecordSigner {
  /** As this node. */
  sign(said: Uint8Array): Uint8Array
  isSignedBy(writer: NodeId, said: Uint8Array, signature: Uint8Array): boolean
  isManager(node: NodeId): boolean
}

type Known = Pick<MemberAddress, 'node' | 'peerId' | 'role'>

export function recordTrust(
  { libp2pPrivateKey }: Pick<NodeIdentity, 'libp2pPrivateKey'>,
  roster: { readonly members: readonly Known[] },
): RecordSigner {
  const ownKey = privatePeerKey(libp2pPrivateKey)
  /** Reading a key takes as long as checking a signature. */
  const keys = new WeakMap<Known, KeyObject>()
  const find = (id: NodeId): Known | undefined => roster.members.find(({ node }) => node === id)
  const keyOf = (member: Known): KeyObject | null => {
    const key = keys.get(member) ?? publicPeerKey(member.peerId)
    if (key !== null) keys.set(member, key)
    return key
  }
  return {
    sign: (said) => sign(null, said, ownKey),
    isSignedBy: (writer, said, signature) => {
      const member = find(writer)
      const key = member === undefined ? null : keyOf(member)
      return key !== null && verify(null, said, key, signature)
    },
    isManager: (node) => find(node)?.role === 'manager',
  }
}
