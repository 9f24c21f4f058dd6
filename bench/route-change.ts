import type { Engine } from '#platform/io/engine.ts'
import type { ListenerConfig } from '#wire/tables/route-table.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { sleep } from '#test/support/daemon.ts'
import { threadSeconds } from '#test/support/load/process-cost.ts'
import { formatNumber, type Result } from './result.ts'
import { startIngress, type BenchIngress } from './ingress/bench-ingress.ts'
import { Sandbox } from './ingress/sandbox.ts'
import { buildRouteTables } from './ingress/route-tables.ts'
import { printProgress } from './run-benchmarks.ts'

const hosts = ['127.0.57.11', '127.0.57.12'] as const
const warmUpChanges = 100
const changes = 300
/** The ingress probes a new port before it sends the table to its workers. */
const probeMs = 10

/** For each kind of change, a function that returns the listeners of a table version. */
const changeKinds: Readonly<
  Record<string, (all: readonly ListenerConfig[], version: number) => ListenerConfig[]>
> = {
  'a task is replaced': (all, generation) =>
    all.map((listener, at) => {
      if (at > 0) return listener
      return { ...listener, endpoints: listener.endpoints.map((each) => ({ ...each, generation })) }
    }),
  'a service is added or removed': (all, version) => all.slice(version % 2),
}

/** Measures the CPU time that an ingress worker needs to apply a change to one of many services. */
export async function* measureRouteChanges(
  engine: Engine,
  morePorts: readonly number[],
): AsyncIterable<Result> {
  await using sandbox = new Sandbox()
  const cluster = new TestCluster()
  const entry = await cluster.member()
  const remote = await cluster.member()
  const backend = '127.0.57.9:8080'
  const { entry: table } = buildRouteTables(
    { entry, remote, backend, paths: ['tcp'], morePorts },
    hosts,
  )
  const ingress = await startIngress(sandbox, entry, { host: hosts[0], engine })
  let { version } = table
  for (const [what, listenersAt] of Object.entries(changeKinds)) {
    const change = async (times: number): Promise<void> => {
      for (let done = 0; done < times; done++) {
        version += 1
        await ingress.applyRoutes({
          ...table,
          version,
          listeners: listenersAt(table.listeners, version),
        })
        await sleep(probeMs)
      }
    }
    printProgress(`route changes (${what}), ${engine}`)
    await change(warmUpChanges)
    const before = secondsOf(ingress)
    await change(changes)
    const where = `${table.listeners.length} services (${what}), the busiest worker, ${engine}`
    yield toResult(where, before, secondsOf(ingress))
  }
}

function toResult(where: string, before: readonly number[], after: readonly number[]): Result {
  const [main = Number.NaN, ...workers] = after.map(
    (seconds, at) => ((seconds - (before[at] ?? 0)) * 1000) / changes,
  )
  return {
    name: `a route change with ${where}`,
    value: Math.max(...workers),
    unit: 'ms of CPU',
    target: { atMost: 5 },
    spread: `${workers.length} workers; the main thread ${formatNumber(main)} ms; ${changes} changes`,
  }
}

const secondsOf = ({ pid }: BenchIngress): number[] => [
  ...threadSeconds(pid, 'node-MainThread'),
  ...threadSeconds(pid, 'WorkerThread'),
]
