// Constants of the io_uring ABI, under their names in <linux/io_uring.h>. See io_uring_enter(2).

export const SYS_io_uring_setup = 425
export const SYS_io_uring_enter = 426
export const SYS_io_uring_register = 427
export const IORING_ENTER_GETEVENTS = 1

export const IORING_OP_POLL_ADD = 6
export const IORING_OP_SENDMSG = 9
export const IORING_OP_TIMEOUT = 11
export const IORING_OP_ACCEPT = 13
export const IORING_OP_ASYNC_CANCEL = 14
export const IORING_OP_CLOSE = 19
export const IORING_OP_SEND = 26
export const IORING_OP_RECV = 27
export const IORING_OP_MSG_RING = 40

/**
 * Every io_uring operation that `Ring` uses. The rings of a confined process allow no other
 * operation.
 */
export const usedOpcodes = [
  IORING_OP_POLL_ADD,
  IORING_OP_SENDMSG,
  IORING_OP_TIMEOUT,
  IORING_OP_ACCEPT,
  IORING_OP_ASYNC_CANCEL,
  IORING_OP_CLOSE,
  IORING_OP_SEND,
  IORING_OP_RECV,
  IORING_OP_MSG_RING,
] as const

export const IORING_REGISTER_EVENTFD = 4
export const IORING_REGISTER_PBUF_RING = 22

// The first word of an SQE holds `opcode`, `flags` (from bit 8) and `ioprio` (from bit 16). These
// flags are already shifted to their position in that word.
export const IOSQE_BUFFER_SELECT = 1 << 13
export const IOSQE_CQE_SKIP_SUCCESS = 1 << 14
export const IORING_RECVSEND_POLL_FIRST = 1 << 16
export const IORING_ACCEPT_MULTISHOT = 1 << 16
export const IORING_RECV_MULTISHOT = 1 << 17

/** Makes a poll multishot. The flag goes into the `len` field of the SQE. */
export const IORING_POLL_ADD_MULTI = 1

/**
 * The flags of every send: `MSG_DONTWAIT | MSG_NOSIGNAL | MSG_WAITALL`. A partial send counts as
 * failed and posts a CQE.
 */
export const sendFlags = 0x4140
