// The files of proc(5) and of cgroups of an invented machine.
import { mkdirSync, mkdtempDisposableSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'

export const mib = 2 ** 20

/** Returns a container id that is made of `digit`. */
export const containerId = (digit: string): string => digit.repeat(64)

interface CgroupFigures {
  readonly cpuMs?: number
  /** The memory without page cache. */
  readonly usedMib: number
  readonly inactiveMib?: number
  readonly activeMib?: number
  readonly limitMib?: number
}

/** A folder with `proc` and `sys` of a machine with two CPUs. Its daemon runs in `/system.slice/meshd.service`. */
export class KernelFiles implements Disposable {
  readonly #folder = mkdtempDisposableSync(join(tmpdir(), 'mesh-usage-'))
  readonly #version: 1 | 2
  readonly #written = new Map<string, string>()

  constructor(version: 1 | 2) {
    this.#version = version
    this.setProcess('self', '/system.slice/meshd.service')
    this.setCpu(0, 1000)
    this.setMemory({ usedMib: 300 })
  }

  get root(): string {
    return this.#folder.path
  }

  write(files: Readonly<Record<string, string>>): void {
    for (const [path, text] of Object.entries(files)) {
      if (this.#written.get(path) === text) continue
      this.#written.set(path, text)
      // A new file is faster, because ext4 flushes a file that is truncated and written again.
      rmSync(join(this.root, path), { force: true })
      mkdirSync(dirname(join(this.root, path)), { recursive: true })
      writeFileSync(join(this.root, path), text)
    }
  }

  remove(path: string): void {
    rmSync(join(this.root, path), { recursive: true, force: true })
    this.#written.clear()
  }

  setProcess(pid: number | 'self', path: string): void {
    const legacy = `4:memory:${path}\n2:cpu,cpuacct:${path}\n0::/\n`
    this.write({ [`proc/${pid}/cgroup`]: this.#version === 1 ? legacy : `0::${path}\n` })
  }

  setCpu(busyMs: number, elapsedMs: number): void {
    const idleMs = 2 * elapsedMs - busyMs
    this.write({ 'proc/stat': `cpu  ${busyMs / 10} 0 0 ${idleMs / 10} 0 0 0 0\ncpu0 1\ncpu1 1\n` })
  }

  setMemory(figures: { usedMib: number; totalMib?: number; waitedMs?: number }): void {
    const { usedMib, totalMib = 1000, waitedMs = 0 } = figures
    this.write({
      'proc/meminfo': `MemTotal: ${totalMib * 1024} kB\nMemFree: 1 kB\nMemAvailable: ${(totalMib - usedMib) * 1024} kB\n`,
      'proc/pressure/memory': `some avg10=0.00 total=${waitedMs * 1000}\nfull avg10=0.00 total=0\n`,
    })
  }

  setCgroup(path: string, figures: CgroupFigures): void {
    const { cpuMs = 0, usedMib, inactiveMib = 0, activeMib = 0, limitMib } = figures
    const usage = `${(usedMib + inactiveMib + activeMib) * mib}\n`
    const stat = (prefix: string): string =>
      `${prefix}inactive_file ${inactiveMib * mib}\n${prefix}active_file ${activeMib * mib}\n`
    const [cpu, memory, unified] = ['/cpu,cpuacct', '/memory', ''].map(
      (mount) => `sys/fs/cgroup${mount}${path}`,
    )
    this.write(
      this.#version === 1
        ? {
            [`${cpu}/cpuacct.usage`]: `${cpuMs * 1e6}\n`,
            [`${memory}/memory.usage_in_bytes`]: usage,
            [`${memory}/memory.limit_in_bytes`]: `${limitMib ? limitMib * mib : 2n ** 63n}\n`,
            [`${memory}/memory.stat`]: `inactive_file 1\nactive_file 1\n${stat('total_')}`,
          }
        : {
            [`${unified}/cpu.stat`]: `usage_usec ${cpuMs * 1000}\nuser_usec 1\n`,
            [`${unified}/memory.current`]: usage,
            [`${unified}/memory.max`]: `${limitMib ? limitMib * mib : 'max'}\n`,
            [`${unified}/memory.stat`]: stat(''),
          },
    )
  }

  removeCgroup(path: string): void {
    for (const mount of ['/cpu,cpuacct', '/memory', '']) this.remove(`sys/fs/cgroup${mount}${path}`)
  }

  [Symbol.dispose](): void {
    this.#folder.remove()
  }
}
