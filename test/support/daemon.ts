// Real `meshd` processes for end-to-end tests: one node (`Daemon`) and a cluster on loopback
// addresses.

import { execFile, spawn, type ChildProcess } from 'node:child_process'
import {
  closeSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
} from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { waitFor } from './eventually.ts'
import { meshctl } from './fakes/fake-io.ts'

const root = join(import.meta.dirname, '../..')
const clientTimeoutMs = 120_000

export interface ProgramOutput {
  readonly code: number
  readonly stdout: string
  readonly stderr: string
}

/**
 * Runs a program until it exits. Never rejects: a signal, a timeout or a failed start gives code
 * 255. After a timeout, the last line of `stderr` says so.
 */
export function runProgram(
  file: string,
  args: readonly string[],
  options: { readonly timeoutMs?: number; readonly env?: NodeJS.ProcessEnv } = {},
): Promise<ProgramOutput> {
  const env = { ...process.env, ...options.env }
  const limits = { timeout: options.timeoutMs ?? clientTimeoutMs, maxBuffer: 32 << 20, env }
  return new Promise((resolve) => {
    execFile(file, [...args], limits, (error, stdout, stderr) => {
      const code = error === null ? 0 : typeof error.code === 'number' ? error.code : 255
      const timeout = error?.killed ? `${file} timed out after ${limits.timeout / 1000} s\n` : ''
      resolve({ code, stdout, stderr: stderr + timeout })
    })
  })
}

export interface DaemonOptions {
  readonly name: string
  readonly address: string
  readonly dir: string
  readonly join?: string
  readonly runtime?: 'docker' | 'process'
  readonly dockerSocket?: string
  readonly flags?: readonly string[]
  /** The `meshd` to run. Default: that of the checkout. */
  readonly program?: string
  /** A command that the daemon is run under, such as `nsenter --net=…`. */
  readonly prefix?: readonly string[]
  /** `DOCKER_CONFIG` for this daemon's clients. It holds the registry logins. */
  readonly clientConfig?: string
}

/** One real `meshd up`, in a process group of its own so that a whole node can be killed at once. */
export class Daemon {
  readonly options: DaemonOptions
  readonly socketPath: string
  readonly logPath: string
  /** The `meshd` of the next start. */
  program: string
  #child: ChildProcess | null = null

  constructor(options: DaemonOptions) {
    this.options = options
    this.program = options.program ?? process.env['MESH_TEST_DAEMON'] ?? join(root, 'bin/meshd')
    mkdirSync(options.dir, { recursive: true })
    this.socketPath = join(options.dir, 'meshd.sock')
    this.logPath = join(options.dir, 'meshd.log')
  }

  get address(): string {
    return this.options.address
  }

  get isRunning(): boolean {
    const child = this.#child
    return child !== null && child.exitCode === null && child.signalCode === null
  }

  /** Null while the process runs, and if a signal ended it. */
  get exitCode(): number | null {
    return this.#child?.exitCode ?? null
  }

  get pid(): number {
    return this.#child?.pid ?? -1
  }

  /** Starts the process. `extraFlags` apply to this start only. */
  start(joinLine?: string, extraFlags: readonly string[] = []): void {
    const { address, dir, name, runtime = 'process', dockerSocket, flags = [] } = this.options
    const command = [this.program, 'up', '--name', name, '--data-dir', join(dir, 'data')]
    command.push('--socket', this.socketPath, '--runtime', runtime)
    if (!flags.includes('--listen-addr')) command.push('--listen-addr', address)
    const hasWorkers = [...flags, ...extraFlags].includes('--ingress-workers')
    if (!hasWorkers) command.push('--ingress-workers', '1')
    // Confinement takes one more start of Node for each ingress, so only clusters on engines have it.
    const hasUser = [...flags, ...extraFlags].includes('--ingress-user')
    if (runtime === 'process' && !hasUser && this.options.program === undefined) {
      command.push('--ingress-user', 'root')
    }
    command.push(...flags, ...extraFlags)
    if (dockerSocket !== undefined) command.push('--docker-socket', dockerSocket)
    if (joinLine !== undefined) command.push('--join', joinLine)
    const [file, ...args] = [...(this.options.prefix ?? []), ...command]
    const log = openSync(this.logPath, 'a')
    this.#child = spawn(file as string, args, { detached: true, stdio: ['ignore', log, log] })
    closeSync(log)
  }

  /** Sends SIGKILL to the daemon, its ingress and the rest of its process group. */
  killNode(): Promise<void> {
    return this.#killGroup('SIGKILL')
  }

  /** Sends SIGKILL to the daemon only. The ingress keeps running. */
  async killDaemon(): Promise<void> {
    const exited = this.exited()
    this.#child?.kill('SIGKILL')
    await exited
  }

  async stop(): Promise<void> {
    const exited = this.exited()
    this.#child?.kill('SIGTERM')
    const timer = setTimeout(() => void this.#killGroup('SIGKILL'), 20_000)
    await exited
    clearTimeout(timer)
    // The ingress exits with its daemon. This removes anything that a failed test left running.
    await this.#killGroup('SIGKILL')
  }

  exited(): Promise<void> {
    const child = this.#child
    if (child === null || !this.isRunning) return Promise.resolve()
    return new Promise((resolve) => child.once('exit', () => resolve()))
  }

  log(): string {
    return readFileSync(this.logPath, 'utf8')
  }

  /**
   * Runs `meshctl` in this process. Tests poll often, and a process per call would load the
   * machine.
   */
  async meshctl(...args: string[]): Promise<ProgramOutput> {
    const interrupt = AbortSignal.timeout(clientTimeoutMs)
    const options = { speedup: 1, env: { ...process.env, ...this.#clientEnv }, interrupt }
    const { code, out, err } = await meshctl(this.socketPath, args, options)
    return { code, stdout: out, stderr: err }
  }

  /** The real docker CLI against this daemon's socket. */
  docker(...args: string[]): Promise<ProgramOutput> {
    return runProgram('docker', ['-H', `unix://${this.socketPath}`, ...args], {
      env: this.#clientEnv,
    })
  }

  get #clientEnv(): Record<string, string> {
    const { clientConfig } = this.options
    return clientConfig === undefined ? {} : { DOCKER_CONFIG: clientConfig }
  }

  async #killGroup(signal: NodeJS.Signals): Promise<void> {
    const exited = this.exited()
    try {
      process.kill(-this.pid, signal)
    } catch {
      // The group has already exited.
    }
    await exited
  }
}

type Role = 'manager' | 'worker'

/**
 * Reserves a block of loopback addresses, such as `127.1.7`, until this process ends. The lock is an
 * abstract socket, which the kernel scopes to the network namespace, like the addresses.
 */
export function reserveAddressBlock(): string {
  for (let number = 0; number < 256; number++) {
    const block = `127.1.${number}`
    const lock = createServer().on('error', () => {})
    if (lock.listen(`\0meshd-test-${block}`).unref().listening) return block
  }
  throw new Error('no block of loopback addresses is free')
}

/** Daemons on the loopback addresses of one block. Their files are in one temporary folder. */
export class DaemonCluster implements AsyncDisposable {
  readonly dir: string
  readonly daemons: Daemon[] = []
  readonly #block: string
  readonly #defaults: Partial<DaemonOptions>

  /** @param block - The first three bytes of the nodes' addresses, which end in 1, 2 and so on. */
  constructor(block = reserveAddressBlock(), defaults: Partial<DaemonOptions> = {}) {
    this.#block = block
    this.#defaults = defaults
    this.dir = mkdtempSync(join(tmpdir(), 'meshd-e2e-'))
  }

  add(overrides: Partial<DaemonOptions> = {}): Daemon {
    const number = this.daemons.length + 1
    const name = `n${number}`
    const address = `${this.#block}.${number}`
    const dir = join(this.dir, name)
    const daemon = new Daemon({ ...this.#defaults, name, address, dir, ...overrides })
    this.daemons.push(daemon)
    return daemon
  }

  /** Starts a cluster of `count` managers. */
  startManagers(count: number): Promise<Daemon[]> {
    return this.startNodes(...Array.from({ length: count }, () => 'manager' as const))
  }

  /** Starts one node per role: the cluster's first node alone, the others in parallel. */
  async startNodes<Roles extends Role[]>(
    ...roles: Roles
  ): Promise<{ [At in keyof Roles]: Daemon }> {
    const started = this.daemons.length === 0 ? [await this.startNode('manager')] : []
    const joining = roles.slice(started.length).map((role) => this.startNode(role))
    return [...started, ...(await Promise.all(joining))] as { [At in keyof Roles]: Daemon }
  }

  async startNode(role: Role, overrides: Partial<DaemonOptions> = {}): Promise<Daemon> {
    const [first] = this.daemons
    const daemon = this.add(overrides)
    daemon.start(first === undefined ? undefined : await joinLine(first, role))
    await waitUntilUp(daemon)
    return daemon
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.daemons.map((daemon) => daemon.stop()))
    const bugs = this.daemons.flatMap(loggedBugsOf)
    rmSync(this.dir, { recursive: true, force: true })
    if (bugs.length > 0) throw new Error(`a controller has logged a bug:\n${bugs.join('\n')}`)
  }
}

/**
 * Returns the errors that the daemon's controllers have logged, except those of a disk that a test made
 * fail. A bug in a controller does not end the daemon, so a test would otherwise not notice it.
 */
function loggedBugsOf(daemon: Daemon): string[] {
  const lines = existsSync(daemon.logPath) ? daemon.log().split('\n') : []
  const bug = /(?:"level":50\b| ERROR ).*cannot reconcile/
  return lines.filter((line) => bug.test(line) && !/\b(?:ENOSPC|EIO|EROFS)\b/.test(line))
}

export async function joinLine(manager: Daemon, role: Role): Promise<string> {
  const { stdout, stderr, code } = await manager.meshctl('swarm', 'join-token', '-q', role)
  if (code !== 0) throw new Error(`no join token: ${stderr}`)
  return `${stdout.trim()}@${manager.address}:2377`
}

/**
 * Waits until the daemon is an active member. On a busy machine, loading the code can take 30 s.
 */
export function waitUntilUp(daemon: Daemon): Promise<void> {
  return waitFor(`${daemon.options.name} is up`, async () => {
    if (!daemon.isRunning) throw new Error(`the daemon exited:\n${daemon.log().slice(-2000)}`)
    const { stdout, code } = await daemon.meshctl('info', '--format', '{{.Swarm.LocalNodeState}}')
    return code === 0 && stdout.trim() === 'active'
  })
}

export const sleep = (ms: number): Promise<void> =>
  new Promise((resolve) => setTimeout(resolve, ms))
