// Push-pull anti-entropy for the member table, as in memberlist. Two nodes compare fingerprints,
// then digests, and exchange only the updates that differ. `PushPullDriver` runs the exchange.
import { hash32 } from '../base/hash.ts'
import type { NodeId } from '../base/ids.ts'
import { toUpdates, type MemberEntry, type MemberTable } from './member-table.ts'
import type { MemberUpdate } from './message.ts'
import type { MemberState } from './types.ts'

/** One entry of a digest: a member's state without its metadata. */
export interface MemberVersion {
  readonly node: NodeId
  readonly incarnation: number
  readonly state: MemberState
}

/** The result of comparing the local table with a peer's digest. */
export interface DigestDiff {
  /** Updates that the peer lacks. */
  readonly updates: readonly MemberUpdate[]
  /** Members for which the peer has newer state. */
  readonly wanted: readonly NodeId[]
}

/** The precedence of member states. Within one incarnation, the state with the higher rank wins. */
const stateRank: { readonly [State in MemberState]: number } = {
  alive: 0,
  suspect: 1,
  dead: 2,
  left: 3,
}

/**
 * Returns the members whose state is gossiped. That excludes seeds (incarnation 0), which come from
 * the catalog and not from the member itself.
 */
const gossipedEntries = (table: MemberTable): MemberEntry[] =>
  table.all().filter(({ incarnation }) => incarnation > 0)

/** Returns the version of every gossiped member. */
export const buildDigest = (table: MemberTable): MemberVersion[] =>
  gossipedEntries(table).map(({ id: node, incarnation, state }) => ({ node, incarnation, state }))

/** Returns a 52-bit hash of the digest that does not depend on the order of its entries. */
export function fingerprintTable(table: MemberTable): number {
  let sum = 0
  for (const { id, incarnation, state } of gossipedEntries(table)) {
    sum = (sum + hash52(`${id} ${incarnation} ${state}`)) % 2 ** 52
  }
  return sum
}

/** Compares a peer's digest with the local table, in both directions. */
export function diffDigest(
  digest: readonly MemberVersion[],
  table: MemberTable,
  self: NodeId,
): DigestDiff {
  const theirs = new Map(digest.map((version) => [version.node, version]))
  const updates = gossipedEntries(table)
    .filter((entry) => isNewer(entry, theirs.get(entry.id)))
    .flatMap((entry) => toUpdates(entry, self))
  const wanted = digest
    .filter((version) => isNewer(version, table.get(version.node)))
    .map(({ node }) => node)
  return { updates, wanted }
}

type Version = Pick<MemberVersion, 'incarnation' | 'state'>

/**
 * Whether `version` supersedes `other`, and so must be sent to the node that has `other`. A dead or
 * left member is not sent to a node that does not know it.
 */
function isNewer(version: Version, other: Version | undefined): boolean {
  if (other === undefined) return version.state === 'alive' || version.state === 'suspect'
  if (version.incarnation !== other.incarnation) return version.incarnation > other.incarnation
  return stateRank[version.state] > stateRank[other.state]
}

const secondBasis = 0x050c5d1f

/**
 * Hashes text to a 52-bit integer. With 52 bits, a collision that hides a difference is negligible.
 */
const hash52 = (text: string): number =>
  (hash32(text, secondBasis) % 2 ** 20) * 2 ** 32 + hash32(text)
