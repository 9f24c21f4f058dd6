import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { shortDelay } from '../io/loop-recorder.ts'

/**
 * Lowers this process's `RLIMIT_NOFILE` so that only a few descriptors are free, until it is
 * restored.
 */
export class DescriptorLimit implements AsyncDisposable {
  readonly #shell: ChildProcess

  private constructor(shell: ChildProcess) {
    this.#shell = shell
  }

  static async lower(available: number): Promise<DescriptorLimit> {
    const set = `prlimit --pid ${process.pid} --nofile`
    const old = /open files\s+(\d+)/.exec(readFileSync('/proc/self/limits', 'utf8'))?.[1]
    // The shell starts first, because no process can be started under the low limit.
    const shell = spawn('sh', ['-c', `read n; ${set}=$n:; echo done; read x; ${set}=${old}:`])
    await shortDelay()
    shell.stdin.write(`${limitFor(available)}\n`)
    await once(shell.stdout, 'data')
    return new DescriptorLimit(shell)
  }

  async restore(): Promise<void> {
    if (this.#shell.exitCode !== null) return
    this.#shell.stdin?.end('\n')
    await once(this.#shell, 'exit')
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.restore()
  }
}

const isOpen = (fd: string): boolean => existsSync(`/proc/self/fdinfo/${fd}`)

/** Returns the limit that leaves `available` descriptors free. */
function limitFor(available: number): number {
  // The filter drops the descriptor that was used to read the directory.
  const used = new Set(readdirSync('/proc/self/fd').filter(isOpen).map(Number))
  let limit = 0
  for (let free = 0; free < available; limit++) if (!used.has(limit)) free += 1
  return limit
}
