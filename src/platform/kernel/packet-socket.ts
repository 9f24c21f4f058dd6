// Sends and receives whole Ethernet frames on one interface (packet(7)). It needs CAP_NET_RAW.

import { lazyNative } from './native.ts'
import { readInEventLoop } from './readable-descriptor.ts'
import { ENOSYS, getSyscalls, KernelError, O_NONBLOCK_CLOEXEC } from './syscalls.ts'

const AF_PACKET = 17
const SOCK_RAW = 3
const SOL_SOCKET = 1
const SO_ATTACH_FILTER = 26
/** The sizes of `struct sockaddr_ll`, `struct sock_filter` and `struct sock_fprog`. */
const sizes = { address: 20, instruction: 8, program: 16 } as const
/**
 * The classic BPF opcodes of a filter: `BPF_LD | BPF_B | BPF_ABS`, `BPF_JMP | BPF_JEQ | BPF_K` and
 * `BPF_RET | BPF_K`.
 */
const opcodes = { loadByte: 0x30, jumpIfEqual: 0x15, return: 0x06 } as const
/** How many bytes at the start of each frame are received. The rest is cut off. */
const snapBytes = 128

const getCalls = lazyNative((binder) => ({
  ...binder.bindFunctions('datagrams'),
  addressOf: (bytes: Uint8Array): bigint => binder.ffi.getRawPointer(bytes),
}))

/** The frames to receive: those of one EtherType with certain bytes. */
export interface FrameFilter {
  readonly etherType: number
  /** At most 100 pairs of an offset in the frame, and the value that the byte there must have. */
  readonly bytes: readonly (readonly [offset: number, value: number])[]
}

/** An open socket. It does not keep the process alive. */
export interface PacketSocket extends Disposable {
  /** Whether the socket is still open. It closes by itself when its interface goes down. */
  readonly isOpen: boolean
  /** Sends an Ethernet frame. Returns false if the kernel does not take the frame. */
  send(frame: Uint8Array): boolean
}

/**
 * Opens a socket on the interface with the index `link`. The kernel applies the filter, so other traffic
 * does not wake the process. Closing blocks for an RCU grace period, so keep a socket open between uses.
 *
 * @param onFrame - The frame is valid only during the call.
 * @throws KernelError
 */
export function openPacketSocket(
  link: number,
  filter: FrameFilter,
  onFrame: (frame: Buffer) => void,
): PacketSocket {
  const calls = process.platform === 'linux' ? getSyscalls() : null
  const own = calls && getCalls()
  if (calls === null || own === null) throw new KernelError('socket', ENOSYS)

  // Without a protocol it receives nothing, until it has its filter and is bound.
  const source = calls.socket(AF_PACKET, SOCK_RAW | O_NONBLOCK_CLOEXEC, 0)
  if (source < 0) throw new KernelError('socket', calls.errno())

  const program = compileFilter(filter)
  program.writeBigUInt64LE(own.addressOf(program) + BigInt(sizes.program), 8)
  const address = Buffer.alloc(sizes.address)
  address.writeUInt16LE(AF_PACKET)
  address.writeUInt16BE(filter.etherType, 2)
  address.writeInt32LE(link, 4)
  const isBound =
    calls.setsockopt(source, SOL_SOCKET, SO_ATTACH_FILTER, program, sizes.program) === 0 &&
    calls.bind(source, address, address.length) === 0
  if (!isBound) {
    const errno = calls.errno()
    calls.close(source)
    throw new KernelError('bind', errno)
  }

  const buffer = Buffer.allocUnsafeSlow(snapBytes)
  const callback = (length: number): boolean => {
    onFrame(buffer.subarray(0, length))
    return true
  }
  const { socket, fd } = readInEventLoop(calls, source, { buffer, callback })
  socket.unref().on('error', () => {})

  return {
    get isOpen() {
      return !socket.destroyed
    },
    send: (frame) => !socket.destroyed && own.send(fd, frame, frame.length, 0) >= 0,
    [Symbol.dispose]: () => void socket.destroy(),
  }
}

/** Returns a `struct sock_fprog` without its pointer, followed by the classic BPF instructions. */
function compileFilter({ bytes }: FrameFilter): Buffer {
  const instructions = [
    ...bytes.flatMap(([offset, value], at) => [
      { code: opcodes.loadByte, skipIfFalse: 0, operand: offset },
      { code: opcodes.jumpIfEqual, skipIfFalse: 2 * (bytes.length - at) - 1, operand: value },
    ]),
    { code: opcodes.return, skipIfFalse: 0, operand: snapBytes },
    { code: opcodes.return, skipIfFalse: 0, operand: 0 },
  ]

  const program = Buffer.from(
    new ArrayBuffer(sizes.program + instructions.length * sizes.instruction),
  )
  program.writeUInt16LE(instructions.length)
  for (const [at, { code, skipIfFalse, operand }] of instructions.entries()) {
    const offset = sizes.program + at * sizes.instruction
    program.writeUInt16LE(code, offset)
    program.writeUInt8(skipIfFalse, offset + 3)
    program.writeUInt32LE(operand, offset + 4)
  }
  return program
}
