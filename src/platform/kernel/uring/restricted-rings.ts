// Rings that allow only the operations of `Ring`. seccomp does not see a ring's operations, which
// include socket(2). So the launcher creates the rings of a confined process, and denies new ones.

import type { PreparedRings } from '../confinement.ts'
import { mapAnonymous } from '../mapping.ts'
import type { Syscalls } from '../syscalls.ts'
import {
  IORING_REGISTER_EVENTFD,
  IORING_REGISTER_PBUF_RING,
  IOSQE_BUFFER_SELECT,
  IOSQE_CQE_SKIP_SUCCESS,
  SYS_io_uring_register,
  usedOpcodes,
} from './opcodes.ts'
import { createRing } from './ring-setup.ts'

const IORING_SETUP_R_DISABLED = 1 << 6
const IORING_REGISTER_RESTRICTIONS = 11
const IORING_RESTRICTION_REGISTER_OP = 0
const IORING_RESTRICTION_SQE_OP = 1
const IORING_RESTRICTION_SQE_FLAGS_ALLOWED = 2

/** What a restricted ring allows. Each item has the fields of a `struct io_uring_restriction`. */
const restrictions = [
  [IORING_RESTRICTION_REGISTER_OP, IORING_REGISTER_EVENTFD],
  [IORING_RESTRICTION_REGISTER_OP, IORING_REGISTER_PBUF_RING],
  [IORING_RESTRICTION_SQE_FLAGS_ALLOWED, (IOSQE_BUFFER_SELECT | IOSQE_CQE_SKIP_SUCCESS) >> 8],
  ...usedOpcodes.map((opcode) => [IORING_RESTRICTION_SQE_OP, opcode]),
]

/**
 * Creates up to `count` restricted rings, of about 520 KiB each. They are disabled until a thread
 * takes one in `setUpRing`. Their restrictions cannot be changed.
 */
export function prepareRings(calls: Syscalls, count: number): PreparedRings {
  const { buffer, address } = mapAnonymous(calls, 4096)
  for (const [at, fields] of restrictions.entries()) new Uint16Array(buffer, 16 * at).set(fields)
  const { length } = restrictions
  const restrict = (fd: number): boolean =>
    calls.register(SYS_io_uring_register, fd, IORING_REGISTER_RESTRICTIONS, address, length) === 0
  const fds: number[] = []
  let params: number[] = []
  while (fds.length < count) {
    const ring = createRing(calls, IORING_SETUP_R_DISABLED)
    if (ring === null || !restrict(ring.fd)) {
      const errno = calls.errno()
      // If RLIMIT_MEMLOCK was reached, the buffer rings and the next process need a part of it.
      const surplus = fds.splice(Math.ceil(fds.length / 2))
      if (ring !== null) calls.close(ring.fd)
      for (const fd of surplus) calls.close(fd)
      return { fds, params, errno }
    }
    fds.push(ring.fd)
    params = [...ring.params]
  }
  return { fds, params, errno: null }
}
