// The cost of a large cluster state: against a real Swarm, and against the size of the cluster.
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { buildRelease } from '#tools/packaging/release.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { DaemonCluster } from '#test/support/daemon.ts'
import { SwarmEngine } from '#test/support/docker/swarm-engines.ts'
import { Lan } from '#test/support/namespaces.ts'
import { Sandbox } from '../ingress/sandbox.ts'
import { formatNumber, type Result } from '../result.ts'
import { loadManager, type LoadCost } from './engine-load.ts'
import { measureOneChange } from './one-change.ts'
import { printProgress } from '../run-benchmarks.ts'

const address = '198.18.91.1'

const rows = [
  { field: 'loadCpuSeconds', name: 'CPU to take them in', unit: 's', atMost: 0.3 },
  { field: 'oneMoreCpuMs', name: 'CPU for one more service', unit: 'ms', atMost: 0.1 },
  { field: 'slowestPingMs', name: 'slowest /_ping', unit: 'ms', atMost: 1 },
  { field: 'residentMiB', name: 'RSS of the daemon', unit: 'MiB', atMost: 0.5 },
] as const

/** The sizes in tasks for the chart of cost against size. The target compares the last with the first. */
const sizes = [1000, 10_000, 30_000, 100_000]

/** Measures the cost of one change at each size. */
export async function* measureChangeCost(): AsyncIterable<Result> {
  // The first run would also pay for the compiler's work.
  for (let run = 0; run < 3; run++) await measureOneChange(1000)
  const costs: number[] = []
  for (const tasks of sizes) {
    printProgress(`starting ${tasks} tasks`)
    const value = await measureOneChange(tasks)
    costs.push(value)
    yield { name: `one change with ${tasks} tasks`, value, unit: 'ms of CPU' }
  }
  const value = (costs.at(-1) ?? Number.NaN) / (costs[0] ?? Number.NaN)
  const name = `one change with ${sizes.at(-1)} tasks, from the API to the route table`
  yield { name, value, unit: `× that with ${sizes[0]}`, target: { atMost: 2 } }
}

/** Loads a packaged meshd and then a Swarm manager with the same services of ten replicas. */
export async function measureLoad({ services }: { readonly services: number }): Promise<Result[]> {
  printProgress('loading meshd')
  const ours = await loadMeshd(services)
  printProgress('loading Swarm')
  const theirs = await loadSwarm(services)
  return rows.map(({ field, name: what, unit, atMost }) => {
    const name = `${services} services, ${what}`
    const spread = `${formatNumber(ours[field])} against ${formatNumber(theirs[field])} ${unit}`
    return { name, value: ours[field] / theirs[field], unit: '× Swarm', target: { atMost }, spread }
  })
}

async function loadMeshd(services: number): Promise<LoadCost> {
  await using sandbox = new Sandbox()
  const directory = join(sandbox.folder, 'release')
  await buildRelease({ directory, version: productVersion })
  await using cluster = new DaemonCluster()
  const daemon = await cluster.startNode('manager', { program: join(directory, 'bin/meshd') })
  return await loadManager(daemon, services)
}

async function loadSwarm(services: number): Promise<LoadCost> {
  await using scope = new AsyncDisposableStack()
  const dir = join(scope.use(new Sandbox()).folder, 'n1')
  const [host] = scope.use(new Lan('scale', [[address]])).hosts
  if (host === undefined) throw new Error('the LAN has no host')
  const engine = new SwarmEngine({ name: 'n1', address, host, dir, kind: 'current' })
  scope.defer(() => engine.stop())
  await engine.start()
  await engine.docker('swarm', 'init', '--advertise-addr', address)
  const pid = Number(readFileSync(join(dir, 'docker.pid'), 'utf8'))
  return await loadManager({ socketPath: engine.socket, pid }, services)
}
