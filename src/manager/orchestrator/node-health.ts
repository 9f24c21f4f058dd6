// Finds nodes that are alive but cannot run tasks or receive traffic, from what the nodes report.
import { parseHostPort } from '#mesh/base/host-port.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { nodeById } from '#model/node.ts'
import {
  isPresent,
  nodeStoppingMessage,
  presenceOf,
  type ClusterView,
  type NodeRecord,
  type Observed,
} from '#model/observed.ts'

/** How long a live node's engine or data path may be unusable before the node is Down. */
export const unhealthyTimeoutMs = 30_000

/** Names listed in one message; further nodes are counted. */
const maxNames = 3

/** The reason for each faulty node, worded for `Status.Message`. */
export type NodeFaults = ReadonlyMap<NodeId, string>

/** The reason to show for a node whose engine is not ready. */
export const engineFaultOf = ({ message }: NodeRecord): string =>
  message || 'the container engine is unavailable'
/** Finds the live nodes whose engine, ingress or data path is unusable at this moment. */
export function findNodeFaults(view: ClusterView): NodeFaults {
  const { observed } = view
  const unreachable = findUnreachable(view)
  const faults = new Map<NodeId, string>()
  for (const [node, record] of observed.nodes) {
    if (!isPresent(presenceOf(observed, node)) || record.message === nodeStoppingMessage) continue
    if (!record.engineReady) faults.set(node, engineFaultOf(record))
    else if (!record.ingressReady)
      faults.set(node, 'its ingress process is not running; see its log')
    else if (unreachable.has(node)) faults.set(node, describeUnreachable(observed, node, []))
  }
  return faults
}

/**
 * Names the nodes that cannot reach this node's data path, except those that are unreachable
 * themselves.
 */
export function dataPathWarning(view: ClusterView, node: NodeId): string | null {
  const { observed } = view
  const reporters = [...reportsOf(observed)].filter(([, peers]) => peers.has(node))
  if (reporters.length === 0) return null
  const atFault = findUnreachable(view)
  const names = reporters
    .filter(([id]) => !atFault.has(id))
    .map(([id]) => observed.members.get(id)?.meta.name ?? id)
  return names.length === 0 ? null : describeUnreachable(observed, node, names.sort())
}

/** For each node whose report is current, the peers that its ingress cannot reach. */
function reportsOf(observed: Observed): Map<NodeId, ReadonlySet<string>> {
  const reports = new Map<NodeId, ReadonlySet<string>>()
  for (const [node, { ingressReady, unreachablePeers }] of observed.nodes) {
    const isCurrent =
      isPresent(presenceOf(observed, node)) && observed.contacts.get(node)?.isFollowing !== false
    if (isCurrent && ingressReady && unreachablePeers !== undefined) {
      reports.set(node, new Set(unreachablePeers))
    }
  }
  return reports
}

/**
 * Nodes whose data path fails for all other nodes, or for a majority of the cluster. The leader's
 * report counts like any other. A node that is cut off in both directions has no vote, so a broken
 * node cannot get healthy ones evicted, and neither side of an even split is blamed. The report
 * of one worker alone is never enough, not even in a cluster of two.
 */
function findUnreachable({ catalog, observed }: ClusterView): Set<NodeId> {
  const reports = [...reportsOf(observed)]
  const voters = reports.filter(([node, peersOfNode]) =>
    reports.some(
      ([other, peersOfOther]) =>
        other !== node && !(peersOfNode.has(other) && peersOfOther.has(node)),
    ),
  )
  const reported = new Set(voters.flatMap(([, peers]) => [...peers]))
  const unreachable = [...observed.nodes.keys()].filter((node) => {
    if (!reported.has(node)) return false
    const others = voters.filter(([voter]) => voter !== node)
    const reporters = others.filter(([, peers]) => peers.has(node))
    const votes = reporters.length
    const isCredible =
      votes > 1 || reporters.some(([id]) => nodeById(catalog, id)?.role === 'manager')
    return isCredible && (votes === others.length || 2 * votes > others.length + 1)
  })
  return new Set(unreachable)
}

/**
 * With an empty `from`, the text is stable while the reporters change, so it can be stored in Raft.
 */
function describeUnreachable(observed: Observed, node: NodeId, from: readonly string[]): string {
  const address = observed.members.get(node)?.meta.dataPathAddress ?? ''
  const more = from.length > maxNames ? ` and ${from.length - maxNames} more` : ''
  const others = from.length === 0 ? 'the other nodes' : from.slice(0, maxNames).join(', ') + more
  const hint = bindError(observed.nodes.get(node), address) ?? 'check firewall and --advertise-addr'
  return `${others} cannot reach its data path ${address}/tcp: ${hint}`
}

const bindError = (record: NodeRecord | undefined, address: string): string | undefined =>
  record?.portConflicts[String(parseHostPort(address)?.port)]
