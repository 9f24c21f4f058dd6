import { jsonEqual } from '../model/json-equal.ts'
import type { ListenerConfig, RouteTable } from './route-table.ts'

type Door = Pick<ListenerConfig, 'protocol' | 'port'>

/** A table for whoever has the one before: of thousands of services, few change at once. */
export interface RouteDelta extends RouteTable {
  /** Those that are new, or say something else than before. */
  readonly listeners: readonly ListenerConfig[]
  readonly closed: readonly Door[]
}

export function changeOf(before: RouteTable, after: RouteTable): RouteDelta {
  const known = new Map(before.listeners.map((listener) => [keyOf(listener), listener]))
  const listeners = after.listeners.filter(
    (listener) => !jsonEqual(known.get(keyOf(listener)), listener),
  )
  for (const listener of after.listeners) known.delete(keyOf(listener))
  const closed = [...known.values()].map(({ protocol, port }) => ({ protocol, port }))
  return { ...after, listeners, closed }
}

/** The table after the change; what did not change is the same object as before. */
export function changed(before: RouteTable | null, { closed, ...change }: RouteDelta): RouteTable {
  const replaced = new Set([...closed, ...change.listeners].map(keyOf))
  const kept = before?.listeners.filter((listener) => !replaced.has(keyOf(listener))) ?? []
  return { ...change, listeners: [...kept, ...change.listeners] }
}

/** A port has one listener of each protocol. */
const keyOf = ({ protocol, port }: Door): number => (protocol === 'udp' ? -port : port)
