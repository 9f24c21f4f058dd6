// The time from a changed layer until the new version runs on three engines: `stack deploy --build`
// against `docker build`, `docker push` to a registry, and a deployment from it. Both use one cluster.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { stringify } from 'yaml'
import type { ApiTask } from '#model/responses/objects.ts'
import { DaemonCluster, runProgram, sleep } from '#test/support/daemon.ts'
import { LanEngine, type EngineKind } from '#test/support/docker/lan-engine.ts'
import { Registries } from '#test/support/docker/registry.ts'
import { SwarmApi } from '#test/support/docker/swarm-api.ts'
import { Lan } from '#test/support/namespaces.ts'
import { Sandbox } from './ingress/sandbox.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from './result.ts'
import { printRound } from './run-benchmarks.ts'

const block = '198.18.91'
/** The first one also builds, and its node is the manager. */
const kinds: readonly EngineKind[] = ['current', 'system', 'current-containerd']
const layerBytes = 1_000_000
const pollMs = 20
const timeoutMs = 120_000
const meshctl = join(import.meta.dirname, '../bin/meshctl')

interface Setup {
  readonly socket: string
  readonly engines: readonly LanEngine[]
  readonly context: string
  /** Runs a program that must succeed, on the builder's machine. */
  readonly run: (program: string, ...args: string[]) => Promise<void>
}

/** A way to bring the build context to the nodes. */
interface Delivery {
  readonly stack: string
  readonly deploy: () => Promise<void>
}

interface Sample {
  readonly seconds: number
  /** The most that one of the other two nodes has received, on all its ports. */
  readonly megabytes: number
}

export async function measureImage(options: {
  readonly rounds: number
  readonly megabytes: number
}): Promise<Result[]> {
  await using scope = new AsyncDisposableStack()
  const sandbox = scope.use(new Sandbox())
  const { registry, ...setup } = await start(scope, sandbox)
  await writeContext(setup, sandbox, options.megabytes)
  const deliveries = deliveriesOf(setup, sandbox, registry)
  const samples = deliveries.map((): Sample[] => [])
  // Round 0 brings the base layer to every node.
  for (let round = 0; round <= options.rounds; round++) {
    printRound(round, options.rounds)
    for (const [at, delivery] of deliveries.entries()) {
      const sample = await deliver(setup, delivery)
      if (round > 0) samples[at]?.push(sample)
    }
  }
  const [ours = [], theirs = []] = samples.map((all) => all.map(({ seconds }) => seconds))
  const ratios = ratiosOf(ours, theirs)
  const medians = [ours, theirs].map((all) => formatNumber(quantile(all, 0.5)))
  const received = samples[0]?.map(({ megabytes }) => megabytes) ?? []
  return [
    {
      name: `from a changed 1 MB layer of a ${options.megabytes} MB image to running tasks`,
      value: quantile(ratios, 0.5),
      unit: '× a registry',
      target: { atMost: 1.2 },
      spread: `${medians.join(' against ')} s; ${formatSpread(ratios)}`,
    },
    { name: 'sent to a node', value: quantile(received, 1), unit: 'MB', target: { atMost: 2 } },
  ]
}

async function start(scope: AsyncDisposableStack, sandbox: Sandbox) {
  const addresses = [1, 2, 3].map((number) => [`${block}.${number}`])
  const { hosts } = scope.use(new Lan('image', addresses))
  const flags = ['--bridge=none', `--insecure-registry=${block}.0/24`]
  const engines = hosts.map((host, at) => {
    const name = `n${at + 1}`
    return new LanEngine({
      name,
      host,
      dir: join(sandbox.folder, name),
      flags,
      kind: kinds[at] ?? 'system',
    })
  })
  scope.defer(async () => {
    await Promise.all(engines.map((engine) => engine.stop()))
  })
  const [builder] = engines
  assert.ok(builder)
  const where = { on: builder.host, address: `${block}.1`, dir: sandbox.makeFolder('registry') }
  const { open } = scope.use(new Registries(where))
  await Promise.all([open.start(), ...engines.map((engine) => engine.start())])
  const cluster = scope.use(new DaemonCluster(block, { runtime: 'docker' }))
  for (const { host, socket } of engines) {
    const role = socket === builder.socket ? 'manager' : 'worker'
    await cluster.startNode(role, { prefix: host.prefix, dockerSocket: socket })
  }
  const socket = cluster.daemons[0]?.socketPath ?? ''
  const env = { DOCKER_HOST: `unix://${builder.socket}`, MESH_HOST: `unix://${socket}` }
  const run: Setup['run'] = async (program, ...args) => {
    const command = [...builder.host.prefix, program, ...args]
    const { code, stderr } = await runProgram('env', command, { env, timeoutMs })
    assert.equal(code, 0, stderr)
  }
  return { socket, engines, run, context: sandbox.makeFolder('context'), registry: open.host }
}

/** The base is an image of its own, so that no build sends it to the engine again. */
async function writeContext({ run, context }: Setup, sandbox: Sandbox, megabytes: number) {
  const base = sandbox.makeFolder('base')
  writeFileSync(join(base, 'data'), randomBytes(megabytes * 1e6))
  writeFileSync(join(base, 'Dockerfile'), 'FROM busybox\nCOPY data /\nCMD ["sleep", "3600"]\n')
  await run('docker', 'build', '-t', 'base', base)
  writeFileSync(join(context, 'Dockerfile'), 'FROM base\nCOPY changed /\n')
}

function deliveriesOf({ run, context }: Setup, sandbox: Sandbox, registry: string): Delivery[] {
  const deploy = (stack: string, keys: object, ...flags: string[]) => {
    const app = { ...keys, stop_signal: 'SIGKILL', networks: ['host'], deploy: { mode: 'global' } }
    const model = { services: { app }, networks: { host: { external: true } } }
    const file = sandbox.write(`${stack}.yaml`, stringify(model))
    return run(meshctl, 'stack', 'deploy', '--detach', ...flags, '-c', file, stack)
  }
  const image = `${registry}/app`
  const throughRegistry = async (): Promise<void> => {
    await run('docker', 'build', '-t', image, context)
    await run('docker', 'push', image)
    await deploy('registry', { image })
  }
  return [
    {
      stack: 'pushed',
      deploy: () => deploy('pushed', { image: 'app', build: context }, '--build'),
    },
    { stack: 'registry', deploy: throughRegistry },
  ]
}

async function deliver(setup: Setup, { stack, deploy }: Delivery): Promise<Sample> {
  const api = new SwarmApi(setup.socket)
  const filters = encodeURIComponent(
    JSON.stringify({ label: [`com.docker.stack.namespace=${stack}`] }),
  )
  const tasks = async () =>
    JSON.parse(await api.call('GET', `/tasks?filters=${filters}`)) as readonly ApiTask[]
  const running = async (): Promise<string[]> =>
    (await tasks()).filter(({ Status }) => Status.State === 'running').map(({ ID }) => ID)
  const former = new Set(await running())
  writeFileSync(join(setup.context, 'changed'), randomBytes(layerBytes))
  const before = setup.engines.slice(1).map(receivedBytes)
  const startedMs = performance.now()
  await deploy()
  while ((await running()).filter((id) => !former.has(id)).length < kinds.length) {
    if (performance.now() - startedMs > timeoutMs) {
      assert.fail(JSON.stringify((await tasks()).map(({ Status }) => Status)))
    }
    await sleep(pollMs)
  }
  const seconds = (performance.now() - startedMs) / 1000
  const received = setup.engines.slice(1).map((it, at) => receivedBytes(it) - (before[at] ?? 0))
  return { seconds, megabytes: Math.max(...received) / 1e6 }
}

/** The bytes that have arrived on the interface of an engine's machine. */
function receivedBytes({ prefix }: LanEngine): number {
  const counters = readFileSync(`/proc/${prefix[2]}/net/dev`, 'utf8')
  return Number(/^\s*eth0:\s*(\d+)/m.exec(counters)?.[1])
}
