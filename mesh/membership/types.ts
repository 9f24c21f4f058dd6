// The view of cluster membership that code outside this folder sees.
import type { NodeId } from '../base/ids.ts'

/**
 * A member's state in SWIM. `left` is announced by the node itself. `dead` is detected by other
 * members.
 */
export type MemberState = 'alive' | 'suspect' | 'dead' | 'left'

/**
 * Metadata that a node gossips about itself. Only that node changes it, and several fit in a
 * packet.
 */
export interface MemberMeta {
  readonly name: string
  /** `host:port` of its SWIM socket (UDP) and its libp2p listener (TCP). */
  readonly gossipAddress: string
  /** `host:port` for the API and for joins. */
  readonly controlAddress: string
  /** `host:port` for tunnels between ingress processes. */
  readonly dataPathAddress: string
}

/** A snapshot of one member, as this node sees it. */
export interface Member {
  readonly id: NodeId
  readonly state: MemberState
  /** Orders the updates about this member. It is 0 until the member has announced itself. */
  readonly incarnation: number
  readonly meta: MemberMeta
  /** Local monotonic time of the last state change. */
  readonly sinceMs: number
  /** The member acks probes over TCP, but has not acked recent ones over UDP. */
  readonly isUdpBlocked?: boolean
}

/** Copies only the metadata fields from a larger object, so that nothing else is gossiped. */
export const toMemberMeta = (source: MemberMeta): MemberMeta => ({
  name: source.name,
  gossipAddress: source.gossipAddress,
  controlAddress: source.controlAddress,
  dataPathAddress: source.dataPathAddress,
})
