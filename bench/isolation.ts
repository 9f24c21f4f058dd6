// What a call between services costs on an isolated network, against an open network. Each of the two has
// a cluster of real daemons and engines, and they take turns within each round.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readlinkSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { orNull } from '#mesh/base/mesh-error.ts'
import { DaemonCluster, runProgram, sleep, type Daemon } from '#test/support/daemon.ts'
import { SwarmEngine } from '#test/support/docker/swarm-engines.ts'
import { waitFor } from '#test/support/eventually.ts'
import { exitedChildrenSeconds } from '#test/support/load/process-cost.ts'
import { dockerOn, ok } from '#test/support/meshctl.ts'
import { Lan, type LanHost } from '#test/support/namespaces.ts'
import { useCubic } from '#test/support/overlay/overlay-lan.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { Sandbox } from './ingress/sandbox.ts'
import { runWrk } from './ingress/wrk.ts'
import { disableBridgeFilter, runIperf, startNginx, threadsSeconds } from './overlay.ts'
import type { OverlayBenchOptions } from './overlay.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from './result.ts'
import { printProgress, printRound } from './run-benchmarks.ts'

type IsolationOptions = Omit<OverlayBenchOptions, 'engines'>

const block = '198.18.92'
const timeoutMs = 90_000
const variants = ['open', 'isolated'] as const
const maxRatio = 1.2
const placements = ['between nodes', 'on one node'] as const
const curlExitCodes = { answered: 0, refused: 7 }

type Variant = (typeof variants)[number]
type Placement = (typeof placements)[number]

/** A cluster of two nodes. Its hosts are the network namespaces of tasks. */
interface CallCluster {
  readonly variant: Variant
  readonly server: LanHost
  readonly vip: string
  readonly clients: Readonly<Record<Placement, LanHost>>
  /** A task of another stack. */
  readonly stranger: LanHost
  /** nginx, the daemons and their ingresses. */
  readonly pids: readonly number[]
}

interface Workload {
  readonly name: string
  readonly unit: string
  /** Returns the work done, scaled so that CPU seconds divided by it are in `unit`. */
  run(client: LanHost, cluster: CallCluster, seconds: number): Promise<number>
}

const workloads: readonly Workload[] = [
  {
    name: 'requests',
    unit: 'µs of CPU per request',
    run: async (client, { vip }, seconds) =>
      (await runWrk(client, 64, seconds, [`http://${vip}:80/small`])).requests / 1e6,
  },
  {
    name: 'bulk',
    unit: 'CPU seconds per GB',
    run: async (client, { server, vip }, seconds) =>
      (await runIperf({ client, server }, vip, seconds)) / 1e9,
  },
]

/** Reports the CPU time for requests and for bulk data as ratios to the open network. */
export async function* measureIsolation(options: IsolationOptions): AsyncIterable<Result> {
  await using sandbox = new Sandbox()
  await using scope = new AsyncDisposableStack()
  printProgress('building the release')
  const release = join(sandbox.folder, 'release')
  await buildRelease({ directory: release })

  printProgress('starting the clusters')
  const starts = variants.map((variant) => startCluster(variant, release, scope))
  await Promise.allSettled(starts)
  const clusters = await Promise.all(starts)

  for (const placement of placements) {
    for (const workload of workloads) {
      printProgress(`${workload.name} ${placement}`)
      yield await compare(clusters, workload, placement, options)
    }
  }
}

async function compare(
  clusters: readonly CallCluster[],
  workload: Workload,
  placement: Placement,
  { rounds, seconds, warmSeconds }: IsolationOptions,
): Promise<Result> {
  const costOf = async (cluster: CallCluster, duration: number): Promise<number> => {
    const before = totalSeconds(cluster)
    const work = await workload.run(cluster.clients[placement], cluster, duration)
    return (totalSeconds(cluster) - before) / work
  }
  // On one node the packets stay in the kernel, so there is no code to compile.
  if (placement === 'between nodes') {
    for (const cluster of clusters) await costOf(cluster, warmSeconds)
  }

  const costs: Record<Variant, number[]> = { open: [], isolated: [] }
  for (let round = 0; round < rounds; round++) {
    printRound(round + 1, rounds)
    const first = round % clusters.length
    for (const cluster of [...clusters.slice(first), ...clusters.slice(0, first)]) {
      costs[cluster.variant].push(await costOf(cluster, seconds))
    }
  }
  for (const cluster of clusters) {
    assert.ok(await admitsRightCallers(cluster), `${cluster.variant}: the rules no longer hold`)
  }

  const ratios = ratiosOf(costs.isolated, costs.open)
  const medians = [costs.isolated, costs.open].map((it) => formatNumber(quantile(it, 0.5)))
  return {
    name: `${workload.name} ${placement}, isolated`,
    value: quantile(ratios, 0.5),
    unit: '× an open network',
    target: { atMost: maxRatio },
    spread: `${medians.join(' against ')} ${workload.unit}; ${formatSpread(ratios)}`,
  }
}

const totalSeconds = ({ pids }: CallCluster): number =>
  pids.reduce((sum, pid) => sum + threadsSeconds(pid), exitedChildrenSeconds())

/** Whether all callers get an answer, except the stranger on an isolated network, which must be refused. */
async function admitsRightCallers({
  variant,
  vip,
  clients,
  stranger,
}: CallCluster): Promise<boolean> {
  const curl = ['curl', '-sf', '--max-time', '3', '--noproxy', '*', `http://${vip}/peer`]
  for (const caller of [...Object.values(clients), stranger]) {
    const expected = caller === stranger && variant === 'isolated' ? 'refused' : 'answered'
    const { code } = await runProgram('env', [...caller.prefix, ...curl])
    if (code !== curlExitCodes[expected]) return false
  }
  return true
}

/** @param root - The folder of a release. */
async function startCluster(
  variant: Variant,
  root: string,
  scope: AsyncDisposableStack,
): Promise<CallCluster> {
  const sandbox = scope.use(new Sandbox())
  const lan = scope.use(new Lan(variant, [[`${block}.1`], [`${block}.2`]]))
  const engines = lan.hosts.map((host, at) => {
    const name = `n${at + 1}`
    return new SwarmEngine({
      name,
      address: `${block}.${at + 1}`,
      host,
      dir: join(sandbox.folder, name),
    })
  })
  scope.defer(async () => {
    await Promise.all(engines.map((engine) => engine.stop()))
  })
  await Promise.all(engines.map((engine) => engine.start()))
  for (const host of lan.hosts) useCubic(host)

  const [near, far] = engines as [SwarmEngine, SwarmEngine]
  const program = join(root, 'bin/meshd')
  const flags = ['--ingress-workers', String(availableParallelism())]
  const daemons = scope.use(new DaemonCluster(block, { runtime: 'docker', program, flags }))
  const manager = await daemons.startNode('manager', {
    prefix: near.host.prefix,
    dockerSocket: near.socket,
  })
  await daemons.startNode('worker', { prefix: far.host.prefix, dockerSocket: far.socket })

  const docker = dockerOn(manager)
  await docker('network', 'create', '--driver', 'overlay', 'shared')
  const [server, local, remote, stranger] = await Promise.all([
    startTask(manager, near, 'shop', 'server'),
    startTask(manager, near, 'shop', 'local'),
    startTask(manager, far, 'shop', 'remote'),
    startTask(manager, far, 'blog', 'stranger'),
  ])
  for (const host of [...lan.hosts, lan.wire]) disableBridgeFilter(host)
  for (const host of [server, local, remote]) useCubic(host)
  if (variant === 'isolated') {
    await ok(manager, 'network', 'isolate', '--accept', 'calls:shared', 'shared')
  }

  const format = '{{range .Endpoint.VirtualIPs}}{{.Addr}}{{end}}'
  const vipWithPrefix = await docker('service', 'inspect', 'shop_server', '--format', format)
  const [vip = ''] = vipWithPrefix.split('/')
  const pids = [await startNginx(server, sandbox), ...lan.hosts.flatMap(meshdPidsOf)]
  const clients = { 'between nodes': remote, 'on one node': local }
  const cluster = { variant, server, vip, clients, stranger, pids }
  await waitFor(`${variant}: the rules hold`, () => admitsRightCallers(cluster), timeoutMs)
  return cluster
}

/** Creates a service with one idle task, and returns the task's network namespace. */
async function startTask(
  manager: Daemon,
  engine: SwarmEngine,
  stack: string,
  service: string,
): Promise<LanHost> {
  const name = `${stack}_${service}`
  const flags = '--detach --no-resolve-image --network shared --stop-signal SIGKILL'
  const place = `--label com.docker.stack.namespace=${stack} --constraint node.hostname==${engine.name}`
  const command = `service create --name ${name} ${flags} ${place} busybox sleep 3600`
  await dockerOn(manager)(...command.split(' '))

  const findContainer = (): Promise<string> => engine.docker('ps', '-q', '--filter', `name=${name}`)
  const isRunning = async (): Promise<boolean> => {
    await sleep(1000)
    return (await findContainer()) !== ''
  }
  await waitFor(`${name} runs`, isRunning, timeoutMs)
  const pid = await engine.docker('inspect', '--format', '{{.State.Pid}}', await findContainer())
  return { name, prefix: ['nsenter', `--net=/proc/${pid}/ns/net`] }
}

/** Lists the daemon and the ingress processes of a node. */
function meshdPidsOf({ name }: LanHost): number[] {
  const pids = execFileSync('ip', ['netns', 'pids', name], { encoding: 'utf8' })
    .split('\n')
    .filter((pid) =>
      /\/(?:node|meshd[^/]*)$/.test(orNull(() => readlinkSync(`/proc/${pid}/exe`)) ?? ''),
    )
  assert.ok(pids.length >= 2, `${name} lacks a daemon or an ingress`)
  return pids.map(Number)
}
