// TAP devices, as described in the kernel's Documentation/networking/tuntap.rst.

import { assert } from '#mesh/base/assert.ts'
import { lazyNative } from './native.ts'
import { errorName, getSyscalls, O_NONBLOCK_CLOEXEC, type Syscalls } from './syscalls.ts'

const O_RDWR = 2
const TUNSETIFF = 0x400454can
const TUNSETOWNER = 0x400454ccn
const TUNSETOFFLOAD = 0x400454d0n
const TUNGETIFF = 0x800454d2n
/**
 * The flags with which a TAP queue is attached: `IFF_TAP | IFF_MULTI_QUEUE | IFF_NO_PI |
 * IFF_VNET_HDR`.
 */
const queueFlags = 0x5102
const IFF_PERSIST = 0x800
/**
 * The offloads of a TAP queue, `TUN_F_CSUM | TUN_F_TSO4`, with which one read carries up to 64 KiB
 * of a TCP stream. UDP segmentation stays in the sender's kernel, because a receiver before Linux
 * 6.2 could not write such a frame.
 */
const offloads = 3n
/** The layout of `struct ifreq`: the name, and then the flags. */
const ifreq = { bytes: 40, nameBytes: 16, flagsIndex: 8 } as const

const getTapCalls = lazyNative((binder) => ({
  ...binder.bindFunctions('tap'),
  addressOf: (bytes: Uint8Array): bigint => binder.ffi.getRawPointer(bytes),
}))
type TapCalls = NonNullable<ReturnType<typeof getTapCalls>>

/**
 * One queue of a multi-queue TAP device. Each read or write is one Ethernet frame, preceded by a
 * `struct virtio_net_hdr`.
 */
export class TapQueue {
  readonly fd: number
  readonly #tapCalls: TapCalls
  readonly #calls: Syscalls
  readonly #readBuffer: BufferAddress
  readonly #writeBuffer: BufferAddress

  private constructor(fd: number, tapCalls: TapCalls, calls: Syscalls) {
    this.fd = fd
    this.#tapCalls = tapCalls
    this.#calls = calls
    this.#readBuffer = new BufferAddress(tapCalls)
    this.#writeBuffer = new BufferAddress(tapCalls)
  }

  /**
   * Attaches a new queue to a persistent device. It leaves no device behind that did not exist.
   *
   * @returns The queue, or an errno name. That is `ENODEV` if there is no such device.
   */
  static open(device: string): TapQueue | { readonly code: string } {
    const tapCalls = getTapCalls()
    const calls = getSyscalls()
    if (process.platform !== 'linux' || tapCalls === null || calls === null) {
      return { code: 'ENOSYS' }
    }

    const request = Buffer.alloc(ifreq.bytes)
    request.write(device, 0, ifreq.nameBytes - 1, 'latin1')
    if (tapCalls.if_nametoindex(request) === 0) return { code: 'ENODEV' }
    const fd = tapCalls.open(Buffer.from('/dev/net/tun\0'), O_RDWR | O_NONBLOCK_CLOEXEC, 0)
    if (fd < 0) return { code: errorName(calls.errno()) }
    calls.tracker?.trackFd(fd)
    const fail = (code: string) => {
      calls.close(fd)
      return { code }
    }

    const words = new Uint16Array(request.buffer, request.byteOffset)
    words[ifreq.flagsIndex] = queueFlags
    const isAttached =
      tapCalls.ioctl(fd, TUNSETIFF, request) === 0 &&
      tapCalls.ioctl(fd, TUNGETIFF, request) === 0 &&
      tapCalls.ioctl(fd, TUNSETOFFLOAD, offloads) === 0
    if (!isAttached) return fail(errorName(calls.errno()))
    // The device was deleted just now, and TUNSETIFF has created one that ends with the descriptor.
    if (((words[ifreq.flagsIndex] ?? 0) & IFF_PERSIST) === 0) return fail('ENODEV')
    return new TapQueue(fd, tapCalls, calls)
  }

  /** Lets only `uid` and root attach to a persistent device. Returns false after a failure. */
  static setOwner(device: string, uid: number): boolean {
    const queue = TapQueue.open(device)
    if ('code' in queue) return false
    const isSet = queue.#tapCalls.ioctl(queue.fd, TUNSETOWNER, BigInt(uid)) === 0
    queue.#calls.close(queue.fd)
    return isSet
  }

  /** Reads one frame. Returns its length or a negative errno, `-EBADFD` if the device is deleted. */
  read(into: Uint8Array): number {
    const address = this.#readBuffer.of(into, 0, into.length)
    const length = this.#tapCalls.read(this.fd, address, into.length)
    return length < 0 ? -this.#calls.errno() : length
  }

  /** Writes one frame. Returns false if the kernel rejects it, or the device is down. */
  write(bytes: Uint8Array, offset: number, length: number): boolean {
    return this.#tapCalls.write(this.fd, this.#writeBuffer.of(bytes, offset, length), length) >= 0
  }
}

/** Computes addresses within a buffer. It caches that of the last buffer, and keeps it alive. */
class BufferAddress {
  readonly #calls: TapCalls
  #bytes: Uint8Array | null = null
  #base = 0n

  constructor(calls: TapCalls) {
    this.#calls = calls
  }

  of(bytes: Uint8Array, offset: number, length: number): bigint {
    assert(
      offset >= 0 && length >= 0 && offset + length <= bytes.length,
      'the frame is within its buffer',
    )
    if (bytes !== this.#bytes) {
      this.#bytes = bytes
      this.#base = this.#calls.addressOf(bytes)
    }
    return offset === 0 ? this.#base : BigInt.asUintN(64, this.#base + BigInt(offset))
  }
}
