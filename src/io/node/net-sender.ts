import { writeSync } from 'node:fs'
import type { Loop, Slab } from '../loop.ts'
import { write, type Done, type TcpHandle } from './tcp-handle.ts'

/** Pieces that wait are joined beyond so many: of one byte each they would cost far more than that. */
const piecesMost = 1024

/** What leaves in one write. */
class Backlog {
  bytes = 0
  pieces: Uint8Array[] = []
  /** Whose owners wait to hear that it has left. */
  readonly slabs: Slab[] = []
}

/** The sending half of a connection of `net`: one write at a time, the next collects. */
export class NetSender {
  readonly #handle: TcpHandle
  readonly #slabs: Pick<Loop, 'release'>
  #waiting: Backlog | null = null
  #leaving: Backlog | null = null
  #givenBytes = 0

  constructor(handle: TcpHandle, slabs: Pick<Loop, 'release'>) {
    this.#handle = handle
    this.#slabs = slabs
  }

  get queuedBytes(): number {
    return (this.#waiting?.bytes ?? 0) + (this.#leaving?.bytes ?? 0)
  }

  /** By the kernel. */
  get takenBytes(): number {
    return this.#givenBytes - this.#handle.writeQueueSize
  }

  /**
   * Past libuv, which would make a request of it; only while nothing is queued. How much the kernel
   * took, or the code of why it never will.
   */
  sendNow(fd: number, bytes: Uint8Array, offset: number, length: number): number | string {
    try {
      const taken = writeSync(fd, bytes, offset, length)
      this.#givenBytes += taken
      return taken
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException
      if (code === undefined || code.startsWith('ERR_')) throw error
      return code === 'EAGAIN' ? 0 : code
    }
  }

  /** The slab, if any, is given back once the piece has left. */
  queue(piece: Uint8Array, slab: Slab | null): void {
    const waiting = (this.#waiting ??= new Backlog())
    waiting.bytes += piece.length
    if (waiting.pieces.push(piece) > piecesMost) waiting.pieces = [Buffer.concat(waiting.pieces)]
    if (slab !== null) waiting.slabs.push(slab)
  }

  /** Writes what waits, unless a write is under way. */
  flush(done: Done): void {
    const backlog = this.#waiting
    if (backlog === null || this.#leaving !== null) return
    this.#waiting = null
    this.#leaving = backlog
    this.#givenBytes += backlog.bytes
    write(this.#handle, backlog.pieces, (code) => {
      if (this.#leaving !== backlog) return
      this.#leaving = null
      this.#release(backlog)
      done(code)
    })
  }

  /** Only once libuv writes no more: the handle is closed, or a write has failed. */
  drop(): void {
    const leaving = this.#leaving
    const waiting = this.#waiting
    this.#leaving = null
    this.#waiting = null
    if (leaving !== null) this.#release(leaving)
    if (waiting !== null) this.#release(waiting)
  }

  #release({ slabs }: Backlog): void {
    for (const slab of slabs) this.#slabs.release(slab)
  }
}
