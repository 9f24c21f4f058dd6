// A cluster of many real daemons with the process runtime, each in a network namespace, for the
// benchmark `nodes` and for the test that an overload ends by itself.

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { orNull } from '#mesh/base/mesh-error.ts'
import { DaemonCluster, joinLine, runProgram, sleep, type Daemon } from '../daemon.ts'
import { eventually } from '../eventually.ts'
import { lines, ok, succeeded } from '../meshctl.ts'
import { Lan } from '../namespaces.ts'
import { CpuGroup } from './cpu-group.ts'
import { anonymousBytes, threadSeconds } from './process-cost.ts'

const block = '198.18.61'
const port = 8080
const managers = 3
/** For one step, such as a join. It is far beyond any target, so that a miss is measured too. */
const stepTimeoutMs = 360_000

/** What a node costs, with its daemon and both ingress processes. */
export interface NodeCost {
  readonly cores: number
  readonly anonymousBytes: number
  /** Sent and received. */
  readonly packetsPerSecond: number
}

/** Three managers and any number of workers, with a global service on a published port. */
export class ManyNodes implements AsyncDisposable {
  readonly cpu: CpuGroup
  readonly #scope = new AsyncDisposableStack()
  readonly #lan: Lan
  readonly #cluster: DaemonCluster

  /** @param program - The `meshd` to run. Default: that of the tests. */
  constructor(maxNodes: number, program?: string) {
    using scope = new DisposableStack()
    const addresses = Array.from({ length: maxNodes + 1 }, (_, at) => [`${block}.${at + 1}`])
    this.#lan = scope.use(new Lan('many', addresses))
    this.cpu = new CpuGroup()
    this.#scope.use(scope.move())
    this.#scope.use(this.cpu)
    this.#cluster = this.#scope.use(new DaemonCluster(block, { ...(program && { program }) }))
  }

  get daemons(): readonly Daemon[] {
    return this.#cluster.daemons
  }

  get workers(): readonly Daemon[] {
    return this.daemons.slice(managers)
  }

  get #first(): Daemon {
    return this.daemons[0] as Daemon
  }

  /** Adds nodes, each as soon as the one before it is a member. */
  async growTo(count: number): Promise<void> {
    while (this.daemons.length < count) {
      const at = this.daemons.length
      const role = at < managers ? 'manager' : 'worker'
      const line = at === 0 ? undefined : await eventually(() => joinLine(this.#first, role))
      const prefix = [...this.cpu.prefix, ...(this.#lan.hosts[at]?.prefix ?? [])]
      const daemon = this.#cluster.add({ prefix })
      daemon.start(line)
      await this.#waitFor(`${daemon.options.name} is a member`, async () => {
        const state = await ok(daemon, 'info', '--format', '{{.Swarm.LocalNodeState}}')
        return state === 'active'
      })
      if (at === managers - 1) await this.#createService()
    }
  }

  /** Kills every daemon and ingress, and starts all daemons at once. */
  async restartAll(): Promise<void> {
    await Promise.all(this.daemons.map((daemon) => daemon.killNode()))
    for (const daemon of this.daemons) daemon.start()
  }

  /** Waits until all nodes are ready, run their task, and answer every request of a round. */
  waitUntilServing(): Promise<void> {
    return this.#waitFor('all nodes serve', async () => {
      const count = this.daemons.length
      const states = await lines(this.#first, 'node', 'ls', '--format', '{{.Status}}')
      const replicas = await ok(this.#first, 'service', 'ls', '--format', '{{.Replicas}}')
      const isReady = states.every((state) => state === 'Ready') && replicas === `${count}/${count}`
      return isReady && (await this.countFailedRequests()) === 0
    })
  }

  /** Waits until all nodes together use less than `maxCores` for `seconds`, and serve after that. */
  async waitUntilQuiet(maxCores: number, seconds: number): Promise<void> {
    await this.waitUntilServing()
    await this.#waitFor('the cluster is quiet', async () => {
      const { cores } = await measureNodes(this.daemons, seconds)
      return cores * this.daemons.length < maxCores && (await this.countFailedRequests()) === 0
    })
  }

  /** Sends three requests to each node, without retries. Most of them go on to other nodes. */
  async countFailedRequests(daemons = this.daemons): Promise<number> {
    const urls = daemons.map(({ address }) => `http://${address}:${port}/?[1-3]`)
    const [program = '', ...prefix] = this.#lan.hosts.at(-1)?.prefix ?? []
    const curl = ['curl', '--silent', '--noproxy', '*', '--max-time', '5', '--fail-early']
    const { stdout } = await runProgram(program, [...prefix, ...curl, ...urls])
    return 3 * urls.length - stdout.split('\n').filter((line) => line === 'ok').length
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#scope.disposeAsync()
  }

  async #createService(): Promise<void> {
    const { dir } = this.#cluster
    writeFileSync(join(dir, 'index.html'), 'ok\n')
    const flags = ['--detach', '--name', 'web', '--mode', 'global', '--publish', `${port}:80`]
    const server = `exec busybox httpd -f -p $HOST:$PORT -h ${dir}`
    const task = ['--no-resolve-image', '--entrypoint', 'sh', 'any', '-c', server]
    // This checkout's `meshctl` may not work with the previous release.
    await succeeded(this.#first.docker('service', 'create', ...flags, ...task))
  }

  /** Like `waitFor`, but it polls slowly, and fails at once if a daemon has exited. */
  async #waitFor(description: string, check: () => Promise<boolean>): Promise<void> {
    const endMs = performance.now() + stepTimeoutMs
    while (!(await check().catch(() => false))) {
      const exited = this.daemons.find(({ isRunning }) => !isRunning)
      if (exited) throw new Error(`${exited.options.name} exited:\n${exited.log().slice(-2000)}`)
      if (performance.now() > endMs) throw new Error(`timed out until ${description}`)
      await sleep(500)
    }
  }
}

/** Measures the mean cost of some nodes for `seconds`. */
export async function measureNodes(daemons: readonly Daemon[], seconds: number): Promise<NodeCost> {
  const mean = (read: (daemon: Daemon) => number): number => sum(daemons.map(read)) / daemons.length
  const before = { atMs: performance.now(), cpu: mean(cpuSecondsOf), packets: mean(packetsOf) }
  await sleep(seconds * 1000)
  const passedSeconds = (performance.now() - before.atMs) / 1000
  return {
    cores: (mean(cpuSecondsOf) - before.cpu) / passedSeconds,
    anonymousBytes: mean((daemon) => sum(processesOf(daemon).map(anonymousBytes))),
    packetsPerSecond: (mean(packetsOf) - before.packets) / passedSeconds,
  }
}

const sum = (values: readonly number[]): number => values.reduce((total, each) => total + each, 0)

/** The daemon and its children. The small shell of its task is among them. */
const processesOf = ({ pid }: Daemon): number[] =>
  `${pid} ${readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8')}`
    .trim()
    .split(' ')
    .map(Number)

const cpuSecondsOf = (daemon: Daemon): number =>
  sum(processesOf(daemon).flatMap((pid) => orNull(() => threadSeconds(pid)) ?? []))

function packetsOf({ pid }: Daemon): number {
  const counters = /eth0:(.*)/.exec(readFileSync(`/proc/${pid}/net/dev`, 'utf8'))?.[1] ?? ''
  const fields = counters.trim().split(/\s+/).map(Number)
  return (fields[1] ?? Number.NaN) + (fields[9] ?? Number.NaN)
}
