// Node updates, and the checks that keep a role change from breaking the Raft quorum.
import { sleep } from '#mesh/base/clock.ts'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { nextRaftId } from '#mesh/node/consensus/raft-incarnation.ts'
import { probeTcpConnect } from '#mesh/transport/control/reachability.ts'
import { toJson } from '#model/catalog-object.ts'
import { clusterOf, updateCluster } from '#model/cluster/cluster.ts'
import { explainManagerTooOld, meshVersionOf } from '#model/cluster/node-versions.ts'
import { withNewSpec } from '#model/cluster/spec-version.ts'
import type { Node, NodeSpec } from '#model/docker.ts'
import { nodeClaims } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { updateFromVersion, type ApiContext } from '../server/api-context.ts'
import { conflict } from '../server/api-error.ts'
import { findObject, listObjects, type Stored } from '../server/lookup.ts'
import { isDaemonUp, isVoting } from '../server/render.ts'
import { failedPrecondition } from '../server/swarm-errors.ts'

/** Longest wait of a request for an earlier promotion or demotion to take effect. */
const roleChangeTimeoutMs = 15_000
const pollIntervalMs = 100

/** Waits, for a bounded time, while a promotion or a demotion is under way. */
export async function waitForRoleChange(
  { deps: { clock } }: ApiContext,
  isUnderWay: () => boolean,
): Promise<void> {
  const deadlineMs = clock.monotonicMs() + roleChangeTimeoutMs
  while (isUnderWay() && clock.monotonicMs() < deadlineMs) await sleep(clock, pollIntervalMs)
}

/** Returns the name that the operator gave a node, or else its hostname. */
export const nodeNameOf = ({ body }: Stored<Node>): string =>
  body.Spec.Name || body.Description.Hostname

/**
 * Writes a new spec for the given version of a node. The node adopts a new role asynchronously.
 *
 * @throws ApiError 400 or 409 if the role change is unsafe, or `api/out-of-sequence` for a stale
 *   version.
 */
export async function updateNodeSpec(
  context: ApiContext,
  { id, version }: Pick<Stored<Node>, 'id' | 'version'>,
  spec: NodeSpec,
): Promise<void> {
  const find = ({ catalog }: ClusterView) => findObject(catalog, 'node', id, nodeNameOf)
  const current = context.deps.view()
  if (spec.Role === 'manager') await checkDialable(find(current), current, context.deps.node.self)
  else if (find(current).body.Spec.Role === 'manager') await waitForVoters(context, id)
  await updateFromVersion(context, { version, find }, (node, view) => {
    const isDemotion = node.body.Spec.Role === 'manager' && spec.Role === 'worker'
    const body = withNewSpec(withSpec(node, spec, view))
    const object = { kind: 'node', id, claims: nodeClaims(body), body: toJson(body) }
    const update: Change = { kind: 'update', object, ifVersion: node.version }
    return context.write(isDemotion ? [update, ...serializeDemotion(view)] : [update])
  })
}

/**
 * Checks that a worker can be dialled before it is promoted. A manager must accept connections:
 * joins, renewals and relayed connections all arrive at it. The ports of an outbound-only node may
 * have been opened since its join, so they are probed again.
 *
 * @throws ApiError 409 if a worker is reached only by call-backs, or has a closed port.
 */
async function checkDialable(node: Stored<Node>, view: ClusterView, self: NodeId): Promise<void> {
  const { Spec, Mesh } = node.body
  if (Spec.Role === 'manager') return
  const relay = view.observed.nodes.get(self)?.detours?.[node.id]
  if (Mesh.OutboundOnly === undefined && relay !== self) return
  const addresses = [Mesh.ControlAddress, Mesh.GossipAddress, Mesh.DataPathAddress]
  // A private address may belong to another machine. Only a direct tunnel shows that it is this node's.
  const isDirect = relay === undefined && view.observed.dataPath.get(nodeId(node.id)) === true
  const reasons = isDirect ? await Promise.all(addresses.map((at) => probeTcpConnect(at))) : []
  const closed = addresses.filter((_address, at) => reasons[at] !== null)
  if (closed.length === 0) return
  throw conflict(
    `node ${nodeNameOf(node)} can't be promoted`,
    'it is outbound only, and a manager must accept connections from every node',
    `promote another node, or open ${closed.join(', ')} (TCP) and try again in a minute`,
  )
}

/**
 * Returns a no-op write to the cluster object, which makes concurrent demotions conflict. Otherwise
 * each could pass the quorum check against the same managers, and no manager might remain.
 */
function serializeDemotion({ catalog }: ClusterView): Change[] {
  const cluster = clusterOf(catalog)
  return cluster === null ? [] : [updateCluster(cluster, cluster.body)]
}

/**
 * Refuses the removal of a node that is a manager or still a Raft member. A removed node is locked
 * out, but Raft would keep counting it towards the quorum.
 *
 * @throws ApiError 400 if the node is a manager or still a Raft member.
 */
export function rejectManagerRemoval(node: Stored<Node>, { deps }: ApiContext): void {
  const name = nodeNameOf(node)
  const isDemoted = node.body.Spec.Role === 'worker'
  if (isDemoted && !deps.node.isRaftMember(nodeId(node.id))) return
  throw conflict(
    `node ${name} is a manager and can't be removed`,
    isDemoted ? 'it was demoted, but is still a Raft member' : 'it is a Raft member',
    isDemoted ? 'try again in a moment' : `demote it first: meshctl node demote ${name}`,
  ).asInSwarm(
    failedPrecondition(
      `node ${node.id} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal`,
    ),
  )
}

/**
 * Returns the node with its new spec. Each promotion gets a new Raft id, as ids are never reused.
 */
function withSpec(node: Stored<Node>, spec: NodeSpec, view: ClusterView): Node {
  const { body } = node
  if (spec.Role === body.Spec.Role) return { ...body, Spec: spec }
  if (spec.Role === 'worker') {
    checkDemotion(node, view)
    return { ...body, Spec: spec }
  }
  const tooOld = explainManagerTooOld(view.catalog, meshVersionOf(body))
  if (tooOld !== null) {
    throw conflict(`node ${nodeNameOf(node)} can't be promoted`, tooOld, 'upgrade it first')
  }
  const raftId = nextRaftId(nodeId(node.id), body.Mesh.RaftId)
  // `checkDialable` has found the ports of an outbound-only node open.
  const { OutboundOnly: _mark, ...mesh } = body.Mesh
  if (raftId !== null) return { ...body, Spec: spec, Mesh: { ...mesh, RaftId: raftId } }
  throw conflict(
    `node ${nodeNameOf(node)} has been promoted too often`,
    'it has used all of its Raft IDs',
    'make it leave the swarm, and join it again as a manager',
  )
}

/** Waits while the quorum without `leavingId` needs managers that are up and do not vote yet. */
export const waitForVoters = (context: ApiContext, leavingId: string): Promise<void> =>
  waitForRoleChange(context, () => {
    const view = context.deps.view()
    const remaining = remainingManagers(leavingId, view)
    const up = otherManagers(leavingId, view).filter((manager) => isDaemonUp(manager, view))
    return !hasQuorum(remaining) && up.length >= remaining.quorum
  })

/** Refuses a demotion unless the remaining managers have a quorum without the node. */
function checkDemotion(node: Stored<Node>, view: ClusterView): void {
  const remaining = remainingManagers(node.id, view)
  if (remaining.total === 0) {
    throw conflict(
      `node ${nodeNameOf(node)} is the last manager of the swarm and can't be demoted`,
      'the swarm needs at least one manager',
      'promote another node first',
    ).asInSwarm(failedPrecondition('attempting to demote the last manager of the swarm'))
  }
  if (hasQuorum(remaining)) return
  throw conflict(
    `demoting node ${nodeNameOf(node)} would cost the swarm its quorum`,
    describeQuorum(remaining),
    'bring the unreachable managers back, or promote another node first',
  ).asInSwarm(
    failedPrecondition("can't remove member from the raft: this would result in a loss of quorum"),
  )
}

/** The managers that remain after one is demoted or leaves. */
export interface RemainingManagers {
  readonly total: number
  /** How many of the remaining managers must agree on a change. */
  readonly quorum: number
  /** The sorted names of the remaining managers that vote. */
  readonly reachable: readonly string[]
  readonly unreachable: readonly string[]
}

/** Counts the managers other than `leavingId`, by reachability. */
export function remainingManagers(leavingId: string, view: ClusterView): RemainingManagers {
  const others = otherManagers(leavingId, view)
  return {
    total: others.length,
    quorum: Math.floor(others.length / 2) + 1,
    reachable: names(others.filter((manager) => isVoting(manager, view))),
    unreachable: names(others.filter((manager) => !isVoting(manager, view))),
  }
}

const otherManagers = (leavingId: string, { catalog }: ClusterView): Stored<Node>[] =>
  listObjects(catalog, 'node').filter(
    ({ id, body }) => body.Spec.Role === 'manager' && id !== leavingId,
  )

const names = (nodes: readonly Stored<Node>[]): string[] => nodes.map(nodeNameOf).sort()

/** Whether enough of the remaining managers are reachable to commit a change. */
export const hasQuorum = ({ reachable, quorum }: RemainingManagers): boolean =>
  reachable.length >= quorum

/** Explains the quorum for an error message, naming the reachable and unreachable managers. */
export function describeQuorum(remaining: RemainingManagers): string {
  const { total, quorum, reachable, unreachable } = remaining
  const summary = `a quorum needs ${quorum} of the ${total} remaining managers`
  const down = unreachable.length > 0 ? `; unreachable: ${unreachable.join(', ')}` : ''
  return `${summary} (reachable: ${reachable.join(', ') || 'none'}${down})`
}
