import { writeSync } from 'node:fs'
import { Socket } from 'node:net'
import { askable, handleOf } from './node-socket.ts'

type Done = (error?: Error | null) => void

/**
 * Node gives a socket up when a write fails, and with it what the peer had said before it went away.
 * This one takes what is written, and leaves it to its owner to read on.
 */
export class PatientSocket extends Socket {
  /** The peer is gone, and may have said something before that: EPIPE when it had ended, ECONNRESET. */
  onPeerGone: (code: string) => void = () => {}
  #isPeerGone = false
  /** Written past the stream, which does not count them. */
  #passedBytes = 0
  /** Of the write under way: there is one at a time. */
  #done: Done = () => {}
  readonly #written: Done = (error) => {
    const code = goneBy(error)
    if (code === null) return this.#done(error)
    this.#done()
    this.#tellGone(code)
  }

  /**
   * Gives the kernel what it takes at once, unless other bytes wait; how much that was. Node's stream
   * would make a request of it, and want the bytes for itself.
   */
  tryWrite(bytes: Uint8Array, offset: number, length: number): number {
    const handle = handleOf(this)
    const isBehind = this.connecting || this.writableLength > 0 || this.writableCorked > 0
    if (handle === null || isBehind || this.writableEnded) return 0
    try {
      const taken = writeSync(handle.fd, bytes, offset, length)
      this.#passedBytes += taken
      return taken
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException
      if (code === 'EAGAIN') return 0
      // The kernel tells why only once.
      const gone = goneBy(error)
      if (gone === null) this.destroy(error as Error)
      else this.#tellGone(gone)
      return length
    }
  }

  /** What the peer has taken; where the kernel cannot be asked, what that has. */
  get takenBytes(): number {
    const handle = handleOf(this)
    const asked = handle === null ? undefined : askable()?.takenBytes(handle.fd)
    return asked ?? this.#passedBytes + this.bytesWritten - this.writableLength
  }

  override _write(chunk: unknown, encoding: BufferEncoding, done: Done): void {
    this.#done = done
    super._write(chunk, encoding, this.#written)
  }

  override _writev(chunks: { chunk: unknown; encoding: BufferEncoding }[], done: Done): void {
    this.#done = done
    super._writev?.(chunks, this.#written)
  }

  #tellGone(code: string): void {
    if (this.#isPeerGone) return
    this.#isPeerGone = true
    this.onPeerGone(code)
  }
}

/** The code of an error that says that the peer is gone; else null. */
function goneBy(error: unknown): string | null {
  const { code } = (error ?? {}) as NodeJS.ErrnoException
  return code === 'EPIPE' || code === 'ECONNRESET' ? code : null
}
