// Decides from gossiped state which node holds a floating address. Every node computes it for itself. The
// election reads no clock, and nothing that needs a quorum to change, except a requested move. A holder is
// preferred to every candidate that does not serve more, so an address never moves back by itself. Gossip only
// proposes: a node leaves out the claims that it cannot confirm on the segment.
import { hash32 } from '#mesh/base/hash.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { isLeftOutOfEdge } from '../cluster/edge-nodes.ts'
import { isSelectedFor, type FloatingAddress } from '../cluster/floating-address.ts'
import { nodesOf, type NodeView } from '../node.ts'
import { maxClosedPorts, presenceOf } from '../observed.ts'
import type { ClaimObstacle, AddressRecord, ClusterView, Observed } from '../observed.ts'

/**
 * How alive a node is, from the best state to the worst. With `no-daemon`, meshd is down but the
 * node's data path still responds.
 */
const livenesses = ['alive', 'suspect', 'no-daemon', 'gone'] as const
type Liveness = (typeof livenesses)[number]

/** Why a node is no candidate. */
export type Exclusion = 'constraint' | 'drained' | 'gone' | 'silent' | 'no-record' | ClaimObstacle

/** One node in the election of one address. */
export interface Contender {
  readonly id: NodeId
  readonly name: string
  readonly record: AddressRecord | undefined
  readonly liveness: Liveness
  readonly exclusion: Exclusion | null
  readonly closedPorts: readonly string[]
  /**
   * Whether the node's ingress responds neither to its daemon nor on the data path. Silence towards
   * the daemon alone may be a stalled disk.
   */
  readonly isHung: boolean
  readonly isLeftOutOfEdge: boolean
}

/** The state of one address, as one node sees it. */
export interface Election {
  /** All nodes: the target of a move, then those that serve the most, and then by the hash of address and node. */
  readonly nodes: readonly Contender[]
  /** The nodes that are alive and not excluded, in the order of `nodes`. */
  readonly candidates: readonly Contender[]
  /**
   * The nodes that claim the address and are not excluded, the strongest first. The first node
   * keeps the address.
   */
  readonly holders: readonly Contender[]
  /** The candidate that an operator wants as the holder, or null. */
  readonly moveTarget: NodeId | null
}

/** Whether the node reports that its kernel has the address. */
export const hasAddress = ({ record }: Contender): boolean => (record?.state ?? 'none') !== 'none'

const hasClaim = ({ record }: Contender): boolean =>
  record?.state === 'holding' || record?.state === 'resuming'

const weaknessOf = ({ liveness, record }: Contender): number =>
  4 * livenesses.indexOf(liveness) +
  2 * Number(record?.isCutOff === true) +
  Number(record?.state === 'resuming')

/**
 * Ranks the nodes for an address. The claim of a node that is excluded does not count, and neither do those
 * of the nodes in `silent`, which get no response on this node's segment.
 */
export function elect(
  view: ClusterView,
  address: FloatingAddress,
  silent?: ReadonlySet<NodeId>,
): Election {
  const rankOf = ({ id, isHung, closedPorts }: Contender): number => {
    if (id === address.Move?.To) return -1
    const impairment = isHung ? maxClosedPorts + 1 : closedPorts.length
    return impairment * 2 ** 32 + hash32(`${address.Address} ${id}`)
  }
  const nodes = nodesOf(view.catalog)
    .map((node) => contenderOf(view, address, node))
    .map((node): Contender => (silent?.has(node.id) ? { ...node, exclusion: 'silent' } : node))
    .map((node) => ({ node, rank: rankOf(node) }))
    .sort((a, b) => a.rank - b.rank || (a.node.id < b.node.id ? -1 : 1))
    .map(({ node }) => node)

  const included = nodes.filter(({ exclusion }) => exclusion === null)
  const candidates = included.filter(({ liveness }) => liveness === 'alive')
  const holders = included.filter(hasClaim).sort((a, b) => weaknessOf(a) - weaknessOf(b))
  const moveTarget = candidates.find(({ id }) => id === address.Move?.To)?.id ?? null
  return { nodes, candidates, holders, moveTarget }
}

function contenderOf(view: ClusterView, address: FloatingAddress, node: NodeView): Contender {
  const { id, name } = node
  const record = view.observed.addresses?.get(id)?.get(address.Address)
  const liveness = livenessOf(view.observed, id)
  const exclusionOf = (): Exclusion | null => {
    if (!isSelectedFor(view.catalog, address, node)) return 'constraint'
    if (node.availability === 'drain') return 'drained'
    if (record?.problem === 'stopping') return 'stopping'
    if (liveness === 'gone') return 'gone'
    return record === undefined ? 'no-record' : (record.problem ?? null)
  }
  return {
    id,
    name,
    record,
    liveness,
    exclusion: exclusionOf(),
    closedPorts: record?.closedPorts ?? [],
    isHung: record?.isIngressSilent === true && view.observed.dataPath.get(id) !== true,
    isLeftOutOfEdge: isLeftOutOfEdge(view.catalog, id),
  }
}

/**
 * Whether `node` serves every port that `other` serves, and another one. It then takes the address over.
 * The weaker node stays a candidate, so a fault that all nodes share leaves the address where it is.
 */
export function servesMore(node: Contender, other: Contender): boolean {
  if (node.isHung || other.isHung) return !node.isHung
  if (node.isLeftOutOfEdge && !other.isLeftOutOfEdge) return false
  return (
    node.closedPorts.length < other.closedPorts.length &&
    node.closedPorts.every((port) => other.closedPorts.includes(port))
  )
}

/**
 * Judges a node's liveness from its membership state and from whether its data path responds. After
 * a restart, membership never learns of a node that was already dead.
 */
function livenessOf(observed: Observed, node: NodeId): Liveness {
  const presence = presenceOf(observed, node)
  if (presence === 'alive' || presence === 'suspect') return presence
  const isReachable = observed.dataPath.get(node)
  if (presence === 'unseen') return isReachable === false ? 'gone' : 'suspect'
  return isReachable === true ? 'no-daemon' : 'gone'
}

/**
 * What a node does next.
 *
 * - `keep`: it is the holder.
 * - `concede`: of two holders it is the weaker. It gives way once the other responds on the segment.
 * - `release`: it has the address, and hands it over.
 * - `contend`: it probes the segment, and claims the address if `mayReplace` all that respond.
 * - `verify`: it is a candidate, and checks that the holder responds.
 */
export type AddressIntent = 'keep' | 'concede' | 'release' | 'contend' | 'verify' | 'idle'

/** Returns what the node `self` does next. */
export function intentOf(election: Election, self: NodeId): AddressIntent {
  const { nodes, candidates, holders, moveTarget } = election
  const [holder] = holders
  if (holder?.id === self) return 'keep'
  if (holders.some(({ id }) => id === self)) return 'concede'
  const candidate = candidates.find(({ id }) => id === self)
  const isVacant = holder?.liveness !== 'alive'
  const mayTakeOver =
    candidate !== undefined && (isVacant || moveTarget === self || servesMore(candidate, holder))
  if (mayTakeOver) return 'contend'
  if (nodes.some((node) => node.id === self && hasAddress(node))) return 'release'
  return candidate === undefined ? 'idle' : 'verify'
}

/**
 * Whether `self` reaches no other node, and lacks a task of a service that ran on one of them. Such a node
 * cannot serve, so it leaves the address to any node that is alive on the segment.
 */
export function isStranded({ observed }: ClusterView, { nodes }: Election, self: NodeId): boolean {
  if (nodes.some(({ id, liveness }) => id !== self && liveness !== 'gone')) return false
  const servicesOn = (node: NodeId): string[] =>
    [...(observed.tasks.get(node)?.values() ?? [])].flatMap(({ state, service }) =>
      state === 'running' ? service : [],
    )
  const own = new Set(servicesOn(self))
  return nodes.some(({ id }) => servicesOn(id).some((service) => !own.has(service)))
}

/**
 * Longest time that a holder keeps an address while its daemon is down. It is replaced before its
 * kernel lets the address expire.
 */
const maxDaemonOutageMs = 20_000

/**
 * Whether `self` may claim the address although `other` still responds for it.
 *
 * @param outageMs - How long the daemon of `other` has been absent.
 */
export function mayReplace(
  { holders, candidates, moveTarget }: Election,
  self: NodeId,
  other: Contender,
  outageMs: number,
): boolean {
  if (!holders.includes(other) || moveTarget === self) return true
  if (candidates.some((node) => node.id === self && servesMore(node, other))) return true
  return other.liveness === 'no-daemon' && outageMs >= maxDaemonOutageMs
}

/**
 * Returns the holders that are known to run. A holder that is suspect or cut off counts only if
 * there is no better holder.
 */
export function activeHolders({ holders }: Election): Contender[] {
  const [best] = holders
  const peers = holders.filter(({ record }) => record?.isCutOff === best?.record?.isCutOff)
  return peers.filter(({ liveness }) => liveness === best?.liveness && liveness !== 'no-daemon')
}
