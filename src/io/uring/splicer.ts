import { wouldBlock } from '../../kernel/syscalls.ts'
import type { Pipe } from '../../kernel/pipe.ts'
import type { Ring } from '../../kernel/uring/ring.ts'
import type { Sockets } from '../../kernel/sockets.ts'
import type { Passage, RingConnection } from './ring-connection.ts'
import type { RingScheduler } from './ring-scheduler.ts'

/** Below this, bytes are no stream any more, and are received again. */
const streamBytes = 16 * 1024
/** Fillings of the pipe before others have their turn. */
const roundsLimit = 4
export const sparePipes = 4

export interface SplicerDeps {
  readonly ring: Ring
  readonly sockets: Sockets
  readonly turns: RingScheduler
  /** With the negative errno: nothing more comes of the one, or goes to the other. */
  readonly onSourceFailed: (source: RingConnection, value: number) => void
  readonly onTargetFailed: (target: RingConnection, value: number) => void
  /** It receives by itself from here on. */
  readonly onOver: (connection: RingConnection) => void
}

/** Moves long streams from socket to socket inside the kernel. */
export class Splicer {
  readonly #deps: SplicerDeps
  /** Empty, for whoever has something to pass: who waits for more needs none. */
  readonly #pipes: Pipe[] = []

  constructor(deps: SplicerDeps) {
    this.#deps = deps
  }

  /** Instead of receiving. False: nobody asked for it. */
  begin(source: RingConnection): boolean {
    const { passage } = source
    if (passage === null) return false
    const { target } = passage
    // What was received before goes first.
    if (!target.outgoing.isEmpty || target.isSending) target.feeder = source
    else this.#await(source)
    return true
  }

  /** One of the two sockets is ready for more. */
  proceed(source: RingConnection): void {
    source.isReceiving = false
    const { passage } = source
    // Whoever joined them ends the other one as well.
    if (source.isGone || passage === null || passage.target.isSilent) return
    passage.pipe ??= this.#pipes.pop() ?? this.#deps.sockets.createPipe()
    if (passage.pipe === null) this.#end(source)
    else this.#move(source, passage, passage.pipe)
  }

  stop(source: RingConnection): void {
    if (source.passage !== null) this.#giveBack(source.passage)
    source.passage = null
  }

  /** For good. */
  close(): void {
    for (const pipe of this.#pipes.splice(0)) pipe.close()
  }

  #move(source: RingConnection, passage: Passage, pipe: Pipe): void {
    const { target } = passage
    for (let round = 0; round < roundsLimit; round++) {
      if (pipe.bytes === 0) {
        const taken = pipe.fill(source.fd)
        // At an urgent byte splice finds nothing, or an end that is none. Only a receive gets past it.
        if (taken === 0 || (taken === wouldBlock && round === 0)) return this.#end(source)
        if (taken === wouldBlock) break
        if (taken < 0) return this.#deps.onSourceFailed(source, taken)
        if (taken < streamBytes) passage.isLast = true
      }
      const given = pipe.drain(target.fd)
      if (given === wouldBlock) break
      if (given < 0) {
        this.#deps.onTargetFailed(target, given)
        return this.#end(source)
      }
      if (given > 0) passage.onPassed(given)
      if (passage.isLast && pipe.bytes === 0) return this.#end(source)
    }
    if (pipe.bytes > 0) return this.#await(source, target)
    this.#giveBack(passage)
    this.#await(source)
  }

  #end(source: RingConnection): void {
    this.stop(source)
    this.#deps.onOver(source)
  }

  /** What is stuck in a pipe goes with it. */
  #giveBack(passage: Passage): void {
    const { pipe } = passage
    passage.pipe = null
    if (pipe?.bytes === 0 && this.#pipes.length < sparePipes) this.#pipes.push(pipe)
    else pipe?.close()
  }

  /** For room in the one that is full; without one, for more. */
  #await(source: RingConnection, full?: RingConnection): void {
    const { slot, generation } = source
    source.isReceiving = true
    if (full === undefined) this.#deps.ring.pollReadable(source)
    else this.#deps.ring.pollWritable({ fd: full.fd, slot, generation }, 'ready')
    this.#deps.turns.want()
  }
}
