// Netlink sockets and the framing of their messages (netlink(7)). Every supported CPU is little-endian.

import { orNull } from '#mesh/base/mesh-error.ts'
import { lazyNative } from './native.ts'
import { readInEventLoop } from './readable-descriptor.ts'
import { ENOSYS, getSyscalls, KernelError, O_NONBLOCK_CLOEXEC } from './syscalls.ts'

const AF_NETLINK = 16
const SOCK_RAW = 3
const protocols = { route: 0, sockets: 4, netfilter: 12 } as const
/** The sizes of `struct sockaddr_nl`, `struct nlmsghdr` and `struct nlattr`. */
const addressBytes = 12
const messageHeaderBytes = 16
const attributeHeaderBytes = 4
/** Masks the flags `NLA_F_NESTED` and `NLA_F_NET_BYTEORDER` out of an attribute's type. */
const attributeTypeMask = 0x3fff
/** Size of the receive buffer. The kernel fills a netlink datagram up to this size. */
const maxDatagramBytes = 32 * 1024
const NLMSG_ERROR = 2
const NLMSG_DONE = 3
/**
 * The header flags of each kind of request. All have `NLM_F_REQUEST`. `single` adds `NLM_F_ACK`,
 * `dump` adds `NLM_F_DUMP`, and `replace` adds `NLM_F_ACK`, `NLM_F_REPLACE` and `NLM_F_CREATE`.
 */
const requestFlags = { single: 0x005, dump: 0x301, replace: 0x505 } as const

const getDatagramCalls = lazyNative((binder) => binder.bindFunctions('datagrams'))

/** One message. `payload` follows the header, and is valid only during the call that delivers it. */
export interface NetlinkMessage {
  readonly type: number
  readonly payload: Buffer
}

/** The socket to open, and the handlers of its events. */
export interface NetlinkOptions {
  readonly protocol: keyof typeof protocols
  /** The multicast groups to join, by their numbers from 1 to 32. */
  readonly groups: readonly number[]
  readonly onMessage: (message: NetlinkMessage) => void
  /**
   * Called when the socket has failed and is closed. Usually the kernel had to drop messages
   * (`ENOBUFS`).
   */
  readonly onLost: () => void
}

/**
 * Opens a socket in the calling thread's network namespace. It does not keep the process alive.
 *
 * @returns Null without `node:ffi`, or if the kernel refuses the protocol or a group.
 */
export function openNetlink(options: NetlinkOptions): Disposable | null {
  const calls = process.platform === 'linux' ? getSyscalls() : null
  if (calls === null) return null
  const fd = calls.socket(AF_NETLINK, SOCK_RAW | O_NONBLOCK_CLOEXEC, protocols[options.protocol])
  if (fd < 0) return null

  const address = Buffer.alloc(addressBytes)
  address.writeUInt16LE(AF_NETLINK)
  const groupMask = options.groups.reduce((mask, group) => mask | (1 << (group - 1)), 0)
  address.writeInt32LE(groupMask, 8)
  if (calls.bind(fd, address, addressBytes) < 0) {
    calls.close(fd)
    return null
  }

  const buffer = Buffer.allocUnsafeSlow(maxDatagramBytes)
  const callback = (length: number): boolean => {
    for (const message of parseMessages(buffer.subarray(0, length))) {
      if (socket?.destroyed === false) options.onMessage(message)
    }
    return true
  }
  const socket = orNull(() => readInEventLoop(calls, fd, { buffer, callback }))?.socket
  if (socket === undefined) return null
  socket.unref().on('error', options.onLost)
  return { [Symbol.dispose]: () => void socket.destroy() }
}

interface NetlinkRequest {
  readonly protocol: keyof typeof protocols
  readonly type: number
  readonly mode: keyof typeof requestFlags
  /** The rest of a longer response is not read. */
  readonly maxMessages?: number
}

/** Sends one request of rtnetlink(7); see `requestNetlink`. */
export const requestRouting = (
  type: number,
  mode: NetlinkRequest['mode'],
  ...payload: readonly Uint8Array[]
): Buffer[] => requestNetlink({ protocol: 'route', type, mode }, payload)

/**
 * Sends one request, and reads its response. The kernel handles it within these calls, so
 * nothing is waited for.
 *
 * @param payload - The header of the message's type, and its attributes.
 * @returns The payloads of the response, without the acknowledgement.
 * @throws KernelError if the kernel refuses the request, or with `ENOSYS` without `node:ffi`.
 */
export function requestNetlink(
  { protocol, type, mode, maxMessages = Infinity }: NetlinkRequest,
  payload: readonly Uint8Array[],
): Buffer[] {
  const calls = process.platform === 'linux' ? getSyscalls() : null
  const datagrams = calls && getDatagramCalls()
  if (calls === null || datagrams === null) throw new KernelError('netlink', ENOSYS)

  const request = Buffer.concat([Buffer.alloc(messageHeaderBytes), ...payload])
  request.writeUInt32LE(request.length)
  request.writeUInt16LE(type, 4)
  request.writeUInt16LE(requestFlags[mode], 6)

  const checked = (result: number): number => {
    if (result < 0) throw new KernelError('netlink', calls.errno())
    return result
  }
  const fd = checked(calls.socket(AF_NETLINK, SOCK_RAW | O_NONBLOCK_CLOEXEC, protocols[protocol]))
  try {
    checked(datagrams.send(fd, request, request.length, 0))

    // The response ends with a message that holds a status: 0, or a negative errno.
    const buffer = Buffer.allocUnsafeSlow(maxDatagramBytes)
    const payloads: Buffer[] = []
    for (;;) {
      const length = checked(datagrams.recv(fd, buffer, buffer.length, 0))
      for (const message of parseMessages(Buffer.from(buffer.subarray(0, length)))) {
        if (message.type !== NLMSG_ERROR && message.type !== NLMSG_DONE) {
          if (payloads.push(message.payload) >= maxMessages) return payloads
          continue
        }
        const status = message.payload.readInt32LE()
        if (status < 0) throw new KernelError('netlink', -status)
        return payloads
      }
    }
  } finally {
    calls.close(fd)
  }
}

/** Encodes one attribute, with its padding. */
export function encodeAttribute(type: number, value: Uint8Array): Buffer {
  const bytes = Buffer.alloc(attributeHeaderBytes + aligned(value.length))
  bytes.writeUInt16LE(attributeHeaderBytes + value.length)
  bytes.writeUInt16LE(type, 2)
  bytes.set(value, attributeHeaderBytes)
  return bytes
}

const aligned = (length: number): number => Math.ceil(length / 4) * 4

/** Splits a datagram. The payload of a truncated message is cut off. */
function* parseMessages(bytes: Buffer): Generator<NetlinkMessage> {
  for (let at = 0; at + messageHeaderBytes <= bytes.length;) {
    const length = Math.max(messageHeaderBytes, bytes.readUInt32LE(at))
    const payload = bytes.subarray(at + messageHeaderBytes, at + length)
    yield { type: bytes.readUInt16LE(at + 4), payload }
    at += aligned(length)
  }
}

/** Returns the value of the first attribute of a type, or null. `bytes` begins with an attribute. */
export function findAttribute(bytes: Buffer, type: number): Buffer | null {
  for (let at = 0; at + attributeHeaderBytes <= bytes.length;) {
    const length = Math.max(attributeHeaderBytes, bytes.readUInt16LE(at))
    if ((bytes.readUInt16LE(at + 2) & attributeTypeMask) === type) {
      return bytes.subarray(at + attributeHeaderBytes, at + length)
    }
    at += aligned(length)
  }
  return null
}
