import type { NodeId } from '../../mesh/base/ids.ts'
import type { NodeView } from '../model/node.ts'
import type { ServiceView } from '../model/service.ts'
import type { TaskView } from '../model/task.ts'
import { explain, type Explanation, type NodeRefusal } from '../scheduler/explain.ts'
import type { Needs } from '../scheduler/filters.ts'
import { createTask } from './new-task.ts'
import { satisfiesAll } from './task-dirty.ts'
import { type Create, lookAtPlace, type Slot, reconcilePlace } from './slot.ts'
import { lastingRefusal, type Placement } from '../scheduler/scheduler.ts'
import { stopTask } from './stop-task.ts'
import { type SlotInProgress, takeTurns } from './update-parallelism.ts'
import { advanceUpdate } from './update.ts'
import { progressIn } from './update-progress.ts'
import type { NextDeadline } from './next-deadline.ts'
import type { ChangeSet } from './change-set.ts'

/**
 * Brings a service to one task on every node that fits. Such a task is made for its node and given
 * to it at once; a node that cannot take it now gets it when it can. The explanation says why fitting
 * nodes have none, or why no node fits; null when all is well.
 */
export function reconcileGlobal(
  sheet: ChangeSet,
  service: ServiceView,
  given: { readonly placement: Placement; readonly wake: NextDeadline },
): Explanation | null {
  const { placement, wake } = given
  const places = placesOf(sheet, service, placement)
  const after = advanceUpdate(sheet, service, { places: places.map(progressOf), wake })
  if (after.specVersion !== service.specVersion) return reconcileGlobal(sheet, after, given)
  const turns = takeTurns(after, places, { nowMs: sheet.nowMs, wake })
  const missing: NodeRefusal[] = []
  for (const { place, node } of places) {
    const [old] = place.outdated
    const refusal = placement.refusalOn(node, { ...needsOf(after), replaces: old })
    const create: Create = (order) => {
      if (refusal !== null) missing.push(refusal)
      if (refusal !== null || sheet.isFull) return null
      // Start-first falls back to stop-first if the node has no room for both tasks.
      const fitsBeside = old === undefined || placement.refusalOn(node, needsOf(after)) === null
      const startsAfter = fitsBeside ? order.startsAfter : old
      return placement.assign(createTask(sheet, after, { ...order, slot: 0, startsAfter }), node)
    }
    if (place.isBlocked === true && refusal !== null) missing.push(refusal)
    reconcilePlace(sheet, after, place, { mayMove: turns.mayMove.has(place), create, wake })
  }
  return missing.length > 0 ? explain(missing) : whyNowhere(sheet.nodes(), after)
}

interface NodePlace extends SlotInProgress {
  readonly node: NodeId
}

const progressOf = ({ progress }: NodePlace): NodePlace['progress'] => progress

/** Nodes that should have a task; what others have is stopped. */
function placesOf(sheet: ChangeSet, service: ServiceView, placement: Placement): NodePlace[] {
  const onNode = groupByNode(sheet.tasksOf(service.id))
  return sheet.nodes().flatMap((node) => {
    const tasks = onNode.get(node.id) ?? []
    if (mustBeEmpty(node, service)) {
      for (const task of tasks.filter((one) => one.isRunnable)) stopTask(sheet, task, causeOf(node))
      return []
    }
    const place = placeOn(sheet, service, { node, tasks, placement })
    return place.tasks.length === 0 && unfitness(node, service) !== null
      ? []
      : [{ node: node.id, place, progress: progressIn(place, service, sheet.nowMs) }]
  })
}

/** A paused node keeps what it has, outdated or not, as in Swarm. */
function placeOn(
  sheet: ChangeSet,
  service: ServiceView,
  at: {
    readonly node: NodeView
    readonly tasks: readonly TaskView[]
    readonly placement: Placement
  },
): Slot {
  const { node, tasks, placement } = at
  const place = lookAtPlace(sheet, service, { slot: 0, tasks })
  const [kept] = place.outdated
  if (kept === undefined || place.successor !== null) return place
  if (node.availability === 'pause') return { ...place, outdated: [], successor: kept }
  const refusal = placement.refusalOn(node.id, { ...needsOf(service), replaces: kept })
  return { ...place, isBlocked: refusal !== null }
}

function mustBeEmpty(node: NodeView, service: ServiceView): boolean {
  return node.availability === 'drain' || !satisfiesAll(node, service.template.constraints)
}

/** Why no node at all fits; null when one does. */
function whyNowhere(nodes: readonly NodeView[], service: ServiceView): Explanation | null {
  const refusals = nodes.flatMap((node) => unfitness(node, service) ?? [])
  return refusals.length === nodes.length ? explain(refusals) : null
}

/** Why a node must not have a task of this service; null when it should have one. */
function unfitness(node: NodeView, service: ServiceView): NodeRefusal | null {
  if (node.availability === 'drain') return { filter: 'availability', reason: 'drained' }
  return lastingRefusal(node, needsOf(service))
}

const causeOf = (node: NodeView): 'node-drained' | 'not-eligible' =>
  node.availability === 'drain' ? 'node-drained' : 'not-eligible'

const needsOf = (service: ServiceView): Needs => ({
  serviceId: service.id,
  spec: service.template,
  slot: 0,
})

function groupByNode(tasks: readonly TaskView[]): Map<NodeId, TaskView[]> {
  const groups = new Map<NodeId, TaskView[]>()
  for (const task of tasks) {
    if (task.node === null || task.desired === 'remove') continue
    groups.set(task.node, [...(groups.get(task.node) ?? []), task])
  }
  return groups
}
