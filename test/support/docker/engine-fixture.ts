import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { minorOf } from '#node/containers/docker/min-api-version.ts'
import { folderDirectories } from '#node/volumes/volume-files.ts'
import { DaemonCluster, sleep, waitUntilUp, type Daemon, type DaemonOptions } from '../daemon.ts'
import { getOver, type TestResponse } from '../http.ts'
import { NamespaceSockets } from '../namespace-sockets.ts'
import { Lan, type LanHost } from '../namespaces.ts'
import { LoopDisk } from '../volumes/loop-disk.ts'
import { EngineApiDouble } from './engine-api-double.ts'
import { LanEngine, type EngineKind } from './lan-engine.ts'
import { Registries } from './registry.ts'
import { SwarmApi } from './swarm-api.ts'

/** One node of the fixture. `engine` is null with the process runtime. */
export interface Machine {
  readonly name: string
  readonly daemon: Daemon
  readonly engine: LanEngine | null
  /** Holds the engine's volumes, the daemon's data and the backups that it stores, if the fixture has `diskMib`. */
  readonly disk?: LoopDisk
}

/**
 * An HTTP server to run as a task, how to reach it, and how to identify the task that responded.
 */
interface WebWorkload {
  readonly command: readonly string[]
  readonly connect: (host: string, port: number) => Promise<Socket>
  readonly taskOf: (response: TestResponse) => string
}

/** The machine of the external client. */
interface OutsideHost {
  readonly address: string
  /** The command that runs a program there. */
  readonly prefix: readonly string[]
  readonly sockets: NamespaceSockets
}

/** The result of `EngineFixture.get`. */
export interface WebResponse {
  readonly status: number
  /** Identifies the task that responded. */
  readonly task: string
}

const responseTimeoutMs = 5000

interface FixtureParts {
  readonly machines: readonly Machine[]
  readonly web: WebWorkload
  readonly dir: string
  readonly registries: Registries | null
  readonly initialContents: readonly string[]
  readonly outside?: OutsideHost
  readonly lan?: Lan
}

/** A cluster of three managers for the engine scenarios, and an external client of its ports. */
export class EngineFixture implements AsyncDisposable {
  readonly machines: readonly [Machine, Machine, Machine, ...Machine[]]
  /** Image and arguments of a task that serves HTTP on port 80. */
  readonly web: readonly string[]
  /** A scratch directory for the scenarios. */
  readonly dir: string
  readonly #parts: FixtureParts
  readonly #scope: AsyncDisposableStack

  private constructor(parts: FixtureParts, scope: AsyncDisposableStack) {
    this.machines = parts.machines as EngineFixture['machines']
    this.web = parts.web.command
    this.dir = parts.dir
    this.#parts = parts
    this.#scope = scope
  }

  /** Starts three nodes with the `process` runtime on one block of loopback addresses. */
  static async ofProcesses(block: string): Promise<EngineFixture> {
    await using scope = new AsyncDisposableStack()
    const cluster = scope.use(new DaemonCluster(block))
    const daemons = await cluster.startManagers(3)
    const machines = daemons.map((daemon) => ({ ...named(daemon), engine: null }))
    const parts = { machines, web: whoami, dir: cluster.dir, registries: null, initialContents: [] }
    return new EngineFixture(parts, scope.move())
  }

  /**
   * A machine for each kind of engine, each in a network namespace, and one more with
   * the registries and the clients. The engine with the containerd store is given the API of Engine 29.
   *
   * @param programDirs - For each daemon, a directory to put first on its PATH.
   */
  static async ofEngines(
    kinds: readonly [EngineKind, EngineKind, EngineKind, ...EngineKind[]],
    {
      diskMib,
      hasImagesOnDisk = false,
      engineFlags = [],
      place,
      ...daemons
    }: Pick<DaemonOptions, 'program' | 'flags'> & {
      diskMib?: number
      /** The disk holds the engine's whole data root, and not the daemon's data. */
      hasImagesOnDisk?: boolean
      engineFlags?: readonly string[]
      /** Changes the network of the machine with this number, from 1. Default: a manager on the LAN. */
      place?: (lan: Lan, number: number) => { role: 'manager' | 'worker'; address?: string }
    } = {},
    programDirs: readonly string[] = [],
  ): Promise<EngineFixture> {
    const net = '198.18.80'
    await using scope = new AsyncDisposableStack()
    const addresses = Array.from({ length: kinds.length + 1 }, (_, at) => `${net}.${at + 1}`)
    const outsideAddress = addresses.at(-1) as string
    const dir = mkdtempSync(join(tmpdir(), 'eng-'))
    scope.defer(() => rmSync(dir, { recursive: true, force: true, maxRetries: 5 }))
    const hostsAt = addresses.map((address) => [address])
    const lan = scope.use(new Lan('engines', hostsAt))
    const outside = lan.hosts.at(-1) as LanHost
    const registries = scope.use(new Registries({ on: outside, address: outsideAddress, dir }))
    const places = kinds.map((_, at) => place?.(lan, at + 1))
    const disks = new Map<string, LoopDisk>()
    const engines = kinds.map((kind, at) => {
      const host = lan.hosts[at] as LanHost
      const name = `n${at + 1}`
      if (diskMib !== undefined) {
        const disk = scope.use(new LoopDisk(join(dir, `${name}-disk`), diskMib))
        linkTo(disk, join(dir, name, hasImagesOnDisk ? 'data' : 'data/volumes'))
        disks.set(name, disk)
      }
      // Without forwarding, host-mode ports would be reachable only from the machine itself.
      const flags = [`--bip=198.18.${81 + at}.1/24`, '--live-restore', '--ip-forward=true']
      flags.push(`--insecure-registry=${net}.0/24`, ...engineFlags)
      if (at === 1) flags.push('--node-generic-resource=gpu=a', '--node-generic-resource=gpu=b')
      return new LanEngine({ name, host, dir: join(dir, name), flags, kind })
    })
    scope.defer(async () => {
      await Promise.all(engines.map((engine) => engine.stop()))
    })
    await Promise.all([registries.start(), ...engines.map((engine) => engine.start())])
    await engines[0]?.docker('run', '-d', '--name', 'bystander', 'busybox', 'sleep', '3600')
    const initialContents = await Promise.all(engines.map(contentsOf))
    const apiSockets = new Map<LanEngine, string>()
    for (const engine of engines.filter(({ kind }) => kind === 'current-containerd')) {
      apiSockets.set(engine, scope.use(await startEngine29Api(engine)).socket)
    }
    const { clientConfigDir: clientConfig } = registries
    const cluster = scope.use(
      new DaemonCluster(net, { ...daemons, runtime: 'docker', clientConfig }),
    )
    const startNode = async (engine: LanEngine): Promise<Machine> => {
      const dockerSocket = apiSockets.get(engine) ?? engine.socket
      const programDir = programDirs[engines.indexOf(engine)]
      const env = programDir ? ['env', `PATH=${programDir}:${process.env['PATH']}`] : []
      const disk = disks.get(engine.name)
      if (disk !== undefined && !hasImagesOnDisk) {
        for (const name of ['data', 'data-backups']) {
          linkTo(disk, join(cluster.dir, engine.name, name))
        }
      }
      const { role = 'manager', address } = places[engines.indexOf(engine)] ?? {}
      const daemon = await cluster.startNode(role, {
        ...(address && { address }),
        prefix: [...engine.host.prefix, ...env],
        dockerSocket,
      })
      return { ...named(daemon), engine, ...(disk && { disk }) }
    }
    const first = await startNode(engines[0] as LanEngine)
    const machines = [first, ...(await Promise.all(engines.slice(1).map(startNode)))]
    const sockets = scope.use(new NamespaceSockets(outside.prefix))
    const web = busyboxWeb(sockets, outsideAddress)
    return new EngineFixture(
      {
        machines,
        web,
        dir,
        registries,
        initialContents,
        lan,
        outside: { address: outsideAddress, prefix: outside.prefix, sockets },
      },
      scope.move(),
    )
  }

  /** The test registries. Only a fixture with engines has them. */
  get registries(): Registries {
    assert.ok(this.#parts.registries)
    return this.#parts.registries
  }

  /** The machines' network. Only a fixture with engines has it. */
  get lan(): Lan {
    assert.ok(this.#parts.lan)
    return this.#parts.lan
  }

  /** Only a fixture with engines has this machine. */
  get outside(): OutsideHost {
    assert.ok(this.#parts.outside)
    return this.#parts.outside
  }

  /**
   * Asserts that each engine has only the containers, volumes and networks that it had at first.
   */
  async assertNothingLeft(): Promise<void> {
    const engines = this.machines.map(({ engine }) => engine)
    const current = engines.map((engine) => (engine === null ? [] : [contentsOf(engine)]))
    assert.deepEqual(await Promise.all(current.flat()), this.#parts.initialContents)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#scope.disposeAsync()
  }

  /** Calls a node's API directly, which is cheaper than spawning meshctl. */
  async withClient<T>({ daemon }: Machine, action: (client: MeshClient) => Promise<T>): Promise<T> {
    using client = new MeshClient({ kind: 'unix', path: daemon.socketPath })
    return await action(client)
  }

  /** Connects from the external client. The socket is closed with the fixture at the latest. */
  connect({ daemon }: Machine, port: number): Promise<Socket> {
    return this.#parts.web.connect(daemon.address, port)
  }

  /** Sends one HTTP request from the external client, on a new connection. */
  async get(machine: Machine, port: number): Promise<WebResponse> {
    const response = await getOver(await this.connect(machine, port), {}, responseTimeoutMs)
    return { status: response.status, task: this.#parts.web.taskOf(response) }
  }

  /** Whether a connection to the port is refused. */
  async isRefused(machine: Machine, port: number): Promise<boolean> {
    try {
      await this.get(machine, port)
      return false
    } catch (error) {
      return String(error).includes('ECONNREFUSED')
    }
  }

  /**
   * Kills the node's daemon, ingress, engine and containers without warning. A machine with a disk first
   * loses its link and all unsynced data, so that no peer gets a FIN and no process gets to flush.
   */
  async cutPower(machine: Machine): Promise<void> {
    const { daemon, engine, disk } = machine
    if (disk !== undefined) {
      this.setPlugged(machine, false)
      process.kill(-daemon.pid, 'SIGSTOP')
      disk.cutPower()
    }
    await Promise.all([daemon.killNode(), engine?.kill()])
    if (disk === undefined || engine === null) return
    await engine.killOtherProcesses()
    disk.remount(engine.prefix)
  }

  /** Drops all packets from and to the machine for this long. Its link stays up. */
  async silence(machine: Machine, durationMs: number): Promise<void> {
    const { lan } = this
    const number = this.machines.indexOf(machine) + 1
    lan.setSilent(number, true)
    await sleep(durationMs)
    lan.setSilent(number, false)
  }

  /** Disconnects the machine from the network, until the result is disposed. */
  unplug(machine: Machine): Disposable {
    this.setPlugged(machine, false)
    return { [Symbol.dispose]: () => this.setPlugged(machine, true) }
  }

  /** Pulls or plugs in the machine's cable. Only a fixture with engines has cables. */
  setPlugged(machine: Machine, isPlugged: boolean): void {
    this.lan.setPlugged(this.machines.indexOf(machine) + 1, isPlugged)
  }

  async powerOn(machine: Machine): Promise<void> {
    const { daemon, engine, disk } = machine
    if (disk !== undefined) this.setPlugged(machine, true)
    await engine?.restart()
    daemon.start()
    await waitUntilUp(daemon)
  }

  /** Leaves a machine with only its engine, its images and the backups that it stores. */
  async erase({ daemon, engine, disk }: Machine): Promise<void> {
    assert.ok(engine)
    await daemon.killNode()
    const data = join(daemon.options.dir, 'data')
    for (const name of readdirSync(data)) rmSync(join(data, name), { recursive: true })
    const list = async (...args: string[]): Promise<string[]> =>
      (await engine.docker(...args)).split('\n').filter(Boolean)
    for (const id of await list('ps', '-aq')) await engine.docker('rm', '-f', id)
    for (const name of await list('volume', 'ls', '-q')) {
      // The engine refuses to remove data that lies behind a link, as a disk does.
      if (disk) rmSync(join(engine.volumeDir(name), '_data'), { recursive: true, force: true })
      await engine.docker('volume', 'rm', name)
    }
    rmSync(folderDirectories(join(engine.volumeDir('any'), '../..')), {
      recursive: true,
      force: true,
    })
    await engine.docker('network', 'prune', '-f')
  }

  /** Returns the sorted ids of the service's containers, as the machine's engine lists them. */
  async containers({ engine }: Machine, service: string, filter: ContainerFilter = 'running') {
    assert.ok(engine)
    const label = [`com.docker.swarm.service.name=${service}`]
    const filters = encodeURIComponent(JSON.stringify({ label }))
    const query = `all=${filter === 'all'}&filters=${filters}`
    const body = await new SwarmApi(engine.socket).call('GET', `/containers/json?${query}`)
    return (JSON.parse(body) as { readonly Id: string }[]).map(({ Id }) => Id).toSorted()
  }

  /**
   * Sends requests to `machines` continuously, without retries, while `action` runs. Returns the
   * requests that failed.
   *
   * @param pauseMs - The time between a response and the next request to the same machine.
   */
  async underLoad(
    port: number,
    machines: readonly Machine[],
    action: () => Promise<void>,
    pauseMs: number = 20,
  ): Promise<readonly FailedRequest[]> {
    const startedMs = performance.now()
    const failures: FailedRequest[] = []
    let isDone = false
    let served = 0
    const runClient = async (machine: Machine): Promise<void> => {
      while (!isDone) {
        const atMs = performance.now() - startedMs
        try {
          const { status } = await this.get(machine, port)
          assert.equal(status, 200)
          served++
        } catch (error) {
          failures.push({ atMs, node: machine.name, reason: String(error) })
        }
        await sleep(pauseMs)
      }
    }
    const clients = Promise.all(machines.map(runClient))
    try {
      await action()
    } finally {
      isDone = true
      await clients
    }
    assert.ok(served > 10, `only ${served} requests succeeded`)
    return failures
  }
}

/** Puts a new directory on a disk. */
function linkTo(disk: LoopDisk, path: string): void {
  mkdirSync(dirname(path), { recursive: true })
  symlinkSync(mkdtempSync(join(disk.path, 'dir-')), path)
}

async function startEngine29Api(engine: LanEngine): Promise<EngineApiDouble> {
  const { socket } = engine
  const version = await new SwarmApi(socket).call('GET', '/version')
  const maxMinor = minorOf((JSON.parse(version) as { readonly ApiVersion: string }).ApiVersion)
  return EngineApiDouble.start(`${socket}.29`, { socket, maxMinor })
}

/** Much cheaper than whoami, whose image would have to be built on three engines. */
const busyboxWeb = (sockets: NamespaceSockets, from: string): WebWorkload => ({
  command: ['busybox', 'sh', '-c', 'hostname >/tmp/index.html && exec httpd -f -p 80 -h /tmp'],
  connect: (host, port) => sockets.connect({ from, host, port }),
  taskOf: ({ body }) => body.trim(),
})

const whoami: WebWorkload = {
  command: ['meshd/whoami'],
  async connect(host, port) {
    const socket = connect({ host, port })
    await once(socket, 'connect')
    return socket
  },
  taskOf: ({ fields }) => fields['task'] ?? '',
}

/** A request that failed in `underLoad`. `atMs` counts from the start of the load. */
export interface FailedRequest {
  readonly atMs: number
  readonly node: string
  readonly reason: string
}

/**
 * Lists an engine's containers with their start time and restart count, its volumes and networks.
 */
async function contentsOf(engine: LanEngine): Promise<string> {
  const ids = (await engine.docker('ps', '-aq')).split('\n').filter((id) => id !== '')
  const format = '{{.Name}} {{.State.Status}} {{.State.StartedAt}} {{.RestartCount}}'
  return [
    ids.length === 0 ? '' : await engine.docker('inspect', '--format', format, ...ids),
    await engine.docker('volume', 'ls', '-q'),
    // Networks are compared by name, because the engine recreates its default bridge at each start.
    // The task network is left out: it stays for as long as the node is a member.
    (await engine.docker('network', 'ls', '--format', '{{.Name}}')).replace(
      /^meshd-[\w-]+\n/gm,
      '',
    ),
  ].join('\n')
}

/** `all` includes containers that have stopped or never started. */
type ContainerFilter = 'running' | 'all'

const named = (daemon: Daemon): Pick<Machine, 'name' | 'daemon'> => ({
  name: daemon.options.name,
  daemon,
})
