// Reads the table `filter` of iptables' legacy back end, which reports no changes. The layouts are
// those of linux/netfilter_ipv4/ip_tables.h.

import { crc32 } from 'node:zlib'
import { getSyscalls, O_NONBLOCK_CLOEXEC, readProcFile } from './syscalls.ts'

const AF_INET = 2
const SOCK_DGRAM = 2
const IPPROTO_IP = 0
const IPT_SO_GET_INFO = 64
const IPT_SO_GET_ENTRIES = 65
const table = 'filter'
/**
 * Size of and field offsets in `struct ipt_getinfo`. The fields `inputStart` and `inputPolicy` hold
 * the offsets of the chain INPUT.
 */
const info = { bytes: 84, inputStart: 40, inputPolicy: 60, size: 80 } as const
/** Field offsets in `struct ipt_get_entries`. */
const entries = { size: 32, first: 40 } as const
/** Size of and field offsets in `struct ipt_entry`. */
const entry = { nextOffset: 90, counters: 96, bytes: 112 } as const

/**
 * Returns a checksum of the chain INPUT, without its counters, and of the size of the other chains.
 * It needs CAP_NET_ADMIN.
 *
 * @returns 0 if the table does not exist, and null if it cannot be read.
 */
export function legacyFilterChecksum(): number | null {
  // A request for a table that does not exist would create it.
  if (readProcFile('/proc/net/ip_tables_names')?.split('\n').includes(table) !== true) return 0
  const calls = getSyscalls()
  const fd = calls?.socket(AF_INET, SOCK_DGRAM | O_NONBLOCK_CLOEXEC, 0) ?? -1
  if (calls === null || fd < 0) return null
  const read = (option: number, into: Buffer): boolean => {
    const length = Buffer.alloc(4)
    length.writeUInt32LE(into.length)
    into.write(table)
    return calls.getsockopt(fd, IPPROTO_IP, option, into, length) === 0
  }

  try {
    const summary = Buffer.alloc(info.bytes)
    if (!read(IPT_SO_GET_INFO, summary)) return null
    const size = summary.readUInt32LE(info.size)
    const listing = Buffer.alloc(entries.first + size)
    listing.writeUInt32LE(size, entries.size)
    if (!read(IPT_SO_GET_ENTRIES, listing)) return null
    return checksumOf(summary, listing.subarray(entries.first))
  } finally {
    calls.close(fd)
  }
}

function checksumOf(summary: Buffer, rules: Buffer): number {
  const start = summary.readUInt32LE(info.inputStart)
  const last = Math.min(summary.readUInt32LE(info.inputPolicy), rules.length - entry.bytes)
  let at = start
  while (at <= last) {
    rules.fill(0, at + entry.counters, at + entry.bytes)
    at += Math.max(entry.bytes, rules.readUInt16LE(at + entry.nextOffset))
  }
  return crc32(rules.subarray(start, at), crc32(summary))
}
