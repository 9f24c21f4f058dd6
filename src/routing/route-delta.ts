import { jsonEqual } from '../model/json-equal.ts'
import type { ListenerConfig, RouteTable } from './route-table.ts'

type ListenerPort = Pick<ListenerConfig, 'protocol' | 'port'>

/**
 * The difference between two route tables. Only the listeners are a delta, because few of thousands
 * change at once. All other fields are complete.
 */
export interface RouteDelta extends RouteTable {
  /** The listeners that were added or changed. */
  readonly listeners: readonly ListenerConfig[]
  /** The listeners that were removed. */
  readonly closed: readonly ListenerPort[]
}

/** Returns the delta that turns `before` into `after`. */
export function diffRoutes(before: RouteTable, after: RouteTable): RouteDelta {
  const previous = new Map(before.listeners.map((listener) => [keyOf(listener), listener]))
  const listeners = after.listeners.filter(
    (listener) => !jsonEqual(previous.get(keyOf(listener)), listener),
  )
  for (const listener of after.listeners) previous.delete(keyOf(listener))
  const closed = [...previous.values()].map(({ protocol, port }) => ({ protocol, port }))
  return { ...after, listeners, closed }
}

/** Returns the table after the delta. Unchanged listeners keep their object identity. */
export function applyRouteDelta(
  before: RouteTable | null,
  { closed, ...change }: RouteDelta,
): RouteTable {
  const replaced = new Set([...closed, ...change.listeners].map(keyOf))
  const kept = before?.listeners.filter((listener) => !replaced.has(keyOf(listener))) ?? []
  return { ...change, listeners: [...kept, ...change.listeners] }
}

/** A port has at most one listener for each protocol. */
const keyOf = ({ protocol, port }: ListenerPort): number => (protocol === 'udp' ? -port : port)
