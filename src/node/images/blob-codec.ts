// Blobs are stored and sent as Zstandard frames (RFC 8878), and named by the digest of their content.
import { createHash } from 'node:crypto'
import { pipeline } from 'node:stream'
import { constants, createZstdDecompress } from 'node:zlib'
import { withTimeout, type Clock } from '#mesh/base/clock.ts'
import { errorMessage, MeshError, type FaultCode } from '#mesh/base/mesh-error.ts'
import type { ImageBlob } from '#model/images/image.ts'

/**
 * The digest that a blob must match, and its size if known. The size of an upload is not known
 * until its end.
 */
export type ExpectedBlob = Pick<ImageBlob, 'Digest'> & Partial<ImageBlob>

/** Creates the error of an operation on blobs. `reason` is a sentence for the operator. */
export const imageFault = (
  code: Extract<FaultCode, `image/${string}`>,
  reason: string,
): MeshError => new MeshError({ code, reason })

const maxBlobBytes = 256 * 1024 ** 3
/**
 * The size of the chunks in which blobs are read and decompressed. The hash of one chunk takes the
 * event loop less than a millisecond.
 */
export const blobChunkBytes = 256 * 1024
/**
 * The base-2 logarithm of the largest Zstandard window. It bounds the decoder's memory to 8 MiB,
 * which RFC 8878 §3.1.1.1.2 recommends.
 */
const maxWindowLog = 23

/**
 * Decompresses a blob in the thread pool. Only its end shows whether the content is right.
 *
 * @throws MeshError `image/damaged` if it is not the expected content, or the error of `stored`.
 */
export async function* decodeBlob(
  stored: AsyncIterable<Buffer>,
  { Digest, Size = maxBlobBytes }: ExpectedBlob,
): AsyncGenerator<Buffer> {
  const damaged = (reason: string): MeshError =>
    imageFault('image/damaged', `the content of ${Digest} ${reason}`)
  const params = { [constants.ZSTD_d_windowLogMax]: maxWindowLog }
  const decoder = createZstdDecompress({ chunkSize: blobChunkBytes, params })
  const hash = createHash('sha256')

  let storedBytes = 0
  let bytes = 0
  let hasSourceFailed = false
  async function* source(): AsyncGenerator<Buffer> {
    try {
      for await (const chunk of stored) {
        storedBytes += chunk.length
        yield chunk
      }
    } catch (error) {
      hasSourceFailed = true
      throw error
    }
  }

  try {
    for await (const chunk of pipeline(source(), decoder, () => {}) as AsyncIterable<Buffer>) {
      bytes += chunk.length
      if (bytes > Size) break
      hash.update(chunk)
      yield chunk
    }
  } catch (error) {
    if (hasSourceFailed) throw error
    throw damaged(`cannot be decompressed: ${errorMessage(error)}`)
  }

  if (bytes > Size) throw damaged(`has more than ${Size} bytes`)
  if (decoder.bytesWritten < storedBytes) throw damaged('is followed by other data')
  if (`sha256:${hash.digest('hex')}` !== Digest) throw damaged('does not match its digest')
}

/**
 * Passes the compressed chunks of a blob to `write` while it checks them, and returns the size of
 * the content.
 *
 * @throws As `decodeBlob`, or the error of `write`.
 */
export async function copyBlob(
  stored: AsyncIterable<Buffer>,
  blob: ExpectedBlob,
  write: (chunk: Buffer) => Promise<void>,
): Promise<number> {
  async function* written(): AsyncGenerator<Buffer> {
    for await (const chunk of stored) {
      await write(chunk)
      yield chunk
    }
  }
  let size = 0
  for await (const chunk of decodeBlob(written(), blob)) size += chunk.length
  return size
}

const stallTimeoutMs = 30_000

/**
 * Passes on the chunks of `source`, and fails if the sender takes more than 30 s for a chunk. The
 * reader's own pauses do not count. The caller closes the source.
 */
export async function* failOnStall(
  source: AsyncIterator<Buffer>,
  clock: Clock,
): AsyncGenerator<Buffer> {
  try {
    for (;;) {
      const next = await withTimeout(clock, stallTimeoutMs, source.next(), () => {
        throw imageFault('image/unavailable', `no data arrived for ${stallTimeoutMs / 1000} s`)
      })
      if (next.done === true) return
      yield next.value
    }
  } finally {
    // After a stall, this waits until the source is closed.
    source.return?.().catch(() => {})
  }
}
