// Decides whether the tasks of some volumes fit another node, and which node is best.
import type { NodeId } from '#mesh/base/ids.ts'
import type { NodeView } from '#model/node.ts'
import { isPresent, presenceOf } from '#model/observed.ts'
import { tasksAtHome } from '#model/volumes/colocation.ts'
import { nodesOfOtherMembers } from '#model/volumes/members.ts'
import { groupOf, type VolumeGroup } from '#model/volumes/transfer-groups.ts'
import type { VolumeView } from '#model/volumes/volume.ts'
import { volumeRecordOf } from '../homes/home-store.ts'
import type { HomeStore } from '../homes/kept-mounts.ts'
import { nodesWithStackData } from '../homes/stack-home.ts'
import type { NodeRejection } from '../scheduler/explain.ts'
import type { Scheduler } from '../scheduler/scheduler.ts'

/** The store and the scheduler of one reconciliation pass, for the rules of transfers. */
export interface TransferPass {
  readonly store: HomeStore
  readonly scheduler: Pick<Scheduler, 'checkNode'>
}

/** Whether a node is removed or down. One that a new leader has not seen yet is neither. */
export function isGone(store: HomeStore, id: NodeId | null): boolean {
  const node = id === null ? undefined : store.node(id)
  if (node === undefined) return true
  const presence = presenceOf(store.observed, node.id)
  return node.state === 'down' || (!isPresent(presence) && presence !== 'unseen')
}

/**
 * Returns why the tasks of a group do not fit a node all together, or null.
 *
 * @param others - Groups that are on their way to the node, and need their reservations there.
 */
export function checkDestination(
  { scheduler }: TransferPass,
  node: NodeId,
  { users }: VolumeGroup,
  others: readonly VolumeGroup[] = [],
): NodeRejection | null {
  const reservations = { nanoCpus: 0, memoryBytes: 0 }
  for (const { service } of [...users, ...others.flatMap((group) => group.users)]) {
    reservations.nanoCpus += tasksAtHome(service) * service.template.reservations.nanoCpus
    reservations.memoryBytes += tasksAtHome(service) * service.template.reservations.memoryBytes
  }
  for (const { service, slot } of users) {
    const spec = { ...service.template, reservations }
    const rejection = scheduler.checkNode(node, { serviceId: service.id, spec, slot })
    if (rejection !== null) return { ...rejection, reason: `${service.name}: ${rejection.reason}` }
  }
  return null
}

/**
 * Returns the best node that a group fits, or why there is none: one with data of its stack, or else the
 * one with the fewest tasks. A node with another member of the same service does not fit: nothing would
 * move the member back, so one reboot would leave two of etcd's three members on one machine.
 *
 * @param mayJoinMember - Allows such a node if no other node fits.
 */
export function pickDestination(
  pass: TransferPass,
  group: VolumeGroup,
  excluded: readonly NodeId[],
  { mayJoinMember = false }: { readonly mayJoinMember?: boolean } = {},
): NodeView | { readonly reason: string } {
  const { store } = pass
  const arriving = arrivingGroups(store)
  const members = nodesOfOtherMembers(store, group.volumes)
  const stackNodes = new Set(group.users.flatMap((it) => nodesWithStackData(store, it.service)))
  const reasons = new Set<string>()
  const ranked = store.nodes().flatMap((node) => {
    const isHome = ({ name }: VolumeView): boolean =>
      store.volumes.named(name).some(({ home }) => home === node.id)
    if (node.runtime !== 'docker' || excluded.includes(node.id) || group.volumes.some(isHome)) {
      return []
    }
    const hasMember = members.has(node.id)
    if (hasMember && !mayJoinMember) {
      reasons.add(
        `${members.get(node.id)}: replicas with their own volumes stay on different nodes`,
      )
      return []
    }

    const others = arriving.get(node.id) ?? []
    const rejection = checkDestination(pass, node.id, group, others)
    if (rejection !== null) reasons.add(rejection.reason)
    // Data of the same name would have to be set aside.
    const hasData = group.volumes.some(({ name }) => volumeRecordOf(store, node.id, name)?.hasData)
    const tasks = store.tasksOn(node.id).filter(({ isRunnable }) => isRunnable).length
    return rejection === null ? { node, hasMember, hasData, load: tasks + others.length } : []
  })

  ranked.sort(
    (one, other) =>
      Number(one.hasMember) - Number(other.hasMember) ||
      Number(stackNodes.has(other.node.id)) - Number(stackNodes.has(one.node.id)) ||
      Number(one.hasData) - Number(other.hasData) ||
      one.load - other.load,
  )
  const why = reasons.size === 0 ? '' : ` (${[...reasons].slice(0, 3).join('; ')})`
  return ranked[0]?.node ?? { reason: `no other node fits${why}` }
}

function arrivingGroups(store: HomeStore): Map<NodeId, VolumeGroup[]> {
  const groups = new Map<NodeId, VolumeGroup[]>()
  const moving = store.volumes.all().filter(({ body }) => body.Transfer !== undefined)
  for (const [first, ...more] of Map.groupBy(moving, ({ body }) => body.Transfer?.Id).values()) {
    const to = first?.body.Transfer?.To
    if (first === undefined || to === undefined || to === first.home) continue
    groups.getOrInsertComputed(to, () => []).push(groupOf(store.catalog, first, more))
  }
  return groups
}
