// Which tasks the cluster's page shows as tiles, where, and in which colour.
import type { ServiceSummary, TaskSummary } from '../../../model/cluster/watch.ts'
import { hasEnded, isWanted } from './health.ts'

/** The key of the tasks that have no node. */
export const unscheduled = ''

/** The stylesheet has the classes `color-0` to `color-9`. */
const colorCount = 10

/**
 * Gives each service a colour class. It depends on the name, so it rarely changes when other
 * services are added, and no colour is used twice before all are used.
 */
export function assignColors(services: readonly ServiceSummary[]): Map<string, string> {
  const used = new Set<number>()
  const colors = new Map<string, string>()
  for (const { ID, Name } of services) {
    if (used.size === colorCount) used.clear()
    let color = 0
    for (const character of Name) color = (color * 31 + character.charCodeAt(0)) % 65_521
    color %= colorCount
    while (used.has(color)) color = (color + 3) % colorCount
    used.add(color)
    colors.set(ID, `color-${color}`)
  }
  return colors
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

/** Returns a service's name without the prefix of its stack. */
export const nameInStack = ({ Name, Stack }: ServiceSummary): string =>
  Stack !== undefined && Name.startsWith(`${Stack}_`) ? Name.slice(Stack.length + 1) : Name
