// Reads how many processes the kernel's OOM killer has killed. The counters need Linux 4.13.
import { containerCgroupOf } from '#platform/kernel/cgroups.ts'
import { readProcFile } from '#platform/kernel/syscalls.ts'

/** The kernel's counters of OOM kills. A counter is null if it cannot be read. */
export interface OomCounters {
  /** Returns the kills since the machine's boot, also those under the limit of a cgroup. */
  ofMachine(): number | null
  /** Returns a reader of the kills in the container whose main process is `pid`. */
  ofContainer(pid: number, containerId: string): () => number | null
}

/** Reads the counters from proc(5) and from cgroups of version 1 or 2, below the folder `root`. */
export const kernelOomCounters = (root = ''): OomCounters => ({
  ofMachine: () => readKills(`${root}/proc/vmstat`),
  ofContainer(pid, containerId) {
    const cgroups = readProcFile(`${root}/proc/${pid}/cgroup`) ?? ''
    const legacy = containerCgroupOf(cgroups, 'memory', containerId)
    if (legacy) return () => readKills(`${root}/sys/fs/cgroup/memory${legacy}/memory.oom_control`)
    const unified = containerCgroupOf(cgroups, '', containerId)
    return () => (unified ? readKills(`${root}/sys/fs/cgroup${unified}/memory.events`) : null)
  },
})

function readKills(path: string): number | null {
  const kills = /^oom_kill (\d+)$/m.exec(readProcFile(path) ?? '')?.[1]
  return kills === undefined ? null : Number(kills)
}
