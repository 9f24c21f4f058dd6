import assert from 'node:assert/strict'
import { spawn, type ChildProcess } from 'node:child_process'
import { closeSync, mkdirSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { runProgram } from '../daemon.ts'
import {
  killByPidFile,
  endProcess,
  killShims,
  importBusybox,
  waitForDockerd,
} from './docker-engine.ts'
import { eventually } from '../eventually.ts'
import { inRunnerNetwork, type LanHost } from '../namespaces.ts'

/**
 * `system` is the installed dockerd (20.10 on Debian 12). The others are Engine 28 from
 * `unpack-engine.sh`, with the classic image store or the containerd store, the default from 29.
 */
export type EngineKind = 'system' | 'current' | 'current-containerd'

let currentEngineDir: Promise<string> | null = null

/** The directory with the current engine's programs; they are downloaded once per machine. */
function findCurrentEngine(): Promise<string> {
  const command = inRunnerNetwork(join(import.meta.dirname, 'unpack-engine.sh'))
  currentEngineDir ??= runProgram('env', command, { timeoutMs: 300_000 }).then((output) => {
    assert.equal(output.code, 0, output.stderr)
    return output.stdout.trim()
  })
  return currentEngineDir
}

/** Where and how a `LanEngine` runs. */
export interface LanEngineOptions {
  readonly name: string
  /** The network namespace that the engine runs in, with its interfaces and firewall rules. */
  readonly host: LanHost
  readonly dir: string
  /** Additional flags for dockerd. */
  readonly flags: readonly string[]
  /** With a session, dockerd gets the same share of a busy CPU as a daemon, but outlives a killed test. */
  readonly hasOwnSession?: true
  /** Default: `system`. */
  readonly kind?: EngineKind
}

/**
 * A dockerd in separate network, UTS and mount namespaces, which stands in for another machine. It
 * does not touch the real machine's network.
 */
export class LanEngine {
  readonly name: string
  readonly socket: string
  readonly host: LanHost
  #kind: EngineKind
  readonly #options: LanEngineOptions
  /** A process that keeps the UTS and mount namespaces alive across engine restarts. */
  #holder: ChildProcess | null = null
  #daemon: ChildProcess | null = null

  constructor(options: LanEngineOptions) {
    this.name = options.name
    this.host = options.host
    this.socket = join(options.dir, 'docker.sock')
    this.#options = options
    this.#kind = options.kind ?? 'system'
  }

  get kind(): EngineKind {
    return this.#kind
  }

  /** The command that runs a program in the engine's namespaces. */
  get prefix(): readonly string[] {
    const user = this.host.hasUserNamespace ? ['--user'] : []
    return ['nsenter', '--target', String(this.#holder?.pid), '--mount', '--uts', '--net', ...user]
  }

  /** The names of the machine's network interfaces. */
  get interfaces(): string[] {
    return readFileSync(`/proc/${this.#holder?.pid}/net/dev`, 'utf8').match(/\S+(?=:)/g) ?? []
  }

  /** The engine's directory of the volume `name`. */
  volumeDir(name: string): string {
    return join(this.#options.dir, 'data/volumes', name)
  }

  async start(): Promise<void> {
    const { dir } = this.#options
    mkdirSync(dir, { recursive: true })
    if (this.#holder === null) await this.createNamespaces()
    await this.#run()
    importBusybox({ dir, socket: this.socket, tag: 'busybox:latest' })
  }

  /** Runs the docker CLI against this engine and returns its output. */
  async docker(...argv: string[]): Promise<string> {
    const { code, stdout, stderr } = await runProgram('docker', [
      '-H',
      `unix://${this.socket}`,
      ...argv,
    ])
    assert.equal(code, 0, `docker ${argv.join(' ')}: ${stderr}`)
    return stdout.trimEnd()
  }

  /** Simulates a power cut: kills dockerd and its containers. */
  async kill(): Promise<void> {
    if (this.#daemon !== null) await endProcess(this.#daemon, 'SIGKILL')
    // Kill the shims before containerd, so that it records their exit. Otherwise the next
    // containerd searches for them.
    killShims(this.#options.dir)
    await sleep(500)
    await this.#end('SIGKILL')
  }

  /** Kills what else runs on the machine, such as a restic or an rsync in a process group of its own. */
  async killOtherProcesses(): Promise<void> {
    const { stdout } = await runProgram('ip', ['netns', 'pids', this.host.name])
    const pids = stdout.split('\n').filter((pid) => pid !== '' && pid !== `${this.#holder?.pid}`)
    if (pids.length > 0) await runProgram('sh', ['-c', `kill -9 ${pids.join(' ')}`])
  }

  /** Simulates a crash of dockerd. Containers and their shims keep running. */
  crash(): Promise<void> {
    return this.#end('SIGKILL')
  }

  /** Stops dockerd in an orderly way, until `restart`. */
  shutDown(): Promise<void> {
    return this.#end('SIGTERM')
  }

  /** Suspends dockerd until `resume`. Its containers keep running. */
  hang(): void {
    this.#daemon?.kill('SIGSTOP')
  }

  resume(): void {
    this.#daemon?.kill('SIGCONT')
  }

  /** Tries twice, because dockerd sometimes hangs when it starts after a crash. */
  async restart(): Promise<void> {
    try {
      await this.#run()
    } catch {
      await this.#end('SIGKILL')
      await this.#run()
    }
  }

  /** Replaces the system's engine by the current one, on the same data, as a package upgrade does. */
  async upgrade(): Promise<void> {
    await this.#end('SIGTERM')
    this.#kind = 'current'
    await this.#run()
  }

  async stop(): Promise<void> {
    await this.#end('SIGTERM')
    killShims(this.#options.dir)
    if (this.#holder !== null) await endProcess(this.#holder, 'SIGKILL')
    this.#holder = null
  }

  /** Creates the namespaces alone, so that a test can mount something there before `restart`. */
  async createNamespaces(): Promise<void> {
    // Swarm networks keep state in this directory, regardless of --exec-root.
    mkdirSync('/var/run/docker', { recursive: true })
    const { host, name } = this.#options
    const script = `mount -t tmpfs tmpfs /var/run/docker && busybox hostname ${name} && echo held && exec busybox sleep 86400`
    const argv = [...host.prefix, 'unshare', '--mount', '--uts', 'sh', '-c', script]
    const [file = '', ...args] = argv
    const holder = spawn(file, args, { stdio: ['ignore', 'pipe', 'inherit'] })
    this.#holder = holder
    let output = ''
    holder.stdout.on('data', (part: Buffer) => (output += part.toString()))
    await eventually(() => {
      assert.match(output, /held/)
      return Promise.resolve()
    })
  }

  async #run(): Promise<void> {
    const { dir, flags } = this.#options
    const env = { ...process.env }
    if (this.#kind !== 'system') {
      env['PATH'] = [await findCurrentEngine(), env['PATH']].join(delimiter)
    }
    const features = { 'containerd-snapshotter': this.#kind === 'current-containerd' }
    writeFileSync(join(dir, 'daemon.json'), JSON.stringify({ features }))
    const log = openSync(join(dir, 'dockerd.log'), 'a')
    rmSync(join(dir, 'docker.pid'), { force: true })
    const [, ...namespaces] = this.prefix
    const paths = [
      `--config-file=${join(dir, 'daemon.json')}`,
      `--host=unix://${this.socket}`,
      `--data-root=${join(dir, 'data')}`,
      `--exec-root=${join(dir, 'exec')}`,
      `--pidfile=${join(dir, 'docker.pid')}`,
    ]
    const argv = [
      ...namespaces,
      ...(this.#options.hasOwnSession ? ['setsid'] : []),
      'dockerd',
      ...paths,
      '--ip-forward=false',
      '--userland-proxy=false',
    ]
    this.#daemon = spawn('nsenter', [...argv, ...flags], { env, stdio: ['ignore', log, log] })
    closeSync(log)
    await waitForDockerd(this.#daemon, this.socket, dir)
  }

  async #end(signal: NodeJS.Signals): Promise<void> {
    if (this.#daemon !== null) await endProcess(this.#daemon, signal)
    this.#daemon = null
    // Its containerd is orphaned now, and the next dockerd could not use it.
    killByPidFile(join(this.#options.dir, 'exec/containerd/containerd.pid'))
  }
}
