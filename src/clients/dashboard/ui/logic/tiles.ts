// Which tasks the cluster's page shows as tiles, where, and in which colour.
import type { ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import { hasEnded, isWanted } from './health.ts'

/** The key of the tasks that have no node. */
export const unscheduled = ''

/**
 * The CSS classes of the services' colours. The stylesheet defines them, with the most distinct
 * colours first.
 */
const colorClasses = Array.from({ length: 10 }, (_, at) => `color-${at}`)

/**
 * Gives each service a colour class, by service id. A service keeps its `earlier` colour, and a new
 * service gets the first of the least used colours.
 */
export function assignColors(
  services: readonly ServiceSummary[],
  earlier: ReadonlyMap<string, string>,
): Map<string, string> {
  const uses = colorClasses.map(
    (color) => services.filter(({ ID }) => earlier.get(ID) === color).length,
  )
  const pick = (): string => {
    const at = uses.indexOf(Math.min(...uses))
    uses[at] = (uses[at] ?? 0) + 1
    return colorClasses[at] ?? ''
  }
  return new Map(services.map(({ ID }) => [ID, earlier.get(ID) ?? pick()]))
}

/**
 * Groups the tasks that have not ended by node id, in the order of `services` and then by slot. A
 * task on a node that is down is left out once the orchestrator has given it up.
 */
export function placeTiles(
  services: readonly ServiceSummary[],
  tasksByServiceId: ReadonlyMap<string, readonly TaskSummary[]>,
  isNodeUp: (id: string) => boolean,
): Map<string, TaskSummary[]> {
  const isShown = (task: TaskSummary): boolean =>
    !hasEnded(task) && (isWanted(task) || isNodeUp(task.NodeID ?? unscheduled))
  const tasks = services.flatMap(({ ID }) =>
    (tasksByServiceId.get(ID) ?? []).filter(isShown).sort(bySlotThenNewest),
  )
  return Map.groupBy(tasks, ({ NodeID }) => NodeID ?? unscheduled)
}

/** Orders the tasks of one service. */
export const bySlotThenNewest = (a: TaskSummary, b: TaskSummary): number =>
  (a.Slot ?? 0) - (b.Slot ?? 0) || b.CreatedAtMs - a.CreatedAtMs

/** Remembers the node of each slot, to find the tiles that move. */
export class MoveTracker {
  #nodeOfSlot = new Map<string, string>()

  /** Returns the tasks whose slot was on another node at the previous call, with that node. */
  update(tiles: ReadonlyMap<string, readonly TaskSummary[]>): { taskId: string; from: string }[] {
    const before = this.#nodeOfSlot
    this.#nodeOfSlot = new Map()
    const moves = []
    for (const [node, tasks] of tiles) {
      for (const task of tasks) {
        if (task.Slot === undefined || !isWanted(task)) continue
        const slot = `${task.ServiceID}.${task.Slot}`
        const from = before.get(slot) ?? node
        // During a start-first update a slot has two tasks, and the old one does not move.
        if (from !== node && before.get(task.ID) !== node) moves.push({ taskId: task.ID, from })
        this.#nodeOfSlot.set(slot, node).set(task.ID, node)
      }
    }
    return moves
  }
}
