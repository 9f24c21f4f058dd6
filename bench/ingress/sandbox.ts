import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathOf } from './programs.ts'

const exitTimeoutMs = 10_000

/**
 * A temporary folder and child processes that are removed when the benchmark ends, also on a
 * signal.
 */
export class Sandbox {
  readonly folder = mkdtempSync(join(tmpdir(), 'meshd-bench-'))
  readonly #cleanups: (() => void)[] = []
  readonly #exits = new Map<number, Promise<unknown>>()
  readonly #clear = (): void => {
    this.#runCleanups()
    removeAll(this.folder)
  }

  constructor() {
    // When root starts nginx, its workers read the files as another user.
    chmodSync(this.folder, 0o755)
    process.once('exit', this.#clear)
    process.once('SIGTERM', exitNow)
    process.once('SIGINT', exitNow)
  }

  makeFolder(name: string): string {
    const path = join(this.folder, name)
    mkdirSync(path)
    return path
  }

  write(name: string, content: string | Uint8Array, mode = 0o644): string {
    const path = join(this.folder, name)
    writeFileSync(path, content, { mode })
    return path
  }

  /** Starts a program and returns its pid. The program writes to this process's standard error. */
  start(command: string, args: readonly string[]): number {
    const child = spawn(pathOf(command) ?? command, args, {
      stdio: ['ignore', 'ignore', 'inherit'],
    })
    child.once('error', (error) => console.error(`${command}: ${error.message}`))
    if (child.pid === undefined) throw new Error(`${command} failed to start`)
    const { pid } = child
    this.onCleanup(() => child.kill())
    this.#exits.set(pid, once(child, 'exit'))
    return pid
  }

  /** Ends a program that `start` has started, and waits for its exit. */
  async stop(pid: number): Promise<void> {
    terminate(pid)
    await this.#exits.get(pid)
  }

  onCleanup(cleanup: () => void): void {
    this.#cleanups.push(cleanup)
  }

  /** Waits for the processes to exit, because the next sandbox uses the same addresses. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#runCleanups()
    await Promise.race([
      Promise.all(this.#exits.values()),
      sleep(exitTimeoutMs, null, { ref: false }),
    ])
    process.off('exit', this.#clear)
    process.off('SIGTERM', exitNow)
    process.off('SIGINT', exitNow)
    removeAll(this.folder)
  }

  #runCleanups(): void {
    for (const each of this.#cleanups.splice(0)) each()
  }
}

const maxRemoveAttempts = 50

/**
 * Retries, because exiting processes remove their own files, and `rmSync` stops silently at a file
 * that has just disappeared.
 */
function removeAll(folder: string): void {
  for (let at = 0; at < maxRemoveAttempts && existsSync(folder); at++) {
    rmSync(folder, { recursive: true, force: true, maxRetries: 3 })
  }
}

const exitNow = (): void => process.exit(1)

function terminate(pid: number): void {
  try {
    process.kill(pid, 'SIGTERM')
  } catch {
    // The process has already exited.
  }
}
