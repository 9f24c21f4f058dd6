import { Socket, type OnReadOpts } from 'node:net'
import { KernelError, O_NONBLOCK_CLOEXEC, type Syscalls } from './syscalls.ts'

const O_CLOEXEC = 0x80000

/**
 * Makes Node's event loop read from a non-blocking descriptor of any type. It closes `source`, and
 * returns the copy that the socket owns.
 *
 * This relies on undocumented behaviour of Node. `net.Socket` accepts a pipe but neither an eventfd
 * nor a netlink socket, so the socket is created on a pipe, and `dup3` replaces the descriptor before
 * libuv first polls it. `eventfd-waker.test.ts` checks that.
 *
 * @throws KernelError if the process is out of descriptors.
 */
export function readInEventLoop(
  calls: Syscalls,
  source: number,
  onread: OnReadOpts,
): { readonly socket: Socket; readonly fd: number } {
  try {
    const ends = new Int32Array(new ArrayBuffer(8))
    if (calls.pipe2(new Uint8Array(ends.buffer), O_NONBLOCK_CLOEXEC) < 0) {
      throw new KernelError('pipe2', calls.errno())
    }
    const [fd = -1, writeFd = -1] = ends
    const socket = new Socket({ fd, readable: true, writable: false, onread })
    calls.dup3(source, fd, O_CLOEXEC)
    calls.close(writeFd)
    return { socket, fd }
  } finally {
    calls.close(source)
  }
}
