import type { Figure } from './figure.ts'
import { measureIngress, type IngressBenchOptions } from './ingress.ts'
import type { Row } from './ingress/rows.ts'
import { measureRouteChanges } from './route-change.ts'

const crowds = [1, 8, 64, 512, 8000]
/** Beside the one that every row needs: 2,000 in all. */
const morePorts = Array.from({ length: 1999 }, (_, at) => 10_000 + at)

/** What a request costs among many clients and many services, and what it costs to have these. */
export async function measureGrowth(
  options: Omit<IngressBenchOptions, 'rows' | 'morePorts'>,
): Promise<Figure[]> {
  const rows = crowds.map((connections) => rowOf(connections, 1))
  const figures = await measureIngress({ ...options, rows, morePorts: [] })
  const amongMany = [rowOf(64, 1 + morePorts.length)]
  figures.push(...(await measureIngress({ ...options, rows: amongMany, morePorts })))
  for (const engine of options.engines)
    figures.push(...(await measureRouteChanges(engine, morePorts)))
  return figures
}

const rowOf = (connections: number, services: number): Row => ({
  id: String(connections),
  what: `TCP keep-alive 1 kB, ${connections} at once, ${services} ${services === 1 ? 'service' : 'services'}`,
  path: 'tcp',
  file: 'small',
  connections,
  unit: 'µs per request',
  atMost: {},
})
