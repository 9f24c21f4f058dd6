import { spawn, type ChildProcess } from 'node:child_process'
import { constants } from 'node:os'
import type { Clock } from '#mesh/base/clock.ts'
import { killGroup } from '#platform/runtime/run-program.ts'
import { engineFault } from '../engine-fault.ts'
import type { ProcessLog } from './log.ts'

/** How to run one task as a child process. */
export interface SpawnOptions {
  readonly argv: readonly string[]
  readonly env: Readonly<Record<string, string>>
  /** The task's working directory. The default is the daemon's. */
  readonly cwd: string | undefined
  readonly output: ProcessLog
  readonly clock: Clock
  /** Called once, after the main process has exited and the rest of its group has been killed. */
  readonly onExit: (exitCode: number) => void
}

/**
 * Shell script that ties a task to the daemon. It runs as the leader of a new session and process
 * group.
 *
 * It forks a watcher, which is reparented so that the task never waits for it. The watcher blocks
 * on fd 3. When the daemon's end of that pipe closes, even through SIGKILL, the watcher kills the
 * group. The shell then execs the task, which keeps its pid and so gets its signals directly.
 */
const wrapper = `
( ( trap '' HUP INT QUIT TERM USR1 USR2; read -r _ <&3; kill -KILL 0 ) >/dev/null 2>&1 & )
exec 3<&-
exec "$@"
`

/** Spawns a program as the leader of a process group that ends with this process. */
export function spawnGroup(
  argv: readonly string[],
  { env, cwd, stdin }: Pick<SpawnOptions, 'env' | 'cwd'> & { readonly stdin: 'ignore' | 'pipe' },
): ChildProcess {
  const child = spawn('/bin/sh', ['-c', wrapper, 'sh', ...argv], {
    env: { ...env },
    cwd,
    detached: true,
    stdio: [stdin, 'pipe', 'pipe', 'pipe'],
  })
  child.stdio[3]?.on('error', () => child.stdio[3]?.destroy())
  return child
}

const outputTimeoutMs = 500

/** A task's process group, which never outlives this process. */
export class SupervisedChild {
  readonly pid: number
  readonly #child: ChildProcess

  private constructor(child: ChildProcess, pid: number) {
    this.#child = child
    this.pid = pid
  }

  /**
   * Starts a task's process in a group of its own, and collects its output.
   *
   * @throws MeshError `engine/start-failed` if the process cannot be spawned.
   */
  static spawn({ argv, env, cwd, output, clock, onExit }: SpawnOptions): Promise<SupervisedChild> {
    const child = spawnGroup(argv, { env, cwd, stdin: 'ignore' })
    for (const name of ['stdout', 'stderr'] as const) {
      const stream = child[name]
      stream?.on('data', (chunk: Buffer) => output.push(name, chunk))
      stream?.on('error', () => stream.destroy())
    }
    return new Promise((resolve, reject) => {
      child.once('error', (cause) =>
        reject(engineFault('engine/start-failed', `cannot start: ${cause.message}`, cause)),
      )
      child.once('spawn', () => resolve(new SupervisedChild(child, child.pid ?? 0)))
      child.once('exit', (code, signal) => {
        // As in a container, no process of a task outlives its main process.
        killGroup(child.pid)
        afterOutput(child, clock, () => {
          output.end()
          onExit(exitCodeOf(code, signal))
        })
      })
    })
  }

  /** Signals only the main process, as Docker does. */
  signal(signal: number): void {
    if (this.#child.exitCode === null && this.#child.signalCode === null) this.#child.kill(signal)
  }

  killGroup(): void {
    if (this.#child.exitCode === null && this.#child.signalCode === null) killGroup(this.#child.pid)
  }
}

/**
 * Calls `done` once the pipes are drained, or after a timeout if another process holds them open.
 */
function afterOutput(child: ChildProcess, clock: Clock, done: () => void): void {
  const cancel = clock.after(outputTimeoutMs, finish)
  child.once('close', finish)

  function finish(): void {
    cancel()
    child.off('close', finish)
    for (const stream of child.stdio) stream?.destroy()
    done()
  }
}

/** Parses a stop signal in Docker's forms (`SIGQUIT`, `quit`, `3`). The default is SIGTERM. */
export function stopSignalNumber(text: string | null): number {
  const signals: Readonly<Record<string, number>> = constants.signals
  const upper = (text ?? 'SIGTERM').toUpperCase()
  if (/^\d+$/.test(upper)) {
    const number = Number(upper)
    return Object.values(signals).includes(number) ? number : constants.signals.SIGTERM
  }
  const name = upper.startsWith('SIG') ? upper : `SIG${upper}`
  return signals[name] ?? constants.signals.SIGTERM
}

/**
 * Returns the exit code as Docker reports it: 128 plus the signal number for a killed process.
 */
export function exitCodeOf(code: number | null, signal: NodeJS.Signals | null): number {
  if (code !== null) return code
  return 128 + (signal === null ? 0 : constants.signals[signal])
}

/**
 * Admits one caller per event loop iteration, in FIFO order. A spawn blocks the daemon for
 * milliseconds, so a hundred in one iteration would starve its other work.
 */
export class SpawnThrottle {
  #last: Promise<void> = Promise.resolve()

  wait(): Promise<void> {
    this.#last = this.#last.then(() => new Promise((resolve) => void setImmediate(resolve)))
    return this.#last
  }
}
