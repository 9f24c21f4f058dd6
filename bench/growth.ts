import type { Result } from './result.ts'
import { measureIngress, type IngressBenchOptions } from './ingress.ts'
import type { Row } from './ingress/rows.ts'
import { measureRouteChanges } from './route-change.ts'

const connectionCounts = [1, 8, 64, 512, 8000]
/** Together with the port under load, these make 2,000 services. */
const morePorts = Array.from({ length: 1999 }, (_, at) => 10_000 + at)

/**
 * Measures how the cost of a request grows with the number of clients and services, and the cost of
 * a route change.
 */
export async function* measureGrowth(
  options: Omit<IngressBenchOptions, 'rows' | 'morePorts'>,
): AsyncIterable<Result> {
  const rows = connectionCounts.map((connections) => rowOf(connections, 1))
  yield* measureIngress({ ...options, rows, morePorts: [] })
  yield* measureIngress({ ...options, rows: [rowOf(64, 1 + morePorts.length)], morePorts })
  for (const engine of options.engines) yield* measureRouteChanges(engine, morePorts)
}

const rowOf = (connections: number, services: number): Row => ({
  id: String(connections),
  name: `TCP keep-alive 1 kB, ${connections} connections, ${services} ${services === 1 ? 'service' : 'services'}`,
  path: 'tcp',
  file: 'small',
  connections,
  unit: 'µs per request',
  maxRatio: {},
})
