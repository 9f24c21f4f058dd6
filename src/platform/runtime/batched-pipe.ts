// Writes bulk data in large batches. Node reads 64 KiB at a time, and 16 KiB from TLS and HTTP/2, and
// each write costs system calls and wakes the next process on the way.
import type { Socket } from 'node:net'
import { Writable } from 'node:stream'
import { countBufferGarbage } from './buffer-garbage.ts'
import { readInPlace } from './read-in-place.ts'

/** A chunk of this size is probably followed by more. Smaller ones, as of a terminal, start no batch. */
const minBulkBytes = 8 * 1024
const batchBytes = 256 * 1024
const maxDelayMs = 2

/** By destination: the timer of its open batch. */
const timers = new WeakMap<Writable, NodeJS.Timeout>()

/**
 * Writes a chunk, which may wait for `maxDelayMs` for further ones.
 *
 * @returns False if the caller should wait for `drain`.
 */
export function writeInBatch(to: Writable, chunk: Uint8Array): boolean {
  if (chunk.length >= minBulkBytes && !timers.has(to)) {
    to.cork()
    timers.set(to, setTimeout(flushBatch, maxDelayMs, to))
  }
  const hasRoom = to.write(chunk)
  if (to.writableLength >= batchBytes) flushBatch(to)
  return hasRoom || to.writableLength < 2 * batchBytes
}

/** Sends what `writeInBatch` has held back. */
export function flushBatch(to: Writable): void {
  clearTimeout(timers.get(to))
  if (timers.delete(to)) to.uncork()
}

/** Returns a stream that writes to `to` in batches, and ends it. It neither gets nor passes on errors. */
export const inBatches = (to: Writable): Writable =>
  new Writable({
    write(chunk: Buffer, _encoding, done) {
      countBufferGarbage(chunk.length)
      if (writeInBatch(to, chunk)) done()
      else to.once('drain', done)
    },
    final(done) {
      flushBatch(to)
      to.end()
      done()
    },
  })

/**
 * Like `from.pipe(to)`, with chunks of up to `batchBytes`.
 *
 * @returns A function after whose call the rest of the data is discarded.
 */
export function pipeInBatches(from: Socket, to: Writable, { end = true } = {}): () => void {
  let batch: Buffer | null = null
  let bytes = 0
  let timer: NodeJS.Timeout | undefined
  let isDiscarding = false

  const write = (chunk: Buffer): void => {
    if (isDiscarding) return
    const hasRoom = to.writable && (to.write(chunk) || to.writableLength < 2 * batchBytes)
    if (!hasRoom) from.pause()
    countBufferGarbage(chunk.length)
  }
  const flush = (): void => {
    if (batch === null) return
    clearTimeout(timer)
    // A small chunk must not keep a whole batch in memory.
    const filled = batch.subarray(0, bytes)
    const chunk = bytes < batchBytes / 4 ? Buffer.from(filled) : filled
    batch = null
    bytes = 0
    write(chunk)
  }
  const onData = (chunk: Buffer): void => {
    if (batch === null && chunk.length < minBulkBytes) return write(Buffer.from(chunk))
    for (let at = 0; at < chunk.length;) {
      if (batch === null) timer = setTimeout(flush, maxDelayMs)
      const copied = chunk.copy((batch ??= Buffer.allocUnsafeSlow(batchBytes)), bytes, at)
      at += copied
      if ((bytes += copied) === batchBytes) flush()
    }
  }
  const onEnd = (): void => {
    flush()
    if (end) to.end()
  }

  to.on('drain', () => from.resume())
  from.once('end', onEnd).prependOnceListener('close', flush)
  readInPlace(from, batchBytes, onData)
  if (from.readableEnded) onEnd()
  return () => {
    isDiscarding = true
    from.resume()
  }
}
