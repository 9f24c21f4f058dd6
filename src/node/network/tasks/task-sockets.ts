// The sockets of a task, as proc_net(5) shows them for its network namespace.
import { createReadStream } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { text } from 'node:stream/consumers'
import { orNull } from '#mesh/base/mesh-error.ts'
import { inNetworkNamespace } from '#platform/kernel/network-namespace.ts'
import { listListening } from '#platform/kernel/tcp-sockets.ts'
import { readProcFile } from '#platform/kernel/syscalls.ts'
import { parseProcAddress } from '#platform/runtime/host-routes.ts'

/** What a task listens on, and which clients it has. */
export interface TaskSockets {
  /** The TCP and UDP ports that other containers can reach, without ephemeral ones. Ascending. */
  readonly ports: readonly number[]
  /** For the operator: the first TCP ports, as `80`, or `127.0.0.1:80` if only the task reaches the port. */
  readonly listeners?: readonly string[]
  /**
   * The TCP connections to `ports`. A connection that is not open has ended within the last minute.
   */
  readonly connections: readonly TaskConnection[]
}

/** A client's TCP connection to a task. */
export interface TaskConnection {
  readonly client: string
  readonly isOpen: boolean
  readonly inode?: number
  /**
   * The kernel's ping-pong mode. It begins when the task responds at once, and ends when a delayed
   * ACK has to leave without a response.
   */
  readonly isInteractive?: boolean
}

/** Each table is read up to this size, about 7,000 sockets. Listening ones come first. */
const maxTableBytes = 1024 * 1024
const maxListeners = 8
const engineDnsAddress = '127.0.0.11'
/** The start of Linux's `ip_local_port_range`. A port above it differs from task to task. */
const minEphemeralPort = 32_768
/**
 * The states of a socket that listens, from the kernel's `tcp_states.h`. An unconnected UDP socket
 * is in `TCP_CLOSE`.
 */
const boundStates = new Set(['0A', '07'])
/**
 * The TCP states in which a client may wait for a response: `TCP_ESTABLISHED`, `TCP_SYN_RECV` and
 * `TCP_CLOSE_WAIT`.
 */
const openStates = new Set(['01', '03', '08'])

/**
 * Reads the sockets of the process `pid`, which must have the IPv4 `address`.
 *
 * @returns Null if it has ended, or if the daemon does not see the engine's processes.
 */
export async function readTaskSockets(pid: number, address: string): Promise<TaskSockets | null> {
  if (!(await hasAddress(pid, address))) return null
  const [tcp, udp] = await Promise.all([readTables(pid, 'tcp'), readTables(pid, 'udp')])
  return parseSockets(tcp, udp)
}

/**
 * Reads only `TaskSockets.ports`. For its table of TCP sockets, the kernel walks the connections of the
 * whole machine, which takes milliseconds. So the listeners are asked for by netlink, where that is allowed.
 */
export async function readTaskPorts(
  pid: number,
  address: string,
): Promise<readonly number[] | null> {
  const open = await readOpenPorts(pid, address, (it) => !it.startsWith('127.'))
  if (open === null) return (await readTaskSockets(pid, address))?.ports ?? null

  const tcp = [...open.keys()].filter((port) => port < minEphemeralPort)
  const udp = parseSockets('', await readTables(pid, 'udp')).ports
  return [...new Set([...tcp, ...udp])].sort((left, right) => left - right)
}

/** Reads a protocol's tables of both address families, unless they are empty. */
async function readTables(pid: number, protocol: 'tcp' | 'udp'): Promise<string> {
  const dir = `/proc/${pid}/net`
  const tables = ['', '6'].map(async (family) => {
    const name = protocol + family
    const counts = readProcFile(`${dir}/sockstat${family}`)
    if (counts?.includes(`${name.toUpperCase()}: inuse 0`)) return ''
    return await text(createReadStream(`${dir}/${name}`, { end: maxTableBytes })).catch(() => '')
  })
  return (await Promise.all(tables)).join('\n')
}

/**
 * Reads the TCP ports on which the process `pid` accepts connections at its IPv4 `address`, each with
 * the inode of a socket. It costs far less than `readTaskSockets`.
 *
 * @param isReachable - Selects the sockets by the address that they are bound to.
 * @returns Null if it has ended, or if the daemon cannot enter its network.
 */
export async function readOpenPorts(
  pid: number,
  address: string,
  isReachable = (bound: string): boolean => bound === '0.0.0.0' || bound === address,
): Promise<ReadonlyMap<number, number> | null> {
  if (!(await hasAddress(pid, address))) return null
  const sockets = orNull(() => inNetworkNamespace(pid, listListening))
  const reachable = sockets?.filter((it) => isReachable(it.address))
  return reachable ? new Map(reachable.map(({ port, inode }) => [port, inode])) : null
}

/** Whether the network of the process `pid` has routed a packet on, which a redirect within it does not. */
export function hasRoutedPackets(pid: number): boolean {
  const [names = [], counts = []] = (readProcFile(`/proc/${pid}/net/snmp`) ?? '')
    .split('\n', 2)
    .map((line) => line.split(' '))
  return Number(counts[names.indexOf('ForwDatagrams')]) > 0
}

/** Whether a process has this address. In another PID namespace than the engine's, `pid` is a stranger. */
export async function hasAddress(pid: number, address: string): Promise<boolean> {
  const addresses = await readFile(`/proc/${pid}/net/fib_trie`, 'latin1').catch(() => '')
  return addresses.includes(` ${address}\n`)
}

/** Parses the rows of `/proc/net/tcp` and `/proc/net/udp`, of either address family. */
export function parseSockets(tcp: string, udp: string): TaskSockets {
  const tcpRows = rowsOf(tcp)
  const bound = [...tcpRows, ...rowsOf(udp)]
    .filter(({ state, port }) => boundStates.has(state) && port < minEphemeralPort)
    .filter(({ local }) => !isLoopback(local))
  const ports = new Set(bound.map(({ port }) => port))
  const connections = tcpRows
    .filter(({ state, port }) => !boundStates.has(state) && ports.has(port))
    .map(connectionOf)
  const listening = tcpRows
    .filter(({ state, local }) => boundStates.has(state) && ipv4Of(local) !== engineDnsAddress)
    .sort((left, right) => left.port - right.port)
    .map(({ local, port }) =>
      isLoopback(local) ? `${ipv4Of(local).replace(/^0.*/, '[::1]')}:${port}` : `${port}`,
    )
  const listeners = [...new Set(listening)].slice(0, maxListeners)
  return { ports: [...ports].sort((left, right) => left - right), listeners, connections }
}

interface SocketRow {
  readonly local: string
  readonly port: number
  readonly remote: string
  readonly state: string
  /** The columns after the state. */
  readonly rest: string
}

function connectionOf({ remote, state, rest }: SocketRow): TaskConnection {
  const { 5: inode = 0, 10: ackMode = 0 } = rest.split(/ +/).map(Number)
  return {
    client: ipv4Of(remote),
    isOpen: openStates.has(state),
    inode,
    isInteractive: ackMode % 2 === 1,
  }
}

function rowsOf(table: string): SocketRow[] {
  const rows = table.matchAll(/^ *\d+: (\w+):(\w{4}) (\w+):\w{4} (\w\w) (.*)/gm)
  return Array.from(rows, ([, local = '', port = '', remote = '', state = '', rest = '']) => {
    return { local, port: Number.parseInt(port, 16), remote, state, rest }
  })
}

/** Returns the last 32 bits of an address, which are the IPv4 address if it is IPv4-mapped. */
const ipv4Of = (hexadecimal: string): string => parseProcAddress(hexadecimal.slice(-8))

/** Whether an address from `/proc/net` is a loopback address. `::1` ends in the bytes 0.0.0.1. */
const isLoopback = (hexadecimal: string): boolean => /^127\.|^0\.0\.0\.1$/.test(ipv4Of(hexadecimal))
