// The `address` kind: a floating address, and the nodes that its constraints select. The id is the address.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader, NewObject } from '#mesh/catalog/types.ts'
import { newObject, typedBody } from '../catalog-object.ts'
import type { NodeView } from '../node.ts'
import { findUnsatisfied } from './constraint.ts'
import { isLeftOutOfEdge } from './edge-nodes.ts'

/** A floating address. Its holder is not part of it, because that must change without a quorum. */
export interface FloatingAddress {
  /** The IP address, in canonical form. */
  readonly Address: string
  /**
   * The placement constraints that select the nodes which may hold the address. If it is empty, the
   * edge's constraints apply.
   */
  readonly Constraints: readonly string[]
  /** The request of `address move`. The leader deletes it when it is fulfilled or has expired. */
  readonly Move?: { readonly To: NodeId; readonly AtMs: number }
  /** The last holders that a leader has seen, for events and notifications. No election reads it. */
  readonly History?: readonly HolderChange[]
}

/** The start of one node's time as the holder. */
export interface HolderChange {
  /** The position of this holder in the address's history. The first holder has 0. */
  readonly Index: number
  readonly NodeID: NodeId
  readonly NodeName: string
  /** Why the previous holder lost the address, such as `n1 was drained`. May be empty. */
  readonly Reason: string
  /** When the node claimed the address, and when a leader saw that. */
  readonly SinceMs: number
  readonly RecordedAtMs: number
}

/** The catalog kind of floating addresses. */
export const addressKind = 'address'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [addressKind]: FloatingAddress
  }
}

/** Builds the catalog object of a floating address. */
export const addressObject = (address: FloatingAddress): NewObject =>
  newObject(addressKind, address.Address, address)

/** Lists the floating addresses in order of creation. */
export const floatingAddressesOf = (catalog: CatalogReader): FloatingAddress[] =>
  catalog.list(addressKind).map((object) => typedBody(addressKind, object))

/** Lists the floating addresses that have constraints of their own. */
export const constrainedAddressesOf = (catalog: CatalogReader): FloatingAddress[] =>
  floatingAddressesOf(catalog).filter(({ Constraints }) => Constraints.length > 0)

/** Whether a node meets the constraints. A worker lacks the labels of others, and has the manager's result. */
export function isSelectedFor(
  catalog: CatalogReader,
  { Address, Constraints }: FloatingAddress,
  node: NodeView,
): boolean {
  if (Constraints.length === 0) return !isLeftOutOfEdge(catalog, node.id)
  const selected = node.body.SelectedAddresses
  return selected?.includes(Address) ?? findUnsatisfied(node, Constraints) === undefined
}
