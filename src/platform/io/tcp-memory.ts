// The kernel's memory for the buffers of all TCP sockets, of all network namespaces. See tcp(7).

import { getSyscalls, readProcFile } from '../kernel/syscalls.ts'

/** The use of TCP memory. */
export interface TcpMemory {
  readonly usedBytes: number
  /**
   * The use from which the kernel is under memory pressure, and shrinks the buffers of all
   * connections.
   */
  readonly pressureBytes: number
}

let pageBytes: number | undefined

/**
 * Reads how much memory the kernel uses for TCP, and its pressure threshold. Returns null if the
 * use or the limit is unknown.
 */
export function readTcpMemory(): TcpMemory | null {
  const used = /^TCP:.* mem (\d+)/m.exec(readProcFile('/proc/self/net/sockstat') ?? '')?.[1]
  if (used === undefined) return null
  pageBytes ??= measurePageBytes()
  const pressure = readProcFile('/proc/sys/net/ipv4/tcp_mem')?.split(/\s/)[1]
  // Only the first network namespace shows the setting. Its default is a sixteenth of the memory.
  const pressureBytes = pressure === undefined ? machineBytes() / 16 : Number(pressure) * pageBytes
  if (pressureBytes === Infinity) return null
  return { usedBytes: Number(used) * pageBytes, pressureBytes }
}

/**
 * Returns the memory of the whole machine, or infinity if it is unknown. `os.totalmem` reads
 * `/proc/meminfo`, which shows only the container's part under LXC.
 */
function machineBytes(): number {
  // `struct sysinfo` of a 64-bit kernel, whose `totalram` counts bytes.
  const info = new BigUint64Array(14)
  return getSyscalls()?.sysinfo(info) === 0 ? Number(info[4]) : Infinity
}

/**
 * Returns the kernel's page size, from the ratio of this process's resident size in bytes and in
 * pages. Kernels for arm64 have pages of 4 to 64 KiB.
 */
function measurePageBytes(): number {
  const pages = Number(readProcFile('/proc/self/statm')?.split(' ')[1])
  return 2 ** Math.round(Math.log2(process.memoryUsage.rss() / pages)) || 4096
}
