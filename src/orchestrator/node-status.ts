import { parseHostPort } from '../../mesh/base/host-port.ts'
import type { Member } from '../../mesh/membership/types.ts'
import type { Node, NodeDescription } from '../model/docker.ts'
import { jsonEqual } from '../model/json-equal.ts'
import type { NodeView } from '../model/node.ts'
import {
  isPresent,
  presenceOf,
  type NodeRecord,
  type Observed,
  type Presence,
} from '../model/observed.ts'
import type { ChangeSet } from './change-set.ts'
import type { LeaderState } from './leader-state.ts'
import { unseenPatienceMs } from './lost-nodes.ts'
import { findNodeFaults, unhealthyTimeoutMs } from './node-health.ts'

/** Writes down what members and nodes say: state, description, addresses. */
export function updateNodes(sheet: ChangeSet, observed: Observed, memory: LeaderState): void {
  const faults = findNodeFaults(observed)
  for (const node of sheet.nodes()) {
    const presence = presenceOf(observed, node.id)
    const unseenMs = sheet.nowMs - (memory.absentSinceMs.get(node.id) ?? sheet.nowMs)
    const unhealthyMs = sheet.nowMs - (memory.unhealthySinceMs.get(node.id) ?? sheet.nowMs)
    // A node that is Down stays so until it works, also under a new leader, whose timers start anew.
    const isOverdue = unhealthyMs >= unhealthyTimeoutMs || node.state === 'down'
    const record = observed.nodes.get(node.id)
    const isFollowing = observed.contacts.get(node.id)?.isFollowing !== false
    const mesh = addressesOf(node, observed.members.get(node.id))
    const { ManagerStatus: _former, ...rest } = node.body
    const body: Node = {
      ...rest,
      ...(record !== undefined &&
        isPresent(presence) && { Description: descriptionOf(node, record) }),
      Status: statusOf(node, {
        presence,
        unseenMs,
        record,
        isFollowing,
        lastingFault: isOverdue ? faults.get(node.id) : undefined,
        address: parseHostPort(mesh.ControlAddress)?.host ?? '',
      }),
      ...(node.role === 'manager' && { ManagerStatus: { Addr: mesh.ControlAddress } }),
      Mesh: mesh,
    }
    if (!jsonEqual(body, node.body)) sheet.replaceNode(node, body)
  }
}

/** A daemon whose engine has not answered yet knows little of its node; what was known stays true. */
function descriptionOf(
  { body }: NodeView,
  { engineReady, description }: NodeRecord,
): NodeDescription {
  if (engineReady) return description
  const { Platform: _, Resources: _unread, Engine: _unknown, ...own } = description
  return { ...body.Description, ...own }
}

const takesNoOrders =
  'is alive, but the managers cannot talk to it: is 7946/tcp open, and is its clock right?'

interface Sighting {
  readonly presence: Presence
  readonly unseenMs: number
  readonly record: NodeRecord | undefined
  readonly isFollowing: boolean
  /** Why the node is Down although it is alive. */
  readonly lastingFault: string | undefined
  readonly address: string
}

function statusOf(node: NodeView, sighting: Sighting): Node['Status'] {
  const { presence, unseenMs, record, isFollowing, lastingFault, address: Addr } = sighting
  switch (presence) {
    case 'alive':
    case 'suspect':
      if (lastingFault !== undefined) return { State: 'down', Message: lastingFault, Addr }
      if (!isFollowing) return { State: 'ready', Message: takesNoOrders, Addr }
      if (record?.engineReady !== false) return { State: 'ready', Addr }
      return { State: 'ready', Message: record.message || 'the container engine is gone', Addr }
    case 'dead':
      return { State: 'down', Message: 'does not answer', Addr }
    case 'left':
      return { State: 'down', Message: 'was stopped', Addr }
    case 'unseen':
      if (unseenMs < unseenPatienceMs) return node.body.Status
      return { State: 'down', Message: 'was not seen', Addr }
  }
}

/** A node that came back under another address said so to the members first. */
function addressesOf(node: NodeView, member: Member | undefined): Node['Mesh'] {
  if (member?.state !== 'alive') return node.mesh
  return {
    ...node.mesh,
    GossipAddress: member.meta.gossipAddress,
    ControlAddress: member.meta.controlAddress,
    DataPathAddress: member.meta.dataPathAddress,
  }
}
