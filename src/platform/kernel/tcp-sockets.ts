// The TCP sockets of this network namespace (sock_diag(7)). Every function throws `KernelError`.

import { findAttribute, requestNetlink } from './netlink.ts'

const AF_INET = 2
const AF_INET6 = 10
const IPPROTO_TCP = 6
const SOCK_DIAG_BY_FAMILY = 20
const SOCK_DESTROY = 21
const INET_DIAG_INFO = 2
const INET_DIAG_SKV6ONLY = 11
const TCP_ESTABLISHED = 1
const TCP_LISTEN = 10
/** The sizes of `struct inet_diag_sockid` and `struct inet_diag_msg`. */
const idBytes = 48
const messageBytes = 72
/** Offsets in `struct inet_diag_msg`. */
const messageAt = { id: 4, source: 8, destination: 24, rqueue: 56, wqueue: 60, inode: 68 } as const
/** Offsets in `struct tcp_info`. */
const infoAt = { lastDataSent: 44, lastDataRecv: 52, bytesReceived: 128 } as const
const ipv4MappedPrefix = Buffer.from('00000000000000000000ffff', 'hex')
/** The most sockets of one address family that are listed, because the listing blocks the thread. */
const maxSockets = 8192

/** An established TCP connection over IPv4. */
export interface EstablishedSocket {
  readonly family: number
  /** The kernel's `struct inet_diag_sockid`, which no later socket shares. */
  readonly id: Buffer
  readonly inode: number
  readonly localAddress: string
  readonly localPort: number
  readonly peerAddress: string
  readonly peerPort: number
  /** The bytes that the program has not read, and those that the peer has not acknowledged. */
  readonly queuedBytes: number
  readonly hasReceived: boolean
  /** The times since the last data, or since the handshake. They count in ticks of up to 10 ms. */
  readonly sentAgoMs: number
  readonly receivedAgoMs: number
}

/** Lists the established connections over IPv4, also those of dual-stack sockets. */
export const listEstablished = (): EstablishedSocket[] =>
  dumpSockets(TCP_ESTABLISHED).flatMap((payload) => parseSocket(payload) ?? [])

/** A TCP socket that accepts connections over IPv4. */
export interface ListeningSocket {
  /** `0.0.0.0` if it listens on all addresses. */
  readonly address: string
  readonly port: number
  readonly inode: number
}

/** Lists the sockets that listen for IPv4, also dual-stack ones. */
export const listListening = (): ListeningSocket[] =>
  dumpSockets(TCP_LISTEN).flatMap((payload) => parseListener(payload) ?? [])

const dumpSockets = (state: number): Buffer[] =>
  [AF_INET, AF_INET6].flatMap((family) =>
    requestNetlink(
      { protocol: 'sockets', type: SOCK_DIAG_BY_FAMILY, mode: 'dump', maxMessages: maxSockets },
      [requestHeader(family, state), Buffer.alloc(idBytes)],
    ),
  )

/** Aborts a connection, as `ss --kill` does. The kernel needs `CONFIG_INET_DIAG_DESTROY`. */
export function destroySocket({ family, id }: EstablishedSocket): void {
  requestNetlink({ protocol: 'sockets', type: SOCK_DESTROY, mode: 'single' }, [
    requestHeader(family, TCP_ESTABLISHED),
    id,
  ])
}

/** Builds `struct inet_diag_req_v2` up to the socket's id. */
function requestHeader(family: number, state: number): Buffer {
  const header = Buffer.of(family, IPPROTO_TCP, 1 << (INET_DIAG_INFO - 1), 0, 0, 0, 0, 0)
  header.writeUInt32LE(1 << state, 4)
  return header
}

function parseListener(payload: Buffer): ListeningSocket | null {
  const isIpv6 = payload.readUInt8() === AF_INET6
  const source = payload.subarray(messageAt.source, messageAt.source + (isIpv6 ? 16 : 4))
  const isIpv6Only = findAttribute(payload.subarray(messageBytes), INET_DIAG_SKV6ONLY)?.[0] === 1
  const isMapped = source.subarray(0, -4).equals(ipv4MappedPrefix)
  if (isIpv6 && !isMapped && (isIpv6Only || source.some((byte) => byte !== 0))) return null

  return {
    address: source.subarray(-4).join('.'),
    port: payload.readUInt16BE(messageAt.id),
    inode: payload.readUInt32LE(messageAt.inode),
  }
}

function parseSocket(payload: Buffer): EstablishedSocket | null {
  const family = payload.readUInt8()
  const bytesAt = (at: number, length: number): Buffer => payload.subarray(at, at + length)
  const prefixBytes = family === AF_INET ? 0 : ipv4MappedPrefix.length
  const isIpv4 =
    family === AF_INET || bytesAt(messageAt.destination, prefixBytes).equals(ipv4MappedPrefix)
  const info = findAttribute(payload.subarray(messageBytes), INET_DIAG_INFO)
  if (!isIpv4 || info === null) return null

  const id = bytesAt(messageAt.id, idBytes)
  return {
    family,
    id,
    inode: payload.readUInt32LE(messageAt.inode),
    localAddress: bytesAt(messageAt.source + prefixBytes, 4).join('.'),
    localPort: id.readUInt16BE(0),
    peerAddress: bytesAt(messageAt.destination + prefixBytes, 4).join('.'),
    peerPort: id.readUInt16BE(2),
    queuedBytes: payload.readUInt32LE(messageAt.rqueue) + payload.readUInt32LE(messageAt.wqueue),
    hasReceived: info.readBigUInt64LE(infoAt.bytesReceived) > 0n,
    sentAgoMs: info.readUInt32LE(infoAt.lastDataSent),
    receivedAgoMs: info.readUInt32LE(infoAt.lastDataRecv),
  }
}
