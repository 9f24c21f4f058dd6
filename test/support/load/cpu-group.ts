import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { eventually } from '../eventually.ts'

const root = '/sys/fs/cgroup'
const isUnified = existsSync(join(root, 'cgroup.controllers'))
const periodUs = 100_000

/** A control group, of either version, whose processes share a limit on CPU time. It needs root. */
export class CpuGroup implements AsyncDisposable {
  readonly #path: string

  constructor() {
    // In version 1 it is below this process's own group, so that the limit of that group still applies.
    const own = /^\d+:(?:\w+,)*cpu(?:,\w+)*:(.*)$/m.exec(readFileSync('/proc/self/cgroup', 'utf8'))
    const parent = isUnified ? root : join(root, 'cpu', own?.[1] ?? '')
    // In a container, the root of the mount may be that group already.
    this.#path = join(existsSync(parent) ? parent : join(root, 'cpu'), `meshd-test-${process.pid}`)
    if (isUnified) writeFileSync(join(root, 'cgroup.subtree_control'), '+cpu')
    mkdirSync(this.#path)
  }

  /** The command that runs a program in the group. */
  get prefix(): string[] {
    return ['sh', '-c', 'echo $$ >"$0" && exec "$@"', join(this.#path, 'cgroup.procs')]
  }

  /** Sets the cores that all processes get together. Null lifts the limit. */
  limit(cores: number | null): void {
    const quotaUs = cores === null ? null : Math.round(cores * periodUs)
    if (isUnified) writeFileSync(join(this.#path, 'cpu.max'), `${quotaUs ?? 'max'} ${periodUs}`)
    else writeFileSync(join(this.#path, 'cpu.cfs_quota_us'), String(quotaUs ?? -1))
  }

  /** Waits until the last process has exited. */
  [Symbol.asyncDispose](): Promise<void> {
    return eventually(() => rmdirSync(this.#path))
  }
}
