import type { Engine } from '../src/io/engine.ts'
import type { ListenerConfig } from '../src/routing/route-table.ts'
import { TestCluster } from '../test/mesh/identity/test-cluster.ts'
import { sleep } from '../test/support/daemon.ts'
import { threadSeconds } from '../test/support/load/process-cost.ts'
import { rounded, type Figure } from './figure.ts'
import { startIngress, type LedIngress } from './ingress/led-ingress.ts'
import { Stage } from './ingress/stage.ts'
import { tablesOf } from './ingress/tables.ts'

const hosts = ['127.0.57.11', '127.0.57.12'] as const
const warmUpChanges = 100
const changes = 300
/** A new port is tried before the workers hear of it. */
const probeMs = 10

/** The listeners of each version. */
const kinds: Readonly<
  Record<string, (all: readonly ListenerConfig[], version: number) => ListenerConfig[]>
> = {
  'a task is replaced': (all, generation) =>
    all.map((listener, at) => {
      if (at > 0) return listener
      return { ...listener, endpoints: listener.endpoints.map((each) => ({ ...each, generation })) }
    }),
  'a service comes or goes': (all, version) => all.slice(version % 2),
}

/** The CPU that a worker spends on following a table in which one service of many is another. */
export async function measureRouteChanges(
  engine: Engine,
  morePorts: readonly number[],
): Promise<Figure[]> {
  await using stage = new Stage()
  const cluster = new TestCluster()
  const [entry, far] = [await cluster.member(), await cluster.member()]
  const backend = '127.0.57.9:8080'
  const { entry: table } = tablesOf({ entry, far, backend, paths: ['tcp'], morePorts }, hosts)
  const ingress = await startIngress(stage, entry, { host: hosts[0], engine })
  const figures: Figure[] = []
  let { version } = table
  for (const [what, listenersAt] of Object.entries(kinds)) {
    const change = async (times: number): Promise<void> => {
      for (let done = 0; done < times; done++) {
        version += 1
        await ingress.follow({
          ...table,
          version,
          listeners: listenersAt(table.listeners, version),
        })
        await sleep(probeMs)
      }
    }
    await change(warmUpChanges)
    const before = secondsOf(ingress)
    await change(changes)
    const where = `${table.listeners.length} services (${what}), the busiest worker, ${engine}`
    figures.push(figureOf(where, before, secondsOf(ingress)))
  }
  return figures
}

function figureOf(where: string, before: readonly number[], after: readonly number[]): Figure {
  const [main = Number.NaN, ...workers] = after.map(
    (seconds, at) => ((seconds - (before[at] ?? 0)) * 1000) / changes,
  )
  return {
    what: `a route change with ${where}`,
    value: Math.max(...workers),
    unit: 'ms of CPU',
    must: { atMost: 5 },
    spread: `${workers.length} workers; the main thread ${rounded(main)} ms; ${changes} changes`,
  }
}

const secondsOf = ({ pid }: LedIngress): number[] => [
  ...threadSeconds(pid, 'node-MainThread'),
  ...threadSeconds(pid, 'WorkerThread'),
]
