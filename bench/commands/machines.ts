// The machines of the commands benchmark, and the CPU time that a command line costs on them.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { basename, join } from 'node:path'
import { orNull } from '#mesh/base/mesh-error.ts'
import { DaemonCluster, runProgram } from '#test/support/daemon.ts'
import { SwarmEngine } from '#test/support/docker/swarm-engines.ts'
import { eventually } from '#test/support/eventually.ts'
import { cpuSeconds, exitedChildrenSeconds } from '#test/support/load/process-cost.ts'
import { Lan } from '#test/support/namespaces.ts'
import { formSwarm } from '../stack.ts'

const block = '198.18.95'
const timeoutMs = 1_800_000

/** The CPU time of one run of a command line. */
export interface Cost {
  readonly clientMs: number
  readonly machinesMs: number
}

/** A cluster of meshd or a Swarm, with its own client. */
export class MeasuredCluster {
  /** The first one is the manager. */
  readonly engines: readonly [SwarmEngine, ...SwarmEngine[]]
  /** The processes of meshd's daemons. A peer has none. */
  readonly daemonPids: readonly number[]
  readonly #env: NodeJS.ProcessEnv

  private constructor(
    engines: MeasuredCluster['engines'],
    env: NodeJS.ProcessEnv,
    daemonPids: readonly number[] = [],
  ) {
    this.engines = engines
    this.daemonPids = daemonPids
    this.#env = env
  }

  /** Starts a manager, and by default one worker, from the folder `release`. */
  static async ofMeshd(
    release: string,
    dir: string,
    scope: AsyncDisposableStack,
    nodes = 2,
  ): Promise<MeasuredCluster> {
    const engines = await startEngines(nodes, dir, scope)
    const cluster = scope.use(new DaemonCluster(block))
    for (const [at, { host, socket }] of engines.entries()) {
      await cluster.startNode(at === 0 ? 'manager' : 'worker', {
        program: join(release, 'bin/meshd'),
        prefix: [...host.prefix, 'env', `NODE_COMPILE_CACHE=${join(dir, 'cache')}`],
        runtime: 'docker',
        dockerSocket: socket,
      })
    }

    const MESH_HOST = `unix://${cluster.daemons[0]?.socketPath}`
    const client = join(release, 'bin/meshctl')
    const env = { client, MESH_HOST, XDG_RUNTIME_DIR: dir, DOCKER_CONFIG: dir }
    const pids = cluster.daemons.map(({ pid }) => pid)
    return new MeasuredCluster(engines, env, pids)
  }

  /** Starts a Swarm of one node. */
  static async ofSwarm(dir: string, scope: AsyncDisposableStack): Promise<MeasuredCluster> {
    const swarm = await MeasuredCluster.ofEngine(dir, scope)
    await formSwarm(swarm.engines, 'manager')
    return swarm
  }

  /** Starts one engine without a cluster. */
  static async ofEngine(dir: string, scope: AsyncDisposableStack): Promise<MeasuredCluster> {
    const engines = await startEngines(1, dir, scope)
    const DOCKER_HOST = `unix://${engines[0].socket}`
    return new MeasuredCluster(engines, { client: 'docker', DOCKER_HOST, DOCKER_CONFIG: dir })
  }

  /** Runs a shell script in the manager's network, and returns its output. `$client` is meshctl or docker. */
  async run(script: string): Promise<string> {
    const command = [...this.engines[0].host.prefix, 'bash', '-e', '-o', 'pipefail', '-c', script]
    const [file = '', ...args] = command
    const { code, stdout, stderr } = await runProgram(file, args, { env: this.#env, timeoutMs })
    assert.equal(code, 0, `${script}: ${stderr}`)
    return stdout.trim()
  }

  /** Returns the mean cost of `runs` runs, with the background work of the machines meanwhile. */
  async measure(script: string, runs = 1): Promise<Cost> {
    const beforeMs = this.#machinesMs()
    const times = await this.run(`for _ in {1..${runs}}; do ${script}; done >/dev/null; times`)
    const machinesMs = (this.#machinesMs() - beforeMs) / runs

    // `times` prints the user and the system time of the shell, and then those of its children.
    const [user = 0, system = 0] = Array.from(
      times.matchAll(/(\d+)m([\d.]+)s/g),
      ([, minutes, seconds]) => Number(minutes) * 60 + Number(seconds),
    ).slice(2)
    return { clientMs: ((user + system) * 1000) / runs, machinesMs }
  }

  /** Waits until no backup and no trial restore runs or is due. */
  async waitForBackups(): Promise<void> {
    const isIdle = `[[ ! $($client backup ls --format '{{.Next}}') =~ running|verifying|due ]]`
    await eventually(() => this.run(isIdle), timeoutMs, 1000)
  }

  /** The CPU time of the daemons, and of their programs that have exited. */
  daemonsMs(): number {
    return this.daemonPids.reduce((ms, pid) => ms + 1000 * secondsOf(pid), 0)
  }

  /** The CPU time of all processes in the machines' networks, and of their children that have exited. */
  #machinesMs(): number {
    const pids = this.engines.flatMap(
      ({ host }) => String(execFileSync('ip', ['netns', 'pids', host.name])).match(/\d+/g) ?? [],
    )
    return pids.reduce((ms, pid) => ms + 1000 * (orNull(() => secondsOf(Number(pid))) ?? 0), 0)
  }
}

const secondsOf = (pid: number): number => cpuSeconds(pid) + exitedChildrenSeconds(pid)

async function startEngines(
  count: number,
  dir: string,
  scope: AsyncDisposableStack,
): Promise<MeasuredCluster['engines']> {
  mkdirSync(dir)
  const addresses = Array.from({ length: count }, (_, at) => `${block}.${at + 1}`)
  const lan = scope.use(
    new Lan(
      basename(dir),
      addresses.map((address) => [address]),
    ),
  )
  const [first, ...others] = lan.hosts.map((host, at) => {
    const name = `n${at + 1}`
    const flags = [`--bip=198.19.${at}.1/24`, '--ip-forward=true']
    return new SwarmEngine({
      name,
      address: addresses[at] ?? '',
      host,
      dir: join(dir, name),
      flags,
    })
  })
  assert.ok(first)

  for (const engine of [first, ...others]) {
    scope.defer(() => engine.stop())
    await engine.start()
  }
  return [first, ...others]
}
