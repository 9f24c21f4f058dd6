import { parseHostPort } from '#mesh/base/host-port.ts'
import type { Member } from '#mesh/membership/types.ts'
import { findNameHolder } from '#model/cluster/node-names.ts'
import { withSameSpec } from '#model/cluster/spec-version.ts'
import type { Node, NodeDescription } from '#model/docker.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { NodeView } from '#model/node.ts'
import { isPresent, presenceOf, type NodeRecord } from '#model/observed.ts'
import type { ChangeSet } from './change-set.ts'
import { unseenTimeoutMs, type NodeCheck } from './lost-nodes.ts'
import { engineFaultOf, unhealthyTimeoutMs } from './node-health.ts'

/**
 * Copies the observed state of each node into its catalog object: status, description and
 * addresses.
 */
export function updateNodes(changeSet: ChangeSet, check: NodeCheck): void {
  const { observed } = changeSet
  for (const node of check.nodes) {
    const presence = presenceOf(observed, node.id)
    const record = observed.nodes.get(node.id)
    const mesh = addressesOf(node, observed.members.get(node.id), record)
    const Addr = statusAddressOf(changeSet, node, hostOf(mesh.ControlAddress))
    const { ManagerStatus: _former, ...rest } = node.body
    const body: Node = {
      ...rest,
      ...(record !== undefined &&
        isPresent(presence) && { Description: descriptionOf(changeSet, node, record) }),
      Status: statusOf(changeSet, check, node, Addr),
      ...(node.role === 'manager' && { ManagerStatus: { Addr: mesh.ControlAddress } }),
      Mesh: mesh,
    }
    if (!jsonEqual(body, node.body)) changeSet.replaceNode(node, withSameSpec(node, body))
  }
}

/**
 * Returns the description to store for a node, from its record. Until its engine responds, a daemon
 * knows little about its node, so the stored values are kept. So is its name, if it reports the
 * name of another node.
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

function statusOf(
  { observed, nowMs }: ChangeSet,
  { state, faults }: NodeCheck,
  node: NodeView,
  Addr: string,
): Node['Status'] {
  const unseenMs = nowMs - (state.absentSinceMs.get(node.id) ?? nowMs)
  const unhealthyMs = nowMs - (state.unhealthySinceMs.get(node.id) ?? nowMs)
  // A node stays Down until it recovers, even though a new leader restarts the timers.
  const isOverdue = unhealthyMs >= unhealthyTimeoutMs || node.state === 'down'
  const fault = faults.get(node.id)
  const record = observed.nodes.get(node.id)
  const isFollowing = observed.contacts.get(node.id)?.isFollowing !== false

  switch (presenceOf(observed, node.id)) {
    case 'alive':
    case 'suspect':
      if (isOverdue && fault !== undefined) return { State: 'down', Message: fault, Addr }
      // The API names the disk, from the node's record.
      if (!isFollowing && record?.diskFault === undefined) {
        return { State: 'ready', Message: disconnectedMessage, Addr }
      }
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

/**
 * Returns the address for a node's `Status.Addr`: the stated address, unless another live node has
 * it. The constraint `node.ip` pins tasks as a name does, so no node may take over the address of
 * another.
 */
function statusAddressOf(changeSet: ChangeSet, node: NodeView, stated: string): string {
  const { observed } = changeSet
  const isHolder = ({ id, address }: NodeView): boolean =>
    address === stated &&
    isPresent(presenceOf(observed, id)) &&
    hostOf(observed.members.get(id)?.meta.controlAddress) === stated
  return stated !== node.address && changeSet.nodes().some(isHolder) ? node.address : stated
}

/**
 * Returns the cluster addresses to store for a node, from its gossip. A node that restarts with a
 * new address announces it through SWIM first.
 */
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
