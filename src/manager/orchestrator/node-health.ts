// Finds nodes that are alive but cannot run tasks or receive traffic, from what the nodes report.
import { parseHostPort } from '#mesh/base/host-port.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { explainCutOff, findUnreachableManagers, isOutboundOnly } from '#model/diagnosis/paths.ts'
import { nodeById } from '#model/node.ts'
import {
  isPresent,
  presenceOf,
  type ClusterView,
  type NodeRecord,
  type Observed,
} from '#model/observed.ts'
import { showNodeError } from '#model/node-errors.ts'

/** How long a live node's engine or data path may be unusable before the node is Down. */
export const unhealthyTimeoutMs = 30_000

/** Names listed in one message; further nodes are counted. */
const maxNames = 3

/** The reason for each faulty node, worded for `Status.Message`. */
export type NodeFaults = ReadonlyMap<NodeId, string>

/** The reason to show for a node whose engine is not ready. The node's own words are quoted. */
export function engineFaultOf({ phase, message, engineRemedy }: NodeRecord): string {
  if (phase === 'stopping') return 'this node is being stopped'
  if (phase === 'starting') return 'the container engine has not responded yet'
  if (message === '') return 'the container engine is unavailable'
  return `the container engine does not respond: ${showNodeError(message, engineRemedy)}`
}

/** Finds the live nodes whose engine, ingress or data path is unusable at this moment. */
export function findNodeFaults(view: ClusterView): NodeFaults {
  const { observed } = view
  const unreachable = findUnreachable(view)
  const faults = new Map<NodeId, string>()
  for (const [node, record] of observed.nodes) {
    if (!isPresent(presenceOf(observed, node)) || record.phase === 'stopping') continue
    if (!record.engineReady) faults.set(node, engineFaultOf(record))
    else if (!record.ingressReady) {
      faults.set(node, 'its ingress process is not running; see its log')
    } else if (unreachable.has(node)) faults.set(node, describeUnreachable(view, node, []))
  }
  return faults
}

/**
 * Names the nodes that cannot reach this node's data path, except those that are unreachable
 * themselves.
 */
export function dataPathWarning(view: ClusterView, node: NodeId): string | null {
  const { observed } = view
  if (explainCutOff(view, node) !== null) return describeUnreachable(view, node, [])
  const reporters = [...reportsOf(observed)].filter(
    ([id, peers]) => peers.has(node) && isEvidence(view, id, node),
  )
  if (reporters.length === 0) return null
  const atFault = findUnreachable(view)
  const names = reporters
    .filter(([id]) => !atFault.has(id))
    .map(([id]) => observed.members.get(id)?.meta.name ?? id)
  return names.length === 0 ? null : describeUnreachable(view, node, names.sort())
}

/**
 * Whether it counts against `node` that `reporter` cannot reach it. A node that reaches no manager
 * has no relay, so its failure says nothing about an outbound-only peer.
 */
const isEvidence = (view: ClusterView, reporter: NodeId, node: NodeId): boolean =>
  !isOutboundOnly(view, node) || findUnreachableManagers(view, reporter).length === 0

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
function findUnreachable(view: ClusterView): Set<NodeId> {
  const { catalog, observed } = view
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
    const reporters = others.filter(([id, peers]) => peers.has(node) && isEvidence(view, id, node))
    const votes = reporters.length
    const isCredible =
      votes > 1 || reporters.some(([id]) => nodeById(catalog, id)?.role === 'manager')
    return isCredible && (votes === others.length || 2 * votes > others.length + 1)
  })
  return new Set(unreachable)
}

/**
 * Returns the message for a node whose data path the nodes in `from` cannot reach. With an empty
 * `from`, the text is stable while the reporters change, so it can be stored in Raft.
 */
function describeUnreachable(view: ClusterView, node: NodeId, from: readonly string[]): string {
  const { observed } = view
  const cutOff = explainCutOff(view, node)
  if (cutOff !== null) return `it ${cutOff.problem}: ${cutOff.remedy}`
  const address = observed.members.get(node)?.meta.dataPathAddress ?? ''
  const more = from.length > maxNames ? ` and ${from.length - maxNames} more` : ''
  const others = from.length === 0 ? 'the other nodes' : from.slice(0, maxNames).join(', ') + more
  const conflict = bindError(observed.nodes.get(node), address)
  if (conflict === undefined && isOutboundOnly(view, node)) {
    return `${others} cannot reach it by a detour: run meshctl doctor`
  }
  const hint = conflict ?? 'check firewall and --advertise-addr'
  return `${others} cannot reach its data path ${address}/tcp: ${hint}`
}

function bindError(record: NodeRecord | undefined, address: string): string | undefined {
  const port = String(parseHostPort(address)?.port)
  const reason = record?.portConflicts[port]
  return reason && showNodeError(reason, record?.portRemedies?.[port])
}
