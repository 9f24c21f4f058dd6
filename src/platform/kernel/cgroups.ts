// Finds and reads the cgroups of containers, in version 1 or 2. It never asks the engine, which stalls
// when the machine is short of memory.
import { readdirSync } from 'node:fs'
import { dirname } from 'node:path'
import { checked, fieldOf, read, residentBytesOf, type UsageCounters } from './counters.ts'

/**
 * Where Docker puts containers and builds by default, with its drivers `cgroupfs` and `systemd`. A
 * task shows the way to any other `--cgroup-parent`.
 */
const defaultParents = ['/docker', '/system.slice', '/system.slice/docker.service']
const maxParents = 64
/** Matches the cgroup of a container, with the drivers `cgroupfs` and `systemd`, and of Podman. */
const containerPattern = /^(?:docker-|libpod-)?([0-9a-f]{64})(?:\.scope)?$/
/** Matches the cgroup of a step of BuildKit, with the drivers `cgroupfs` and `systemd`. */
const buildPattern = /(?:\/buildkit\/|:docker:)[0-9a-z]{25}$/
/**
 * Most processes whose memory is summed for a container without the memory controller. It bounds
 * the time of one read.
 */
const maxSummedProcesses = 128

const version1 = {
  cpu: 'cpuacct',
  memory: 'memory',
  usageFile: 'memory.usage_in_bytes',
  limitFile: 'memory.limit_in_bytes',
  statPrefix: 'total_',
}
const version2 = {
  cpu: '',
  memory: '',
  usageFile: 'memory.current',
  limitFile: 'memory.max',
  statPrefix: '',
}

/** The cgroups of the running containers and builds. A path starts at the root of the hierarchy. */
export interface CgroupListing {
  /** The paths by container id. */
  readonly containers: Map<string, string>
  readonly builds: readonly string[]
}

/** The cgroup file system as the daemon sees it. */
export class Cgroups {
  readonly #root: string
  readonly #version: typeof version1
  readonly #cpuMount: string
  readonly #memoryMount: string
  readonly #ownPath: string
  readonly #parents = new Set(defaultParents)

  /** @param root - The folder that has `proc` and `sys`, in tests. */
  constructor(root = '') {
    const own = read(`${root}/proc/self/cgroup`)
    const mountOf = (controller: string): string =>
      `${root}/sys/fs/cgroup/${membershipOf(own, controller)?.controllers ?? controller}`

    this.#root = root
    this.#version = membershipOf(own, version1.cpu) ? version1 : version2
    this.#cpuMount = mountOf(this.#version.cpu)
    this.#memoryMount = mountOf(this.#version.memory)
    this.#ownPath = membershipOf(own, this.#version.memory)?.path ?? '/'
  }

  /** Lists the containers and builds below the known parents. Some may belong to another engine. */
  list(): CgroupListing {
    const containers = new Map<string, string>()
    const builds: string[] = []
    const visit = (parent: string): void => {
      for (const name of namesIn(this.#cpuMount + parent)) {
        const path = `${parent}/${name}`
        const id = containerPattern.exec(name)?.[1]
        if (id !== undefined) containers.set(id, path)
        else if (buildPattern.test(path)) builds.push(path)
        else if (name === 'buildkit') visit(path)
      }
    }
    for (const parent of this.#parents) visit(parent)
    return { containers, builds }
  }

  /**
   * Makes `list` cover the container whose main process is `pid`, and its siblings.
   *
   * @returns Whether that has added a parent. False also if the daemon does not see the process.
   */
  addParentOf(pid: number, containerId: string): boolean {
    const path = containerCgroupOf(
      read(`${this.#root}/proc/${pid}/cgroup`),
      this.#version.cpu,
      containerId,
    )
    if (path === null) return false
    const parent = path.slice(0, path.lastIndexOf('/'))
    if (this.#parents.has(parent) || this.#parents.size >= maxParents) return false
    this.#parents.add(parent)
    return true
  }

  /**
   * Reads the totals of a cgroup, or returns null if it has gone. Memory excludes inactive page cache,
   * as in `docker stats`. Without the memory controller, it is the sum of the processes' resident sets.
   */
  read(path: string): UsageCounters | null {
    const folder = this.#cpuMount + path
    const cpuMs =
      this.#version === version1
        ? parseInt(read(`${folder}/cpuacct.usage`)) / 1e6
        : fieldOf(read(`${folder}/cpu.stat`), 'usage_usec') / 1000
    return checked(cpuMs, this.#memoryWithout(path, ['inactive_file']) || this.#residentIn(folder))
  }

  /**
   * Returns the cgroup with the lowest memory limit above both the daemon and all `containers`, or
   * null if none has a limit below `maxBytes`. That limit is all the memory that the node has.
   */
  findSharedLimit(containers: readonly string[], maxBytes: number): SharedLimit | null {
    let lowest: SharedLimit | null = null
    for (let path = dirname(this.#ownPath); path.length > 1; path = dirname(path)) {
      const bytes = parseInt(read(`${this.#memoryMount}${path}/${this.#version.limitFile}`))
      const isLowest = bytes < (lowest?.bytes ?? maxBytes)
      if (isLowest && containers.every((it) => it.startsWith(`${path}/`))) lowest = { path, bytes }
    }
    return lowest
  }

  /** Returns the memory of a cgroup that the kernel cannot free by dropping page cache, or NaN. */
  readUnavailableBytes(path: string): number {
    return this.#memoryWithout(path, ['inactive_file', 'active_file'])
  }

  #memoryWithout(path: string, fields: readonly string[]): number {
    const { usageFile, statPrefix } = this.#version
    const folder = this.#memoryMount + path
    const usage = parseInt(read(`${folder}/${usageFile}`))
    const stat = read(`${folder}/memory.stat`)
    return fields.reduce((rest, field) => rest - fieldOf(stat, statPrefix + field), usage)
  }

  #residentIn(folder: string): number {
    return (read(`${folder}/cgroup.procs`).match(/\d+/g) ?? [])
      .slice(0, maxSummedProcesses)
      .reduce((sum, pid) => sum + residentBytesOf(pid, this.#root), 0)
  }
}

/** A cgroup that holds the daemon and its containers, and its memory limit. */
export interface SharedLimit {
  readonly path: string
  readonly bytes: number
}

/** Returns the path of a container's cgroup for a controller, from `/proc/PID/cgroup` of one of its processes. */
export function containerCgroupOf(
  text: string,
  controller: string,
  containerId: string,
): string | null {
  // The process may be in a cgroup below that of its container, as systemd in a container is.
  const segments = membershipOf(text, controller)?.path.split('/') ?? []
  const depth = segments.findIndex((segment) => segment.includes(containerId))
  return depth < 1 ? null : segments.slice(0, depth + 1).join('/')
}

/** Returns the line of `/proc/PID/cgroup` for a controller. Version 2 has the controller `''`. */
function membershipOf(text: string, controller: string) {
  const lines = [...text.matchAll(/^\d+:([^:]*):(.*)$/gm)]
  return lines
    .map(([, controllers = '', path = '']) => ({ controllers, path }))
    .find(({ controllers }) => controllers.split(',').includes(controller))
}

function namesIn(folder: string): string[] {
  try {
    return readdirSync(folder)
  } catch {
    return []
  }
}
