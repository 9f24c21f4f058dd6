// The lowest layer of the data path: operations on descriptors, whose results are reported later. The
// terms are those of io_uring, which `Ring` uses directly. `EpollEngine` does the same with epoll(7).
import type { Arena } from './arena.ts'
import type { IovecBuilder } from './iovec-builder.ts'
import type { Syscalls } from './syscalls.ts'

/** The I/O engine of one thread. No method but `runOnce` calls its `IoEvents`. */
export interface IoEngine {
  readonly arena: Arena
  readonly calls: Syscalls
  /** The slices for the next `send`. */
  readonly iovecs: IovecBuilder
  /** The descriptor by which other engines of the same type hand clients off to this engine. */
  readonly fd: number
  /** The number of slabs that are held outside the engine. */
  readonly slabsInUse: number
  /** Whether the last `runOnce` has reported every earlier send that was partial or failed. */
  readonly isSubmitted: boolean
  /** Accepts clients until it fails or is cancelled. */
  accept(target: OpTarget): void
  /**
   * Passes a client socket to another thread, whose engine reports it through `onHandoff`.
   *
   * @param engineFd - The `fd` of that thread's engine.
   */
  handOff(fd: number, engineFd: number, thread: number): void
  /** Receives until a completion lacks `hasMore`, which may be the first completion. */
  recvMultishot(target: OpTarget): void
  /** Receives once. `maxBytes` does not apply to a large slab, and 0 means the size of the slab. */
  recv(source: RecvTarget, maxBytes: number): void
  /** Cancels a multishot receive or accept, or the poll of a TAP, which then completes a last time. */
  cancelMultishot(target: OpTarget, kind?: 'receive' | 'accept' | 'tap'): void
  /**
   * Sends the slices in `iovecs` without waiting. The result is `-EAGAIN` if the socket buffer is
   * full. A send without a result has succeeded in full once `isSubmitted` is true.
   *
   * @param flags - Further flags of send(2).
   */
  send(target: OpTarget, flags?: number): void
  /** Waits until a connect succeeds or fails. `onWritable` receives the poll events. */
  pollConnected(target: OpTarget): void
  /** Waits until the socket is writable or has failed, and then calls `onWritable` or `onReady`. */
  pollWritable(target: OpTarget, reportAs: 'writable' | 'ready'): void
  /** Waits for data or EOF, and then calls `onReady` or `onTapReadable`. */
  pollReadable(target: OpTarget, reportAs?: 'ready' | 'tap'): void
  /** Closes `fd` after the earlier operations. Another thread may get the same number at once. */
  closeFd(fd: number): void
  /** Reports the completed operations. It may wait for them for a few milliseconds if `mayWait`. */
  runOnce(mayWait?: boolean): NextIteration
  /** Ends all pending operations. No event follows. */
  close(): void
}

/** The socket of an operation. `slot` (below 2 ** 20) and `generation` return with its result. */
export interface OpTarget {
  readonly fd: number
  readonly slot: number
  readonly generation: number
}

/** A socket with the state that one receive leaves for the next. */
export interface RecvTarget extends OpTarget {
  /** The last receive emptied the socket, so the next one polls first. */
  readonly isEmpty: boolean
  /** The next receive may use a large slab. */
  readonly isBulk: boolean
}

/** When to run the engine again: at once, after Node's event loop has run, or on `onWake`. */
export type NextIteration = 'now' | 'after-node' | 'when-woken'

/** The result of a receive or an accept. The engine reuses one object for all of them. */
export interface Completion {
  /** A byte count, a descriptor or poll events. A negative value is an errno. */
  result: number
  /** The multishot operation stays armed. */
  hasMore: boolean
  /** The slab that the kernel received into, or -1. The handler owns it. */
  slab: number
  /** The socket may hold more data. */
  hasPendingData: boolean
}

/** Receives an engine's completions. `slot` and `generation` come from the operation's `OpTarget`. */
export interface IoEvents {
  /** Reports the result of an accept. `generation` identifies the listener. */
  onAccepted(generation: number, completion: Completion): void
  /**
   * Delivers a client socket that another thread has handed off and already counted for this thread, or
   * a client whose hand-off from this thread failed.
   */
  onHandoff(fd: number, isCounted: boolean): void
  onReceived(slot: number, generation: number, completion: Completion): void
  /** Called for any send that was partial or failed, and perhaps for other sends. */
  onSent(slot: number, generation: number, result: number): void
  onWritable(slot: number, generation: number, result: number): void
  onReady(slot: number, generation: number): void
  /**
   * Reports that the TAP queue that `generation` identifies is readable. It is also called for a
   * cancelled poll.
   */
  onTapReadable(generation: number): void
  /** The engine has work: call `runOnce`. */
  onWake(): void
}

const noop = (): void => {}

/** Defaults for a user that handles only some events. */
export const noopIoEvents: IoEvents = {
  onAccepted: noop,
  onReceived: noop,
  onSent: noop,
  onWritable: noop,
  onReady: noop,
  onTapReadable: noop,
  onHandoff: noop,
  onWake: noop,
}

// The events of poll(2), which epoll shares.
export const POLLIN = 1
export const POLLOUT = 4
/** The peer has half-closed. io_uring reports this even if the poll did not ask for it. */
export const POLLRDHUP = 0x2000

// The flags of send(2) that a caller of `IoEngine.send` may add.
export const MSG_EOR = 0x80
export const MSG_MORE = 0x8000

/** The result of a receive for which no slab was free. */
export const noBuffer = -105
/** The result of an operation that was cancelled. */
export const cancelled = -125
