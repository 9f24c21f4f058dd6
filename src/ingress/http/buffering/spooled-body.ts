import type { FileHandle } from 'node:fs/promises'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { RefusalReason } from '#wire/ingress-series.ts'
import type { Spool } from './spool.ts'

/** A body of up to this size never goes to a file. */
const smallBytes = 16 * 1024
/** Once a body has a file, this much is collected for each write. */
const writeBytes = 256 * 1024
/** The most that `next` returns. */
const partBytes = 128 * 1024
const noBytes = Buffer.alloc(0)
const noSpace = 'too little space is free'

/** A body that needs its file has no room, or a file operation has failed or hangs. */
export type SpoolFault = Extract<RefusalReason, 'spool-space' | 'spool-disk'>

/** What a `SpooledBody` is created with. */
export interface SpooledBodyOptions {
  readonly spool: Spool
  /** Identifies the client; see `Permit`. */
  readonly sourceKey: number
  /** A larger body goes to a file. */
  readonly memoryBytes: number
  /** Its request does not fail if there is no room for it. */
  readonly isStreamable: boolean
  /** Counts a fault for `doctor` and the metrics. */
  readonly onFault: (fault: SpoolFault) => void
  /**
   * Called when a write or a read has ended, or the file is lost. It is never called by a method of
   * the body.
   */
  readonly onChanged: () => void
}

/** One body without its chunk framing. Its start is in a file, if it is large, and its end in memory. */
export class SpooledBody {
  /** Whether a write to the file is in progress. The source should then pause until `onChanged`. */
  isWriting = false
  /** Why nothing more goes to the file, or null. The content is intact, but the source must stop. */
  fullReason: string | null = null
  /** Why the content can no longer be read, or null. */
  lostReason: string | null = null
  readonly #options: SpooledBodyOptions
  #file: FileHandle | null = null
  #fileBytes = 0
  /** The disk space that it has taken. */
  #spaceMib = 0
  /**
   * The end of the body, which is in memory. Its bytes never change, because they are sent without
   * a copy.
   */
  #tail = noBytes
  #tailBytes = 0
  #position = 0
  #isReading = false
  #lastRead: { readonly position: number; readonly bytes: Uint8Array } | null = null
  #isClosed = false
  #cancelWatch: (() => void) | null = null

  constructor(options: SpooledBodyOptions) {
    this.#options = options
  }

  get length(): number {
    return this.#fileBytes + this.#tailBytes
  }

  /** Whether `next` has returned the whole body. */
  get isConsumed(): boolean {
    return this.#position === this.length
  }

  /** Appends a copy of the `ranges` of `bytes` to the body; see `BodyData`. */
  append(bytes: Uint8Array, ranges: readonly number[]): void {
    for (let at = 0; at < ranges.length; at += 2) {
      const part = bytes.subarray(ranges[at], ranges[at + 1])
      const needed = this.#tailBytes + part.length
      if (needed > this.#tail.length) this.#moveTail(0, Math.max(needed, 2 * this.#tail.length))
      this.#tail.set(part, this.#tailBytes)
      this.#tailBytes = needed
    }
  }

  /** Starts to move the bytes in memory to the file, if they are too many. */
  spill(): void {
    const { spool, memoryBytes, isStreamable, onFault } = this.#options
    if (this.isWriting || this.fullReason !== null || this.#tailBytes <= smallBytes) return
    const maxBytes = this.#file === null ? memoryBytes : writeBytes
    if (this.#tailBytes <= maxBytes && !spool.isMemoryShort) return
    if (spool.isHanging) {
      this.fullReason = 'the disk hangs'
      return onFault('spool-disk')
    }
    this.isWriting = true
    void spool
      .run(() => this.#write())
      .catch(errorMessage)
      .then((fullReason) => {
        this.isWriting = false
        this.fullReason = fullReason
        if (fullReason !== null && fullReason !== noSpace) onFault('spool-disk')
        else if (fullReason === noSpace && !isStreamable) onFault('spool-space')
        this.#notify()
      })
  }

  /** Returns the next part. Null at the end, or if the part is being read and `onChanged` follows. */
  next(): Uint8Array | null {
    if (this.isConsumed || this.#isClosed) return null
    const from = this.#position - this.#fileBytes
    const read = this.#lastRead?.position === this.#position ? this.#lastRead.bytes : null
    this.#lastRead = null
    const part =
      from >= 0 ? this.#tail.subarray(from, Math.min(this.#tailBytes, from + partBytes)) : read
    if (part === null) this.#startRead()
    else this.#position += part.length
    return part
  }

  /** Makes `next` start again with the first byte. */
  rewind(): void {
    this.#position = 0
  }

  /** Frees its memory and its file. `onChanged` is no longer called. */
  close(): void {
    if (this.#isClosed) return
    const { spool, sourceKey } = this.#options
    this.#isClosed = true
    this.#moveTail(this.#tailBytes, 0)
    this.#cancelWatch?.()
    if (this.#spaceMib === 0 && !this.isWriting) return
    void spool.run(async () => {
      await this.#file?.close().catch(() => {})
      spool.addSpace(sourceKey, -this.#spaceMib)
    })
  }

  /** Moves the bytes in memory to the file. Returns why there is no room, or null. */
  async #write(): Promise<string | null> {
    if (this.#isClosed) return null
    const { spool, sourceKey, isStreamable } = this.#options
    const bytes = this.#tail.subarray(0, this.#tailBytes)
    const missingMib = Math.ceil(this.length / 2 ** 20) - this.#spaceMib
    if (missingMib > 0) {
      if (!(await spool.takeSpace(sourceKey, missingMib, isStreamable))) return noSpace
      this.#spaceMib += missingMib
    }
    this.#file ??= await spool.openFile()
    const { bytesWritten } = await this.#file.write(bytes, 0, bytes.length, this.#fileBytes)
    if (this.#isClosed) return null
    this.#cancelWatch ??= spool.watchSpace(() =>
      this.#lose('the disk is nearly full', 'spool-space'),
    )
    this.#fileBytes += bytesWritten
    this.#moveTail(bytesWritten, this.#tailBytes - bytesWritten)
    return bytesWritten === bytes.length ? null : 'a write was incomplete'
  }

  #startRead(): void {
    const file = this.#file
    if (this.#isReading || file === null) return
    this.#isReading = true
    const position = this.#position
    const bytes = Buffer.allocUnsafeSlow(Math.min(partBytes, this.#fileBytes - position))
    void this.#options.spool
      .run(() => file.read(bytes, 0, bytes.length, position))
      .then(
        ({ bytesRead }) => {
          if (bytesRead < bytes.length) return this.#lose('a read was incomplete')
          this.#isReading = false
          this.#lastRead = { position, bytes }
          this.#notify()
        },
        (error: unknown) => this.#lose(errorMessage(error)),
      )
  }

  /** Replaces the tail by a buffer of `capacity` bytes, with what follows `from`. */
  #moveTail(from: number, capacity: number): void {
    const tail = capacity === 0 ? noBytes : Buffer.allocUnsafe(capacity)
    this.#options.spool.addMemory((capacity >> 10) - (this.#tail.length >> 10))
    this.#tailBytes = this.#tail.copy(tail, 0, from, this.#tailBytes)
    this.#tail = tail
  }

  #lose(reason: string, fault: SpoolFault = 'spool-disk'): void {
    if (!this.#isClosed) this.#options.onFault(fault)
    this.lostReason = reason
    this.#notify()
  }

  #notify(): void {
    if (!this.#isClosed) this.#options.onChanged()
  }
}
