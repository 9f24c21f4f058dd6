// What a quiet cluster costs: managers on real engines, with five global services and no traffic. This
// checkout and a peer run side by side, each with three nodes and with one.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempDisposableSync, readlinkSync, statSync, writeFileSync } from 'node:fs'
import { availableParallelism, tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { orNull } from '#mesh/base/mesh-error.ts'
import { DaemonCluster, runProgram, sleep } from '#test/support/daemon.ts'
import { SwarmEngine } from '#test/support/docker/swarm-engines.ts'
import { waitFor } from '#test/support/eventually.ts'
import * as cost from '#test/support/load/process-cost.ts'
import { Lan } from '#test/support/namespaces.ts'
import {
  buildPreviousRelease,
  previousRelease,
  previousVersion,
} from '#test/support/package/previous-release.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { formatNumber, quantile, type Result } from './result.ts'
import { formSwarm } from './stack.ts'
import { printProgress } from './run-benchmarks.ts'

interface IdleOptions {
  /** A real Swarm, or the previous release. */
  readonly peer: 'swarm' | 'previous'
  /** The number of `service ls` calls. */
  readonly rounds: number
  /** The period over which CPU and programs are measured. */
  readonly seconds: number
  /** How long the clusters are idle before that. */
  readonly warmSeconds: number
}

const block = '198.18.91'
const serviceCount = 5
const programPeriodSeconds = 300
const timeoutMs = 180_000
const shapes = [
  { nodes: 3, name: 'a manager of three' },
  { nodes: 1, name: 'a single node' },
]

/** Runs in each daemon, and appends one byte to a file for each program that the daemon starts. */
const programCounter = `delete process.env.NODE_OPTIONS
require('node:diagnostics_channel').subscribe('child_process', () =>
  require('node:fs').appendFileSync(__filename + '.log', '.'))
`

/** A running cluster. */
interface IdleCluster {
  readonly engines: readonly SwarmEngine[]
  /** The file with one byte for each program. It stays empty in a Swarm. */
  readonly programLog: string
  /** The command line of `service ls`. */
  readonly listCommand: readonly string[]
}

/** The totals of a cluster so far, for its average node. */
interface IdleSample {
  readonly ownSeconds: number
  readonly engineSeconds: number
  readonly wakeUps: number
  readonly programs: number
  readonly ownMiB: number
}

/** Reports each figure as a ratio to the peer. */
export async function* measureIdle(options: IdleOptions): AsyncIterable<Result> {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'meshd-idle-'))
  await using scope = new AsyncDisposableStack()
  const release = join(folder.path, 'release')
  printProgress('building and starting the clusters')
  await buildRelease({ directory: release })
  if (options.peer === 'previous') await buildPreviousRelease()
  const roots = [release, options.peer === 'previous' ? previousRelease : null]
  // By shape: this checkout, and the peer.
  const groups: IdleCluster[][] = []
  for (const { nodes } of shapes) {
    const starts = roots.map((root, at) =>
      startCluster(root, nodes, join(folder.path, `${nodes}-${at}`), scope),
    )
    await Promise.allSettled(starts)
    groups.push(await Promise.all(starts))
  }

  printProgress(`warm-up of ${options.warmSeconds} s`)
  await sleep(options.warmSeconds * 1000)
  printProgress(`measuring for ${options.seconds} s`)
  const before = groups.map((clusters) => clusters.map(sampleOf))
  await sleep(options.seconds * 1000)
  const after = groups.map((clusters) => clusters.map(sampleOf))
  yield* shapes.flatMap((shape, at) => resultsOf(shape, before[at] ?? [], after[at] ?? [], options))
  const listMs = timeListings(groups[0] ?? [], options.rounds, folder.path)
  yield compare('time of service ls', listMs, 'ms', options.peer)
}

function resultsOf(
  { name }: (typeof shapes)[number],
  before: readonly IdleSample[],
  after: readonly IdleSample[],
  { peer, seconds }: IdleOptions,
): Result[] {
  const rates = (figureOf: (sample: IdleSample) => number): number[] =>
    after.map((sample, at) => (figureOf(sample) - figureOf(before[at] ?? sample)) / seconds)
  const percents = rates(({ ownSeconds, engineSeconds }) => 100 * (ownSeconds + engineSeconds))
  const cpu = compare(`CPU of ${name}, with its engine`, percents, '% of a core', peer)
  const [engine = 0] = rates(({ engineSeconds }) => 100 * engineSeconds)
  const [wakeUps = 0] = rates((sample) => sample.wakeUps)
  const spread = `${cpu.spread}; meshd's engine has ${formatNumber(engine)}; meshd wakes ${formatNumber(wakeUps)} times a second`
  const memory = after.map(({ ownMiB }) => ownMiB)
  const memoryName = `anonymous memory of meshd on ${name}`
  if (peer === 'swarm') {
    return [
      { ...cpu, spread },
      { name: memoryName, value: memory[0] ?? Number.NaN, unit: 'MiB' },
    ]
  }

  const [programs = 0, former = 0] = rates((sample) => programPeriodSeconds * sample.programs)
  // A shorter period has either none or all of the programs of the periodic check.
  const isWhole = seconds >= programPeriodSeconds
  return [
    { ...cpu, spread },
    {
      name: `programs that ${name} starts`,
      value: programs,
      unit: isWhole ? 'in five minutes' : `in five minutes, scaled from ${seconds} s`,
      ...(isWhole && { target: { atMost: former } }),
      spread: `${previousVersion}: ${formatNumber(former)}`,
    },
    compare(memoryName, memory, 'MiB', peer),
  ]
}

/** No figure may be worse than that of the previous release. Against Swarm, there is no target. */
function compare(
  name: string,
  values: readonly number[],
  unit: string,
  peer: IdleOptions['peer'],
): Result {
  const [ours = Number.NaN, theirs = Number.NaN] = values
  return {
    name,
    value: ours / theirs,
    unit: peer === 'swarm' ? '× Swarm' : `of ${previousVersion}`,
    ...(peer === 'previous' && { target: { atMost: 1 } }),
    spread: `${formatNumber(ours)} against ${formatNumber(theirs)} ${unit}`,
  }
}

/** @param root - The folder of a release, or null for a Swarm. */
async function startCluster(
  root: string | null,
  nodes: number,
  prefix: string,
  scope: AsyncDisposableStack,
): Promise<IdleCluster> {
  const addresses = Array.from({ length: nodes }, (_, at) => [`${block}.${at + 1}`])
  const engines = scope.use(new Lan(basename(prefix), addresses)).hosts.map((host, at) => {
    const name = `n${at + 1}`
    return new SwarmEngine({ name, address: `${block}.${at + 1}`, host, dir: `${prefix}${name}` })
  })
  scope.defer(async () => {
    await Promise.all(engines.map((engine) => engine.stop()))
  })
  await Promise.all(engines.map((engine) => engine.start()))
  const counter = `${prefix}.cjs`
  writeFileSync(counter, programCounter)
  writeFileSync(`${counter}.log`, '')
  let socket = engines[0]?.socket
  if (root === null) await formSwarm(engines, 'manager')
  else {
    const program = join(root, 'bin/meshd')
    const flags = ['--ingress-workers', String(availableParallelism())]
    const cluster = scope.use(new DaemonCluster(block, { runtime: 'docker', program, flags }))
    for (const { host, socket: dockerSocket } of engines) {
      const command = [...host.prefix, 'env', `NODE_OPTIONS=--require=${counter}`]
      await cluster.startNode('manager', { prefix: command, dockerSocket })
    }
    socket = cluster.daemons[0]?.socketPath
  }
  const host = ['-H', `unix://${socket}`]
  await deploy(host, nodes, root === null)
  const client = root === null ? 'docker' : join(root, 'bin/meshctl')
  return { engines, programLog: `${counter}.log`, listCommand: [client, ...host, 'service', 'ls'] }
}

/** A Swarm gets neither virtual IPs nor ingress ports, for which it needs a kernel with IPVS. */
async function deploy(host: readonly string[], nodes: number, isSwarm: boolean): Promise<void> {
  const docker = async (command: string): Promise<string> => {
    const { code, stdout, stderr } = await runProgram('docker', [...host, ...command.split(' ')])
    assert.equal(code, 0, stderr)
    return stdout
  }
  await docker('network create --driver overlay app')
  for (let number = 1; number <= serviceCount; number++) {
    const port = `published=808${number},target=80`
    const ports = isSwarm ? `--endpoint-mode dnsrr -p mode=host,${port}` : `-p ${port}`
    const flags = `--detach --no-resolve-image --mode global --network app --stop-signal SIGKILL`
    await docker(`service create --name s${number} ${flags} ${ports} busybox httpd -f -h /tmp`)
  }
  const isRunning = async (): Promise<boolean> => {
    await sleep(1000)
    return (await docker('service ls --format {{.Replicas}}')) === expected
  }
  const expected = `${nodes}/${nodes}\n`.repeat(serviceCount)
  await waitFor('all tasks run', isRunning, timeoutMs)
}

const secondsOf = (pid: number) => [...cost.threadSeconds(pid), cost.exitedChildrenSeconds(pid)]

function sampleOf({ engines, programLog }: IdleCluster): IdleSample {
  const pids = engines.flatMap(({ host }) =>
    execFileSync('ip', ['netns', 'pids', host.name], { encoding: 'utf8' }).trim().split('\n'),
  )
  const perNode = (program: RegExp, figuresOf: (pid: number) => number[]): number =>
    pids
      .filter((pid) => program.test(orNull(() => readlinkSync(`/proc/${pid}/exe`)) ?? ''))
      .flatMap((pid) => figuresOf(Number(pid)))
      .reduce((total, figure) => total + figure, 0) / engines.length
  const own = /\/(?:node|meshd[^/]*)$/
  return {
    ownSeconds: perNode(own, secondsOf),
    engineSeconds: perNode(/\/(?:dockerd|containerd)$/, secondsOf),
    wakeUps: perNode(own, (pid) => [cost.countWakeUps(pid)]),
    programs: statSync(programLog).size / engines.length,
    ownMiB: perNode(own, (pid) => [cost.anonymousBytes(pid) / 2 ** 20]),
  }
}

/** Returns the median milliseconds for each cluster. They take turns within each round. */
function timeListings(clusters: readonly IdleCluster[], rounds: number, folder: string): number[] {
  // A login has a runtime directory, in which meshctl caches its compiled code.
  const env = { ...process.env, XDG_RUNTIME_DIR: folder }
  const samples = clusters.map((): number[] => [])
  for (let round = 0; round <= rounds; round++) {
    for (const [at, { listCommand }] of clusters.entries()) {
      const [program = '', ...args] = listCommand
      const startedMs = performance.now()
      execFileSync(program, args, { env })
      if (round > 0) samples[at]?.push(performance.now() - startedMs)
    }
  }
  return samples.map((each) => quantile(each, 0.5))
}
