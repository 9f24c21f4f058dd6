import { constants } from 'node:zlib'
import { assert } from '#mesh/base/assert.ts'
import { lazyNative, type NativeBinder } from './native.ts'

/** The largest input of a `Codecs` method. Brotli, the slowest codec, takes about 2 ms for it. */
export const maxCodecInputBytes: number = 128 * 1024
/** Input that cannot shrink grows by much less than this margin in each of the formats. */
const maxOutputBytes = maxCodecInputBytes + 4096

/** The levels whose output has about the size of Traefik's. Higher levels cost twice the time. */
export const compressionLevels = { gzip: 4, br: 4, zstd: 3 } as const
/** The binary logarithm of the window of Brotli and Zstandard. It bounds an encoder's memory. */
export const compressionWindowLog = 18

/** The size of zlib's `z_stream` on a 64-bit machine, and the offsets of its fields (zlib.h). */
const zStream = { bytes: 112, nextIn: 0, availIn: 8, nextOut: 24, availOut: 32 }
const Z_DEFLATED = 8
/** The largest window, plus 16 for gzip's header and trailer. */
const gzipWindowBits = 15 + 16

/**
 * Compresses whole buffers with the zlib, Brotli and Zstandard inside Node. `node:zlib` makes a
 * context for each call, which for a web page costs more than the compression. These contexts
 * hold about 1 MiB, and are made on first use and never freed.
 *
 * Each method returns a view that is valid until the next call, or null if memory is short.
 */
export class Codecs {
  readonly #calls: ReturnType<typeof bindCalls>
  readonly #ffi: NativeBinder['ffi']
  readonly #output = Buffer.allocUnsafeSlow(maxOutputBytes)
  readonly #outputLength = Buffer.allocUnsafeSlow(8)
  #zStream: Buffer | null = null
  #zstdContext = 0n

  constructor(binder: NativeBinder) {
    this.#calls = bindCalls(binder)
    this.#ffi = binder.ffi
  }

  /** Returns a gzip member (RFC 1952). */
  gzip(input: Uint8Array): Uint8Array | null {
    assertFits(input)
    const stream = (this.#zStream ??= this.#createZStream())
    if (stream === null) return null

    this.#calls.deflateReset(stream)
    stream.writeBigUInt64LE(this.#ffi.getRawPointer(input), zStream.nextIn)
    stream.writeUInt32LE(input.length, zStream.availIn)
    stream.writeBigUInt64LE(this.#ffi.getRawPointer(this.#output), zStream.nextOut)
    stream.writeUInt32LE(maxOutputBytes, zStream.availOut)

    if (this.#calls.deflate(stream, constants.Z_FINISH) !== constants.Z_STREAM_END) return null
    return this.#output.subarray(0, maxOutputBytes - stream.readUInt32LE(zStream.availOut))
  }

  /** Returns a Brotli stream (RFC 7932). Brotli has no context that can be used again. */
  br(input: Uint8Array): Uint8Array | null {
    assertFits(input)
    this.#outputLength.writeBigUInt64LE(BigInt(maxOutputBytes))
    const succeeded = this.#calls.BrotliEncoderCompress(
      compressionLevels.br,
      compressionWindowLog,
      constants.BROTLI_MODE_GENERIC,
      BigInt(input.length),
      input,
      this.#outputLength,
      this.#output,
    )
    return succeeded === 0 ? null : this.#output.subarray(0, this.#outputLength.readUInt32LE())
  }

  /** Returns a Zstandard frame (RFC 8878). */
  zstd(input: Uint8Array): Uint8Array | null {
    assertFits(input)
    this.#zstdContext ||= this.#calls.ZSTD_createCCtx()
    if (this.#zstdContext === 0n) return null

    const lengthOrError = this.#calls.ZSTD_compressCCtx(
      this.#zstdContext,
      this.#output,
      BigInt(maxOutputBytes),
      input,
      BigInt(input.length),
      compressionLevels.zstd,
    )
    return lengthOrError < 0n ? null : this.#output.subarray(0, Number(lengthOrError))
  }

  #createZStream(): Buffer | null {
    const stream = Buffer.alloc(zStream.bytes)
    // oxlint-disable-next-line no-underscore-dangle -- the name is zlib's
    const result = this.#calls.deflateInit2_(
      stream,
      compressionLevels.gzip,
      Z_DEFLATED,
      gzipWindowBits,
      constants.Z_DEFAULT_MEMLEVEL,
      constants.Z_DEFAULT_STRATEGY,
      process.versions.zlib,
      zStream.bytes,
    )
    return result === constants.Z_OK ? stream : null
  }
}

/** Returns the codecs of this thread, or null if Node lacks `node:ffi`. */
export const getCodecs: () => Codecs | null = lazyNative((binder) => new Codecs(binder))

function bindCalls(binder: NativeBinder) {
  return binder.bindFunctions('codecs')
}

function assertFits(input: Uint8Array): void {
  assert(input.length <= maxCodecInputBytes, 'a larger body is compressed as a stream')
}
