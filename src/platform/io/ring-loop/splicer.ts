import { wouldBlock } from '../../kernel/syscalls.ts'
import type { Pipe } from '../../kernel/pipe.ts'
import type { RingConnection, SpliceState } from './ring-connection.ts'
import type { RingContext } from './ring-context.ts'

/**
 * Smallest read that keeps a splice going. A shorter read means that the bulk transfer is over, and
 * normal receiving resumes.
 */
const minSpliceBytes = 16 * 1024
/** How often the pipe is filled before other connections are served. */
const maxRounds = 4
/**
 * The enlarged receive buffer that a few splice sources get, once as many bytes have been spliced
 * from them. That is after the last of `receiveBufferSteps`, with whose buffer a splice takes a
 * third more CPU time.
 */
const wideBufferBytes = 8 * 1024 * 1024
const maxWideSources = 4
/** The number of empty pipes that are kept for reuse. */
export const maxIdlePipes = 4

/** The other parts of the `RingLoop` that a `Splicer` uses. */
export interface SplicerDeps extends RingContext {
  /** Called when reading from the source fails. `result` is a negative errno. */
  readonly onSourceFailed: (source: RingConnection, result: number) => void
  readonly onTargetFailed: (target: RingConnection, result: number) => void
  /** Called when the connection returns to normal receiving. */
  readonly onStopped: (connection: RingConnection) => void
}

/** Moves bulk transfers from socket to socket inside the kernel, with splice(2) through a pipe. */
export class Splicer {
  readonly #deps: SplicerDeps
  /** Empty pipes. A connection holds none while it waits for input. */
  readonly #pipes: Pipe[] = []
  #wideSources: readonly RingConnection[] = []

  constructor(deps: SplicerDeps) {
    this.#deps = deps
  }

  /** Starts to splice instead of receiving. Returns false if no splice was requested. */
  tryStart(source: RingConnection): boolean {
    const { splice } = source
    if (splice === null) return false
    const { target } = splice
    // Data that was received earlier must be sent first.
    if (!target.sendQueue.isEmpty || target.isSending) target.waitingSource = source
    else this.#poll(source)
    return true
  }

  /** Continues a splice, when the source is readable or the target is writable again. */
  onReady(source: RingConnection): void {
    source.isReceiving = false
    const { splice } = source
    // If the target is detached, the caller of `Loop.splice` is about to end the source too.
    if (source.isClosed || splice === null || splice.target.isDetached) return
    splice.pipe ??= this.#pipes.pop() ?? this.#deps.sockets.createPipe()
    if (splice.pipe === null) this.#finish(source)
    else this.#transfer(source, splice, splice.pipe)
  }

  stop(source: RingConnection): void {
    if (source.splice !== null) this.#releasePipe(source.splice)
    source.splice = null
  }

  /** Closes the idle pipes when the loop stops. */
  close(): void {
    for (const pipe of this.#pipes.splice(0)) pipe.close()
  }

  #transfer(source: RingConnection, splice: SpliceState, pipe: Pipe): void {
    const { target } = splice
    for (let round = 0; round < maxRounds; round++) {
      if (pipe.bytes === 0) {
        const filled = pipe.fill(source.fd)
        // At TCP urgent data, splice returns EAGAIN or a false EOF. Only `recv` gets past it.
        if (filled === 0 || (filled === wouldBlock && round === 0)) return this.#finish(source)
        if (filled === wouldBlock) break
        if (filled < 0) return this.#deps.onSourceFailed(source, filled)
        if (filled < minSpliceBytes) splice.isLast = true
      }

      const drained = pipe.drain(target.fd)
      if (drained === wouldBlock) break
      if (drained < 0) {
        this.#deps.onTargetFailed(target, drained)
        return this.#finish(source)
      }
      if (drained > 0) splice.onSpliced(drained)
      if (source.splicedBytes < wideBufferBytes) this.#count(source, drained)
      if (splice.isLast && pipe.bytes === 0) return this.#finish(source)
    }

    if (pipe.bytes > 0) return this.#poll(source, target)
    this.#releasePipe(splice)
    this.#poll(source)
  }

  #count(source: RingConnection, bytes: number): void {
    if ((source.splicedBytes += bytes) < wideBufferBytes) return
    const open = this.#wideSources.filter(({ isClosed }) => !isClosed)
    if (open.length >= maxWideSources) return
    this.#wideSources = [...open, source]
    this.#deps.sockets.limitReceiveBuffer(source.fd, wideBufferBytes)
  }

  #finish(source: RingConnection): void {
    this.stop(source)
    this.#deps.onStopped(source)
  }

  /**
   * Returns a splice's pipe to the idle pipes. A pipe that still holds data is closed, which
   * discards the data.
   */
  #releasePipe(splice: SpliceState): void {
    const { pipe } = splice
    splice.pipe = null
    if (pipe?.bytes === 0 && this.#pipes.length < maxIdlePipes) this.#pipes.push(pipe)
    else pipe?.close()
  }

  /** Waits until `blockedTarget` is writable or, without one, until the source is readable. */
  #poll(source: RingConnection, blockedTarget?: RingConnection): void {
    const { slot, generation } = source
    source.isReceiving = true
    if (blockedTarget === undefined) this.#deps.engine.pollReadable(source)
    else this.#deps.engine.pollWritable({ fd: blockedTarget.fd, slot, generation }, 'ready')
    this.#deps.scheduler.requestIteration()
  }
}
