import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { turn } from '../io/loop-recorder.ts'

/** Leaves this process only so many descriptors more than it has, until they are given back. */
export class DescriptorLimit implements AsyncDisposable {
  readonly #shell: ChildProcess

  private constructor(shell: ChildProcess) {
    this.#shell = shell
  }

  static async lower(spare: number): Promise<DescriptorLimit> {
    const set = `prlimit --pid ${process.pid} --nofile`
    const old = /open files\s+(\d+)/.exec(readFileSync('/proc/self/limits', 'utf8'))?.[1]
    // Started before the limit is low: nothing could be started afterwards.
    const shell = spawn('sh', ['-c', `read n; ${set}=$n:; echo done; read x; ${set}=${old}:`])
    await turn()
    shell.stdin.write(`${limitFor(spare)}\n`)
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

/** The limit under which so many descriptors are free. */
function limitFor(spare: number): number {
  // Without the one that the directory was read through.
  const taken = new Set(readdirSync('/proc/self/fd').filter(isOpen).map(Number))
  let limit = 0
  for (let free = 0; free < spare; limit++) if (!taken.has(limit)) free += 1
  return limit
}
