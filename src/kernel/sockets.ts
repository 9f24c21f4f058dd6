import { isIPv4, isIPv6 } from 'node:net'
import { errorName, nonBlockingOnExec, type Calls } from './syscalls.ts'
import { mapAnonymous, type Mapping } from './mapping.ts'
import { Pipe } from './pipe.ts'

const family4 = 2
const family6 = 10
const stream = 1
const datagrams = 2
const levelSocket = 1
const levelTcp = 6
const levelV6 = 41
const option = {
  reuseAddress: 2,
  type: 3,
  error: 4,
  keepAlive: 9,
  linger: 13,
  reusePort: 15,
  peerCredentials: 17,
} as const
const tcpOption = { noDelay: 1, keepIdle: 4, keepInterval: 5, keepCount: 6 } as const
const v6Only = 26
/** Of `struct tcp_info`, in words of eight bytes; `state` is its first byte. */
const tcpInfo = { option: 11, words: 19, unacked: 3, acked: 15, notSent: 18 } as const
const closedState = 7
const lowerHalf = 0xffff_ffffn
const inProgress = 115
const setPipeSize = 1031
const duplicateOnExec = 1030
const pipeBytes = 1024 * 1024
/** Where a user has too many large ones. */
const defaultPipeBytes = 65_536
const noSuchFamily = 97
/** Of silence, before the kernel asks whether a peer is still there. */
export const keepAliveSeconds = 15
/** Tasks are dialled again and again. */
const knownHosts = 1024
const keepAliveIntervalSeconds = 1
const keepAliveCount = 10

export interface SocketAddress {
  readonly host: string
  readonly port: number
}

export interface ListenOptions extends SocketAddress {
  readonly reusePort: boolean
  readonly isV6Only: boolean
  readonly backlog: number
  /** A socket that is bound there, for `join`. */
  readonly boundFd?: number | undefined
}

/** A descriptor, or why there is none. */
export type Opened = { readonly fd: number } | { readonly code: string }

/** Sockets by number, of TCP unless they say otherwise. None of these calls waits. */
export class Sockets {
  readonly #calls: Calls
  /** An address, then its length, an option's value and its length, and what TCP says of itself. */
  readonly #scratch: Mapping
  readonly #address: Uint8Array
  readonly #words: Int32Array
  readonly #info: BigUint64Array
  /** Where an option's value lies, or an address's length; and where that value's length does. */
  readonly #value: bigint
  readonly #length: bigint
  readonly #known = new Map<string, Uint8Array>()

  constructor(calls: Calls) {
    this.#calls = calls
    this.#scratch = mapAnonymous(calls, 4096)
    this.#address = new Uint8Array(this.#scratch.buffer, 0, 28)
    this.#words = new Int32Array(this.#scratch.buffer, 64, 4)
    this.#info = new BigUint64Array(this.#scratch.buffer, 128, tcpInfo.words)
    this.#value = this.#scratch.address + 64n
    this.#length = this.#scratch.address + 68n
  }

  listen(options: ListenOptions): Opened {
    const joined = options.boundFd === undefined ? null : this.join(options.boundFd, options.port)
    if (joined !== null) {
      this.#calls.estate?.opened(joined)
      return this.#listenOn(joined, options.backlog)
    }
    const length = this.#write(options)
    const opened = this.#open(length)
    if ('code' in opened) return opened
    const { fd } = opened
    this.#set(fd, levelSocket, option.reuseAddress, 1)
    if (options.reusePort) this.#set(fd, levelSocket, option.reusePort, 1)
    if (isIPv6(options.host)) this.#set(fd, levelV6, v6Only, options.isV6Only ? 1 : 0)
    if (this.#calls.bind(fd, this.#scratch.address, length) < 0) return this.#giveUp(fd)
    return this.#listenOn(fd, options.backlog)
  }

  /** For UDP, on one address. What comes waits until somebody joins, and reads it. */
  bindDatagrams(at: SocketAddress): Opened {
    const length = this.#write(at)
    const opened = this.#open(length, datagrams)
    if ('code' in opened) return opened
    const { fd } = opened
    if (isIPv6(at.host)) this.#set(fd, levelV6, v6Only, 1)
    return this.#calls.bind(fd, this.#scratch.address, length) < 0 ? this.#giveUp(fd) : opened
  }

  /** As another user of a socket that is bound; null when its owner has given it up meanwhile. */
  join(held: number, port: number): number | null {
    return this.#join(held, port, stream)
  }

  joinDatagrams(held: number, port: number): number | null {
    return this.#join(held, port, datagrams)
  }

  /** Another descriptor of the same socket; null when there is none left. */
  duplicate(fd: number): number | null {
    const another = this.#calls.fcntl(fd, duplicateOnExec, 0)
    return another < 0 ? null : another
  }

  /** For Node, which closes it; null when nobody waits, or there is no descriptor. */
  accept(listener: number): number | null {
    const client = this.#calls.accept4(listener, 0n, 0n, nonBlockingOnExec)
    return client < 0 ? null : client
  }

  /** Nobody else binds to its address, whatever they ask for. */
  keepAlone(fd: number): void {
    this.#set(fd, levelSocket, option.reuseAddress, 0)
  }

  close(fd: number): void {
    this.#calls.close(fd)
  }

  /** Under way, not there yet: whether it got there is for `fault` to say, once it can be written. */
  connect(to: SocketAddress): Opened {
    const length = this.#write(to)
    const opened = this.#open(length)
    if ('code' in opened) return opened
    const result = this.#calls.connect(opened.fd, this.#scratch.address, length)
    return result === 0 || this.#calls.errno() === inProgress ? opened : this.#giveUp(opened.fd)
  }

  /** Small packets wait for nothing from here on. */
  sendAtOnce(fd: number): void {
    this.#set(fd, levelTcp, tcpOption.noDelay, 1)
  }

  /** The kernel asks a silent peer now and then whether it is still there. */
  keepAlive(fd: number): void {
    this.#set(fd, levelSocket, option.keepAlive, 1)
    this.#set(fd, levelTcp, tcpOption.keepIdle, keepAliveSeconds)
    this.#set(fd, levelTcp, tcpOption.keepInterval, keepAliveIntervalSeconds)
    this.#set(fd, levelTcp, tcpOption.keepCount, keepAliveCount)
  }

  /** Whoever closes it sends RST instead of FIN, and what has not left is lost. */
  resetOnClose(fd: number, isOn: boolean): void {
    // `struct linger`: on, for no time.
    this.#words.set([Number(isOn), 0])
    this.#calls.setsockopt(fd, levelSocket, option.linger, this.#value, 8)
  }

  /** The error that waits on a socket, as a code; null when it is well. */
  fault(fd: number): string | null {
    const errno = this.#get(fd, option.error) ?? this.#calls.errno()
    return errno === 0 ? null : errorName(errno)
  }

  /** What the peer has confirmed of all that was sent to it. */
  takenBytes(fd: number): number {
    return this.#askTcp(fd) ? Number(this.#info[tcpInfo.acked]) : 0
  }

  /** The peer has confirmed all that was sent to it, or is gone. */
  hasSentAll(fd: number): boolean {
    if (!this.#askTcp(fd)) return true
    const [first = 0n] = this.#info
    const unacked = (this.#info[tcpInfo.unacked] ?? 0n) & lowerHalf
    const notSent = (this.#info[tcpInfo.notSent] ?? 0n) & lowerHalf
    return (first & 0xffn) === BigInt(closedState) || (unacked === 0n && notSent === 0n)
  }

  localAddress(fd: number): SocketAddress | null {
    return this.#named(this.#calls.getsockname, fd)
  }

  remoteAddress(fd: number): SocketAddress | null {
    return this.#named(this.#calls.getpeername, fd)
  }

  /** Of a unix socket; null when this process cannot see it. */
  peerProcess(fd: number): number | null {
    // The first word of `struct ucred`.
    const pid = this.#get(fd, option.peerCredentials) ?? 0
    return pid > 0 ? pid : null
  }

  /** FIN. */
  shutdownSending(fd: number): void {
    this.#calls.shutdown(fd, 1)
  }

  /** FIN, and whatever waits on the socket ends. A listener refuses from here on. */
  shutdown(fd: number): void {
    this.#calls.shutdown(fd, 2)
  }

  /** RST at once, whoever else still holds the socket: it is connected to nothing from here on. */
  disconnect(fd: number): void {
    this.#address.fill(0)
    this.#calls.connect(fd, this.#scratch.address, 16)
  }

  /** Null when there is no descriptor for it. */
  pipe(): Pipe | null {
    if (this.#calls.pipe2(this.#value, nonBlockingOnExec) < 0) return null
    const [out = -1, into = -1] = this.#words
    const room = this.#calls.fcntl(into, setPipeSize, pipeBytes)
    return new Pipe(this.#calls, { out, in: into, room: room > 0 ? room : defaultPipeBytes })
  }

  #listenOn(fd: number, backlog: number): Opened {
    // Who is accepted inherits both.
    this.sendAtOnce(fd)
    this.keepAlive(fd)
    return this.#calls.listen(fd, backlog) === 0 ? { fd } : this.#giveUp(fd)
  }

  #join(held: number, port: number, type: number): number | null {
    const fd = this.duplicate(held)
    if (fd === null) return null
    if (this.#get(fd, option.type) === type && this.localAddress(fd)?.port === port) return fd
    this.#calls.close(fd)
    return null
  }

  /** For the address that was written. */
  #open(length: number, type = stream): Opened {
    if (length === 0) return { code: errorName(noSuchFamily) }
    const fd = this.#calls.socket(this.#address[0] ?? 0, type | nonBlockingOnExec, 0)
    if (fd < 0) return { code: errorName(this.#calls.errno()) }
    this.#calls.estate?.opened(fd)
    return { fd }
  }

  #giveUp(fd: number): Opened {
    const code = errorName(this.#calls.errno())
    this.#calls.close(fd)
    return { code }
  }

  #set(fd: number, level: number, name: number, value: number): void {
    this.#words[0] = value
    this.#calls.setsockopt(fd, level, name, this.#value, 4)
  }

  /** False when the kernel does not say. */
  #askTcp(fd: number): boolean {
    this.#words[1] = this.#info.byteLength
    const into = this.#scratch.address + 128n
    return this.#calls.getsockopt(fd, levelTcp, tcpInfo.option, into, this.#length) === 0
  }

  /** Null when the kernel does not say. */
  #get(fd: number, name: number): number | null {
    this.#words[0] = 0
    this.#words[1] = 4
    const result = this.#calls.getsockopt(fd, levelSocket, name, this.#value, this.#length)
    return result < 0 ? null : (this.#words[0] ?? null)
  }

  #named(ask: Calls['getsockname'], fd: number): SocketAddress | null {
    this.#words[0] = 28
    return ask(fd, this.#scratch.address, this.#value) < 0 ? null : readAddress(this.#address)
  }

  /** How long it is; 0 when it is none. */
  #write({ host, port }: SocketAddress): number {
    let known = this.#known.get(host)
    if (known === undefined) {
      if (!isIPv4(host) && !isIPv6(host)) return 0
      const bytes = new Uint8Array(28)
      known = bytes.subarray(0, writeAddress(bytes, { host, port: 0 }))
      if (this.#known.size >= knownHosts) this.#known.clear()
      this.#known.set(host, known)
    }
    this.#address.set(known)
    this.#address[2] = port >> 8
    this.#address[3] = port & 0xff
    return known.length
  }
}

/** As `struct sockaddr_in` or `sockaddr_in6`; how long it is. */
export function writeAddress(into: Uint8Array, { host, port }: SocketAddress): number {
  into.fill(0)
  into[2] = port >> 8
  into[3] = port & 0xff
  if (isIPv4(host)) {
    into[0] = family4
    into.set(host.split('.').map(Number), 4)
    return 16
  }
  into[0] = family6
  groupsOf(host).forEach((group, at) => {
    into[8 + at * 2] = group >> 8
    into[9 + at * 2] = group & 0xff
  })
  return 28
}

export function readAddress(from: Uint8Array): SocketAddress {
  const port = ((from[2] ?? 0) << 8) | (from[3] ?? 0)
  if (from[0] === family4) return { host: `${from[4]}.${from[5]}.${from[6]}.${from[7]}`, port }
  const groups = Array.from({ length: 8 }, (_, at) =>
    (((from[8 + at * 2] ?? 0) << 8) | (from[9 + at * 2] ?? 0)).toString(16),
  )
  const isMapped = groups.slice(0, 6).join(':') === '0:0:0:0:0:ffff'
  if (isMapped) return { host: `::ffff:${from.subarray(20, 24).join('.')}`, port }
  return { host: plainV6(groups.join(':')), port }
}

/** The shortest spelling; a URL's rules are those of RFC 5952. */
function plainV6(host: string): string {
  return new URL(`http://[${host}]`).hostname.slice(1, -1)
}

function groupsOf(host: string): number[] {
  const [zoneless = ''] = host.split('%')
  const [left = '', right = ''] = plainV6(zoneless).split('::')
  const [first, last] = [hexGroups(left), hexGroups(right)]
  const between = Array.from({ length: 8 - first.length - last.length }, () => 0)
  return [...first, ...between, ...last]
}

function hexGroups(text: string): number[] {
  return text === '' ? [] : text.split(':').map((group) => Number.parseInt(group, 16))
}
