// Chooses the slots that a replicated service gives up.
import { labelOf } from '#model/cluster/constraint.ts'
import type { NodeView } from '#model/node.ts'
import type { ServiceView } from '#model/service.ts'
import type { TaskView } from '#model/task.ts'
import { pickSlotsByData } from '../homes/kept-mounts.ts'
import { maxChangesPerPass, type ChangeSet } from './change-set.ts'
import { mostAdvancedTask } from './slot.ts'

/** A slot that may be removed. */
interface SlotPlace {
  readonly slot: number
  readonly isRunning: boolean
  /** The keys of its branch of each spread preference, and last that of its node. Empty without a node. */
  readonly branches: readonly string[]
}

/**
 * Picks slots to scale down: those not running, then those in the fullest branch of each spread preference,
 * then those on the fullest node, then the highest. A service with local volumes has an order of its own.
 *
 * @param occupied - The tasks of each occupied slot, by slot number.
 */
export function pickSlotsToRemove(
  changeSet: ChangeSet,
  service: ServiceView,
  occupied: ReadonlyMap<number, readonly TaskView[]>,
  count: number,
): number[] {
  if (count <= 0) return []
  const limit = Math.min(count, maxChangesPerPass, occupied.size)
  const byData = pickSlotsByData(changeSet, service, { slots: [...occupied.keys()], count: limit })
  if (byData !== null) return byData

  const { spreadDescriptors } = service.template
  const remaining = new Set<SlotPlace>()
  for (const [slot, tasks] of occupied) {
    const task = mostAdvancedTask(tasks)
    const node = task ? changeSet.nodeOf(task) : undefined
    const branches = node ? branchesOf(node, spreadDescriptors) : []
    remaining.add({ slot, isRunning: task?.state === 'running', branches })
  }

  const loads = new Map<string, number>()
  const addLoad = ({ branches }: SlotPlace, by: number): void => {
    for (const branch of branches) loads.set(branch, (loads.get(branch) ?? 0) + by)
  }
  for (const place of remaining) addLoad(place, 1)

  return Array.from({ length: limit }, () => {
    const chosen = [...remaining].reduce((worst, place) =>
      compareSurplus(place, worst, loads) > 0 ? place : worst,
    )
    remaining.delete(chosen)
    addLoad(chosen, -1)
    return chosen.slot
  })
}

function branchesOf(node: NodeView, descriptors: readonly string[]): string[] {
  const values = descriptors.map((label) => labelOf(node, label) ?? '')
  return [...values.map((_, depth) => JSON.stringify(values.slice(0, depth + 1))), node.id]
}

/** Returns a positive number if `one` should go before `other`. */
function compareSurplus(
  one: SlotPlace,
  other: SlotPlace,
  loads: ReadonlyMap<string, number>,
): number {
  if (one.isRunning !== other.isRunning) return one.isRunning ? -1 : 1
  const loadAt = ({ branches }: SlotPlace, depth: number): number =>
    loads.get(branches[depth] ?? '') ?? 0
  for (let depth = 0; depth < Math.max(one.branches.length, other.branches.length); depth++) {
    const difference = loadAt(one, depth) - loadAt(other, depth)
    if (difference !== 0) return difference
  }
  return one.slot - other.slot
}
