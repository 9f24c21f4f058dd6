import { spawn, type ChildProcess } from 'node:child_process'
import { closeSync, mkdirSync, openSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { orNull } from '#mesh/base/mesh-error.ts'
import { formatPrettyLine } from '#platform/runtime/log/pretty-line.ts'
import { entryScripts } from '#platform/runtime/paths.ts'

/** The flags of `meshd dev`, as commander returns them. */
export interface DevFlags {
  /** The number of nodes, not yet parsed. */
  readonly nodes: string
  readonly runtime: 'docker' | 'process'
  readonly dockerSocket: string
  readonly allowHostCommands?: true
  readonly verbose?: true
}

/** Settings of one node of a `meshd dev` cluster. */
export interface DevNodeOptions extends DevFlags {
  /**
   * The node's number, from 1. It selects the name `node<index>` and the address `127.0.0.<index>`.
   */
  readonly index: number
  readonly baseDir: string
  /** The value of `--join`, or null for the first node. */
  readonly join: string | null
}

/** One node of a `meshd dev` cluster: a `meshd up` child process on its own loopback address. */
export class DevNode {
  readonly name: string
  readonly address: string
  readonly socketPath: string
  readonly logPath: string
  readonly #child: ChildProcess
  readonly #exited: Promise<void>

  constructor(options: DevNodeOptions) {
    this.name = `node${options.index}`
    this.address = `127.0.0.${options.index}`
    const dir = join(options.baseDir, this.name)
    mkdirSync(dir, { recursive: true, mode: 0o700 })
    this.socketPath = join(dir, 'meshd.sock')
    this.logPath = join(dir, 'meshd.log')
    this.#child = spawnDaemon(this, dir, options)
    this.#exited = new Promise((resolve) => this.#child.once('exit', () => resolve()))
  }

  get pid(): number | undefined {
    return this.#child.pid
  }

  get hasExited(): boolean {
    return this.#child.exitCode !== null || this.#child.signalCode !== null
  }

  /** Returns the last five lines of the node's log, which explain a failed start. */
  logTail(): string {
    const lines = readFileSync(this.logPath, 'utf8').trimEnd().split('\n').slice(-5)
    // The error that ends a daemon is not JSON.
    return lines.map((line) => orNull(() => formatPrettyLine(line).trimEnd()) ?? line).join('\n')
  }

  /** Sends SIGTERM, then SIGKILL after `graceMs`, and waits for the exit. */
  async stop(graceMs: number): Promise<void> {
    if (this.hasExited) return
    this.#child.kill('SIGTERM')
    const timer = setTimeout(() => this.#child.kill('SIGKILL'), graceMs)
    await this.#exited
    clearTimeout(timer)
  }
}

function spawnDaemon(node: DevNode, dir: string, options: DevNodeOptions): ChildProcess {
  const flags = ['up', '--name', node.name, '--data-dir', dir, '--socket', node.socketPath]
  flags.push('--listen-addr', node.address, '--runtime', options.runtime)
  flags.push('--docker-socket', options.dockerSocket, '--ingress-workers', '1')
  flags.push('--host-commands', options.allowHostCommands === true ? 'allow' : 'deny')
  // The nodes listen only on loopback, and start sooner without a launcher.
  flags.push('--ingress-user', 'root')
  const log = openSync(node.logPath, 'a', 0o600)
  const main = entryScripts.meshd
  // The token goes in the environment, because every user of the machine can read arguments.
  const joinEnv = options.join === null ? {} : { MESHD_JOIN: options.join }
  const child = spawn(process.execPath, [...process.execArgv, main, ...flags], {
    env: { ...process.env, ...joinEnv },
    // The daemon shuts down when this IPC channel closes, so it cannot outlive `meshd dev`.
    stdio: ['ignore', log, options.verbose === true ? 'inherit' : log, 'ipc'],
  })
  closeSync(log)
  return child
}
