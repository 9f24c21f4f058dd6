import { parseHostPort } from '#mesh/base/host-port.ts'
import type { Member } from '#mesh/membership/types.ts'
import { findNameHolder } from '#model/cluster/node-names.ts'
import { withSameSpec } from '#model/cluster/spec-version.ts'
import type { Node, NodeDescription } from '#model/docker.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { NodeView } from '#model/node.ts'
import { isPresent, presenceOf, type NodeRecord, type Presence } from '#model/observed.ts'
import type { ChangeSet } from './change-set.ts'
import { unseenTimeoutMs, type NodeCheck } from './lost-nodes.ts'
import { engineFaultOf, unhealthyTimeoutMs } from './node-health.ts'

/**
 * Copies the observed state of each node into its catalog object: status, description and
 * addresses.
 */
export function updateNodes(changeSet: ChangeSet, { nodes, state, faults }: NodeCheck): void {
  const { observed } = changeSet
  for (const node of nodes) {
    const presence = presenceOf(observed, node.id)
    const unseenMs = changeSet.nowMs - (state.absentSinceMs.get(node.id) ?? changeSet.nowMs)
    const unhealthyMs = changeSet.nowMs - (state.unhealthySinceMs.get(node.id) ?? changeSet.nowMs)
    // A node stays Down until it recovers, even though a new leader restarts the timers.
    const isOverdue = unhealthyMs >= unhealthyTimeoutMs || node.state === 'down'
    const record = observed.nodes.get(node.id)
    const isFollowing = observed.contacts.get(node.id)?.isFollowing !== false
    const mesh = addressesOf(node, observed.members.get(node.id), record)
    const { ManagerStatus: _former, ...rest } = node.body
    const body: Node = {
      ...rest,
      ...(record !== undefined &&
        isPresent(presence) && { Description: descriptionOf(changeSet, node, record) }),
      Status: statusOf(node, {
        presence,
        unseenMs,
        record,
        isFollowing,
        persistentFault: isOverdue ? faults.get(node.id) : undefined,
        address: statusAddressOf(changeSet, node, hostOf(mesh.ControlAddress)),
      }),
      ...(node.role === 'manager' && { ManagerStatus: { Addr: mesh.ControlAddress } }),
      Mesh: mesh,
    }
    if (!jsonEqual(body, node.body)) changeSet.replaceNode(node, withSameSpec(node, body))
  }
}

/**
 * Until its engine responds, a daemon knows little about its node, so the stored values are kept.
 * So is its name, if it reports that of another node.
 */
function descriptionOf(
  changeSet: ChangeSet,
  node: NodeView,
  { engineReady, description: stated }: NodeRecord,
): NodeDescription {
  const holder = findNameHolder(node, stated.Hostname, () => changeSet.nodes())
  const description = holder === undefined ? stated : { ...stated, Hostname: node.hostname }
  if (engineReady) return description
  const { Platform: _platform, Resources: _resources, Engine: _engine, ...reported } = description
  return { ...node.body.Description, ...reported }
}

const disconnectedMessage =
  'is alive, but the managers cannot connect to it: is 7946/tcp open, and is its clock right?'

interface NodeObservation {
  readonly presence: Presence
  readonly unseenMs: number
  readonly record: NodeRecord | undefined
  readonly isFollowing: boolean
  /** Why the node is Down although it is alive. */
  readonly persistentFault: string | undefined
  readonly address: string
}

function statusOf(node: NodeView, observation: NodeObservation): Node['Status'] {
  const { presence, unseenMs, record, isFollowing, persistentFault, address: Addr } = observation
  switch (presence) {
    case 'alive':
    case 'suspect':
      if (persistentFault !== undefined) return { State: 'down', Message: persistentFault, Addr }
      // The API names the disk, from the node's record.
      if (!isFollowing && record?.diskFault === undefined)
        return { State: 'ready', Message: disconnectedMessage, Addr }
      if (record?.engineReady !== false) return { State: 'ready', Addr }
      return { State: 'ready', Message: engineFaultOf(record), Addr }
    case 'dead':
      return { State: 'down', Message: 'does not respond', Addr }
    case 'left':
      return { State: 'down', Message: 'was stopped', Addr }
    case 'unseen':
      if (unseenMs < unseenTimeoutMs) return node.body.Status
      return { State: 'down', Message: 'was not seen', Addr }
  }
}

const hostOf = (address = ''): string => parseHostPort(address)?.host ?? ''

/** `node.ip` pins tasks as a name does, so it does not change to that of another live node. */
function statusAddressOf(changeSet: ChangeSet, node: NodeView, stated: string): string {
  const { observed } = changeSet
  const isHolder = ({ id, address }: NodeView): boolean =>
    address === stated &&
    isPresent(presenceOf(observed, id)) &&
    hostOf(observed.members.get(id)?.meta.controlAddress) === stated
  return stated !== node.address && changeSet.nodes().some(isHolder) ? node.address : stated
}

/** A node that restarts with a new address announces it through SWIM first. */
function addressesOf(
  node: NodeView,
  member: Member | undefined,
  record?: NodeRecord,
): Node['Mesh'] {
  if (member?.state !== 'alive') return node.mesh
  const { SecondaryHost: known, ...mesh } = node.mesh
  // A daemon that starts reports its secondary address only together with its ingress.
  const SecondaryHost = record?.ingressReady === true ? record.secondaryHost : known
  return {
    ...mesh,
    ...(SecondaryHost && { SecondaryHost }),
    GossipAddress: member.meta.gossipAddress,
    ControlAddress: member.meta.controlAddress,
    DataPathAddress: member.meta.dataPathAddress,
  }
}
