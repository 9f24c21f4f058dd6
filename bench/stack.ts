// The time to deploy a stack until all its tasks run, against a real Swarm. Both clusters use the
// same three engines, each on its own addresses, and take turns within each round.

import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { stringify } from 'yaml'
import type { ApiTask } from '#model/responses/objects.ts'
import {
  DaemonCluster,
  runProgram,
  sleep,
  type Daemon,
  type ProgramOutput,
} from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { SwarmApi } from '#test/support/docker/swarm-api.ts'
import { SwarmEngine } from '#test/support/docker/swarm-engines.ts'
import { Lan } from '#test/support/namespaces.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { Sandbox } from './ingress/sandbox.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from './result.ts'
import { printRound } from './run-benchmarks.ts'

const block = '198.18.90'
const serviceCount = 20
const publishedCount = 4
const maxRatio = 0.85
const pollMs = 100
const timeoutMs = 120_000

/** A cluster, and the program that deploys to it. */
interface Deployer {
  readonly socket: string
  readonly run: (...args: string[]) => Promise<ProgramOutput>
}

/** A Swarm and packaged daemons on the same engines. `engine` and `daemon` are their managers. */
interface BothClusters {
  readonly sandbox: Sandbox
  readonly engines: readonly SwarmEngine[]
  readonly engine: SwarmEngine
  readonly daemon: Daemon
}

/** Starts both clusters on `count` engines. */
export async function startBothClusters(
  scope: AsyncDisposableStack,
  count: number,
): Promise<BothClusters> {
  const sandbox = scope.use(new Sandbox())
  const engines = await startEngines(scope, sandbox.folder, count)
  const release = scope.use(mkdtempDisposableSync(join(tmpdir(), 'meshd-release-'))).path
  await buildRelease({ directory: release })
  const program = join(release, 'bin/meshd')
  const cluster = scope.use(new DaemonCluster(block, { runtime: 'docker', program }))
  for (const [at, { host, socket }] of engines.entries()) {
    const role = at === 0 ? 'manager' : 'worker'
    await cluster.startNode(role, { prefix: host.prefix, dockerSocket: socket })
  }
  await formSwarm(engines, 'worker')
  const [engine] = engines
  const [daemon] = cluster.daemons
  assert.ok(engine && daemon)
  return { sandbox, engines, engine, daemon }
}

export async function measureStack({ rounds }: { readonly rounds: number }): Promise<Result[]> {
  await using scope = new AsyncDisposableStack()
  const { sandbox, engines, engine, daemon } = await startBothClusters(scope, 3)
  const deployers: readonly Deployer[] = [
    withDockerCli(engine.socket),
    withDockerCli(daemon.socketPath),
    { socket: daemon.socketPath, run: (...args) => daemon.meshctl(...args) },
  ]
  const file = writeStack(sandbox)
  const samples = deployers.map((): number[] => [])
  // Round 0 is a warm-up. Each cluster creates its bridges in it.
  for (let round = 0; round <= rounds; round++) {
    printRound(round, rounds)
    for (const [at, deployer] of deployers.entries()) {
      const name = `bench${round}${at}`
      const seconds = await deploy(deployer, file, name)
      if (round > 0) samples[at]?.push(seconds)
      await remove(deployer.socket, name, engines)
    }
  }
  const [swarm = [], docker = [], meshctl = []] = samples
  return [
    compare('docker stack deploy', docker, swarm),
    compare('meshctl stack deploy', meshctl, swarm),
  ]
}

function compare(command: string, ours: readonly number[], theirs: readonly number[]): Result {
  const ratios = ratiosOf(ours, theirs)
  const medians = [ours, theirs].map((samples) => formatNumber(quantile(samples, 0.5)))
  return {
    name: `${serviceCount} services with ${command}`,
    value: quantile(ratios, 0.5),
    unit: '× Swarm',
    target: { atMost: maxRatio },
    spread: `${medians.join(' against ')} s; ${formatSpread(ratios)}`,
  }
}

/** Deploys with the docker CLI. */
export const withDockerCli = (socket: string): Deployer => ({
  socket,
  run: (...args) => runProgram('docker', ['-H', `unix://${socket}`, ...args], { timeoutMs }),
})

/** Each host has a second address for Swarm, because both clusters use the same ports. */
async function startEngines(
  scope: AsyncDisposableStack,
  dir: string,
  count: number,
): Promise<SwarmEngine[]> {
  const addresses = Array.from({ length: count }, (_, at) => [
    `${block}.${at + 1}`,
    `${block}.${at + 11}`,
  ])
  const engines = scope.use(new Lan('stack', addresses)).hosts.map((host, at) => {
    const name = `n${at + 1}`
    const address = `${block}.${at + 11}`
    return new SwarmEngine({ name, address, host, dir: join(dir, name), kind: 'current' })
  })
  scope.defer(async () => {
    await Promise.all(engines.map((engine) => engine.stop()))
  })
  await Promise.all(engines.map((engine) => engine.start()))
  return engines
}

const addressFlags = ({ address }: SwarmEngine) => [
  '--listen-addr',
  address,
  '--advertise-addr',
  address,
]

/** Makes the first engine a manager, and joins the others in `role`. */
export async function formSwarm(
  [first, ...others]: readonly SwarmEngine[],
  role: 'manager' | 'worker',
): Promise<void> {
  assert.ok(first)
  await first.docker('swarm', 'init', ...addressFlags(first))
  const token = await first.docker('swarm', 'join-token', '-q', role)
  for (const engine of others) {
    await engine.docker('swarm', 'join', ...addressFlags(engine), '--token', token, first.address)
  }
}

/** Uses neither virtual IPs nor ingress ports, for which Swarm needs a kernel with IPVS. */
function writeStack(sandbox: Sandbox): string {
  const services = Array.from({ length: serviceCount }, (_, at) => ({
    image: 'busybox',
    command: ['sleep', '3600'],
    stop_signal: 'SIGKILL',
    secrets: ['password'],
    ports: at < publishedCount ? [{ target: 80, published: 8000 + at, mode: 'host' }] : [],
    deploy: { endpoint_mode: 'dnsrr' },
  }))
  const stack = {
    services: Object.fromEntries(services.map((service, at) => [`s${at}`, service])),
    secrets: { password: { file: sandbox.write('password', 'correct horse') } },
  }
  return sandbox.write('stack.yaml', stringify(stack))
}

/** Returns the seconds from the start of the command until the API lists all tasks as running. */
async function deploy({ socket, run }: Deployer, file: string, name: string): Promise<number> {
  const api = new SwarmApi(socket)
  const startedMs = performance.now()
  const flags = ['--detach', '--resolve-image=never', '-c', file]
  const { code, stderr } = await run('stack', 'deploy', ...flags, name)
  assert.equal(code, 0, stderr)
  for (;;) {
    const tasks = JSON.parse(await api.call('GET', '/tasks')) as readonly ApiTask[]
    const elapsedMs = performance.now() - startedMs
    const waiting = tasks.map(({ Status }) => Status).filter(({ State }) => State !== 'running')
    if (tasks.length - waiting.length === serviceCount) {
      // A task that had to be replaced would add the restart delay to the result.
      assert.deepEqual(waiting, [])
      return elapsedMs / 1000
    }
    assert.ok(elapsedMs < timeoutMs, `tasks are not running: ${JSON.stringify(waiting)}`)
    await sleep(pollMs)
  }
}

/** Waits for the engines too, so that their work does not count towards the next deployment. */
async function remove(socket: string, name: string, engines: readonly SwarmEngine[]) {
  const { code, stderr } = await withDockerCli(socket).run('stack', 'rm', name)
  assert.equal(code, 0, stderr)
  await waitFor(
    `${name} is removed`,
    async () => {
      const lists = await Promise.all([
        new SwarmApi(socket).call('GET', '/tasks'),
        ...engines.map(({ api }) => api.call('GET', '/containers/json?all=true')),
        ...engines.map(({ api }) => api.call('GET', '/networks')),
      ])
      return lists.every((list) => !list.includes(`${name}_`))
    },
    timeoutMs,
  )
}
