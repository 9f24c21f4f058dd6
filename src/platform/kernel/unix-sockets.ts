// Passes descriptors to another process over a unix socket (`SCM_RIGHTS` in unix(7)).

import { assert } from '#mesh/base/assert.ts'
import { lazyNative } from './native.ts'
import {
  KernelError,
  MSG_DONTWAIT,
  MSG_NOSIGNAL,
  O_NONBLOCK_CLOEXEC,
  requireSyscalls,
} from './syscalls.ts'

const AF_UNIX = 1
const SOCK_STREAM = 1
const SOL_SOCKET = 1
const SCM_RIGHTS = 1
const MSG_CMSG_CLOEXEC = 0x4000_0000
/** The size of `struct cmsghdr`, and of `struct sockaddr_un`. */
const headerBytes = 16
const addressBytes = 110
/** The word of `msg_controllen` in `struct msghdr`. */
const controlLengthIndex = 5

/** `SCM_MAX_FD`: the most descriptors in one message. */
export const maxDescriptorsPerMessage = 253

const getAddressOf = lazyNative(
  (binder) =>
    (bytes: ArrayBuffer): bigint =>
      binder.ffi.getRawPointer(new Uint8Array(bytes)),
)

/** A `struct msghdr` with one byte of data, and room for descriptors. */
function createMessage(count: number) {
  const addressOf = getAddressOf()
  assert(addressOf !== null, 'native calls are available')
  const data = new ArrayBuffer(1)
  const iovec = BigUint64Array.of(addressOf(data), 1n)
  const control = new Int32Array(new ArrayBuffer(headerBytes + 4 * count))
  const vector = addressOf(iovec.buffer)
  const ancillary = addressOf(control.buffer)
  const header = BigUint64Array.of(0n, 0n, vector, 1n, ancillary, BigInt(control.byteLength), 0n)
  return { data, iovec, control, header, pointer: new Uint8Array(header.buffer) }
}

/** Sends copies of 1 to `maxDescriptorsPerMessage` descriptors. False if the socket takes no more. */
export function sendDescriptors(socket: number, fds: readonly number[]): boolean {
  const message = createMessage(fds.length)
  message.control.set([message.control.byteLength, 0, SOL_SOCKET, SCM_RIGHTS, ...fds])
  const sent = requireSyscalls().sendmsg(socket, message.pointer, MSG_DONTWAIT | MSG_NOSIGNAL)
  return sent === message.data.byteLength
}

/** Returns the descriptors of all messages that have arrived, in order. */
export function receiveDescriptors(socket: number): number[] {
  const fds: number[] = []
  for (;;) {
    const { pointer, header, control, ...buffers } = createMessage(maxDescriptorsPerMessage)
    const received = requireSyscalls().recvmsg(socket, pointer, MSG_DONTWAIT | MSG_CMSG_CLOEXEC)
    if (received !== buffers.data.byteLength || header[controlLengthIndex] === 0n) return fds
    fds.push(...control.subarray(headerBytes / 4, (control[0] ?? 0) / 4))
  }
}

/**
 * Creates a stream socket at `path`, on which another process is to listen.
 *
 * @throws KernelError if the path exists or cannot be created.
 */
export function bindUnixSocket(path: string): number {
  const calls = requireSyscalls()
  const address = Buffer.alloc(addressBytes)
  address.writeUInt16LE(AF_UNIX)
  // As in libuv, a longer path is cut off.
  address.write(path, 2)
  const fd = calls.socket(AF_UNIX, SOCK_STREAM | O_NONBLOCK_CLOEXEC, 0)
  if (fd < 0) throw new KernelError('socket', calls.errno())
  if (calls.bind(fd, address, addressBytes) === 0) return fd
  const error = new KernelError('bind', calls.errno())
  calls.close(fd)
  throw error
}
