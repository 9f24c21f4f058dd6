// The machines of the benchmarks that run commands, and the CPU time that a command line costs on them.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { basename, join } from 'node:path'
import { orNull } from '#mesh/base/mesh-error.ts'
import { DaemonCluster, runProgram, type Daemon } from '#test/support/daemon.ts'
import { SwarmEngine } from '#test/support/docker/swarm-engines.ts'
import { eventually } from '#test/support/eventually.ts'
import { cpuSeconds, exitedChildrenSeconds } from '#test/support/load/process-cost.ts'
import { Lan } from '#test/support/namespaces.ts'
import { formSwarm } from '../stack.ts'

const block = '198.18.95'
const timeoutMs = 1_800_000

/** The flag for a backup target whose schedule starts no run during a benchmark. */
export const neverScheduled = `--schedule '0 0 29 2 *'`

/** The CPU time of one run of a command line. */
export interface Cost {
  readonly clientMs: number
  readonly machinesMs: number
}

/** A cluster of meshd or a Swarm, with its own client. */
export class MeasuredCluster {
  /** The first one is the manager. */
  readonly engines: readonly [SwarmEngine, ...SwarmEngine[]]
  /** The folder of the engines and of the client's files. */
  readonly dir: string
  /** The daemons of meshd, in the order of their engines. A peer has none. */
  readonly #daemons: readonly Daemon[]
  readonly #env: NodeJS.ProcessEnv

  private constructor(
    dir: string,
    engines: MeasuredCluster['engines'],
    env: NodeJS.ProcessEnv,
    daemons: readonly Daemon[] = [],
  ) {
    this.dir = dir
    this.engines = engines
    this.#daemons = daemons
    const MESH_HOST = daemons[0] && `unix://${daemons[0].socketPath}`
    this.#env = { ...env, MESH_HOST, DOCKER_CONFIG: dir, volumes: engines[0].volumeDir('') }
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

    const client = join(release, 'bin/meshctl')
    return new MeasuredCluster(dir, engines, { client, XDG_RUNTIME_DIR: dir }, cluster.daemons)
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
    return new MeasuredCluster(dir, engines, { client: 'docker', DOCKER_HOST })
  }

  /** Adds variables to the environment of later scripts. */
  setEnv(variables: NodeJS.ProcessEnv): void {
    Object.assign(this.#env, variables)
  }

  /** Cuts the power of the manager of two nodes, and returns the worker as a cluster. */
  async loseManager(): Promise<MeasuredCluster> {
    const [manager, worker] = this.engines
    assert.ok(worker)
    await this.#daemons[0]?.killNode()
    await manager.kill()
    return new MeasuredCluster(this.dir, [worker], this.#env, this.#daemons.slice(1))
  }

  /**
   * Runs a shell script in `dir` and in the manager's network, and returns its output. `$client` is meshctl
   * or docker, and `$volumes` the folder with the manager's volumes.
   */
  async run(script: string): Promise<string> {
    const shell = ['env', `--chdir=${this.dir}`, 'bash', '-e', '-o', 'pipefail', '-c', script]
    const [file = '', ...args] = [...this.engines[0].host.prefix, ...shell]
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
