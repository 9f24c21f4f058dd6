// Finds a task's listening sockets through proc(5), and connects to them. A task that shares the host's
// network is reached only at a socket that its own processes hold.
import { createReadStream } from 'node:fs'
import { readdir, readlink } from 'node:fs/promises'
import { connect, type BoundSocket, type Socket } from 'node:net'
import { endianness } from 'node:os'
import { text } from 'node:stream/consumers'
import ipaddr from 'ipaddr.js'
import { engineFault } from '../engine-fault.ts'

/** A listening TCP socket. One on `::` is listed for the loopback address of each family. */
interface ListeningSocket {
  /** The address at which it is reached from its own network namespace. */
  readonly host: string
  readonly inode: string
}

/**
 * How much of a socket table in `/proc` is read. That is about 1,700 rows, and listening sockets
 * come first.
 */
const maxTableBytes = 256 * 1024
const connectTimeoutMs = 10_000

/** Lists the sockets that listen on `port` in the network namespace of the process `pid`. */
export async function listenersOn(pid: number, port: number): Promise<ListeningSocket[]> {
  const tables = ['tcp', 'tcp6'].map((name) =>
    text(createReadStream(`/proc/${pid}/net/${name}`, { end: maxTableBytes })).catch(() => ''),
  )
  const hexPort = port.toString(16).toUpperCase().padStart(4, '0')
  const row = new RegExp(String.raw`^ *\d+: (\w+):${hexPort} \S+ 0A(?: +\S+){5} (\d+) `, 'gm')
  const rows = (await Promise.all(tables)).join('\n').matchAll(row)
  return [...rows].flatMap(([, address = '', inode = '']) =>
    hostsOf(address).map((host) => ({ host, inode })),
  )
}

/**
 * Converts a local address from a socket table to the hosts to dial. `::` gives both loopback
 * addresses, because the socket may be IPv6-only, or in a container that has no `::1`, and proc(5)
 * shows neither.
 */
function hostsOf(hexadecimal: string): string[] {
  const bytes = Buffer.from(hexadecimal, 'hex')
  if (endianness() === 'LE') bytes.swap32()
  const host = ipaddr.process(ipaddr.fromByteArray([...bytes]).toString()).toString()
  if (host === '::') return ['127.0.0.1', '::1']
  return [host === '0.0.0.0' ? '127.0.0.1' : host]
}

/** The processes of a task that shares its network namespace with other programs. */
export class TaskProcesses {
  readonly #mainPid: number
  readonly #isMember: (pid: number) => Promise<boolean>
  /**
   * The inodes of the task's listening sockets from the last search, so that a further connection
   * needs no search.
   */
  #owned: ReadonlySet<string> = new Set()

  constructor(mainPid: number, isMember: (pid: number) => Promise<boolean>) {
    this.#mainPid = mainPid
    this.#isMember = isMember
  }

  /** Returns addresses at which only the task listens on `port`. */
  async findHosts(port: number): Promise<string[]> {
    const listeners = await listenersOn(this.#mainPid, port)
    const hostsFor = (owned: ReadonlySet<string>): string[] =>
      listeners
        .map(({ host }) => host)
        .filter((host) => listeners.every((other) => other.host !== host || owned.has(other.inode)))
    const known = hostsFor(this.#owned)
    if (known.length > 0 || listeners.length === 0) return known

    const owned = new Set<string>()
    const pids = (await readdir('/proc')).map(Number).filter(Number.isInteger)
    for (const pid of [this.#mainPid, ...pids.reverse()]) {
      if (!(await this.#isMember(pid))) continue
      for (const fd of await readdir(`/proc/${pid}/fd`).catch(() => [])) {
        const link = await readlink(`/proc/${pid}/fd/${fd}`).catch(() => '')
        for (const { inode } of listeners) if (link === `socket:[${inode}]`) owned.add(inode)
        if (hostsFor(owned).length > 0) return hostsFor((this.#owned = owned))
      }
    }
    return []
  }
}

/** The error for a port that the task has not opened. */
export const notListening = (port: number): Error =>
  engineFault('engine/refused', `the task does not listen on port ${port}`)

/**
 * Opens a TCP connection, which allows half-close, to the first of `hosts` that accepts it.
 *
 * @param socketFor - Creates the socket, which may belong to another network namespace.
 * @throws MeshError `engine/refused`, and what `socketFor` throws.
 */
export async function dialTask(
  hosts: readonly string[],
  port: number,
  socketFor?: (host: string) => BoundSocket,
): Promise<Socket> {
  let failure: Error | undefined
  for (const host of new Set(hosts)) {
    try {
      return await dial(host, port, socketFor?.(host))
    } catch (error) {
      failure ??= error as Error
    }
  }
  throw failure ?? notListening(port)
}

function dial(host: string, port: number, handle: BoundSocket | undefined): Promise<Socket> {
  const socket = connect({ host, port, handle, allowHalfOpen: true, timeout: connectTimeoutMs })
  return new Promise((resolve, reject) => {
    socket.once('timeout', () => socket.destroy(new Error('the connection timed out')))
    socket.on('error', ({ code, message }: NodeJS.ErrnoException) =>
      reject(code === 'ECONNREFUSED' ? notListening(port) : engineFault('engine/refused', message)),
    )
    socket.once('connect', () => resolve(socket.setTimeout(0)))
  })
}
