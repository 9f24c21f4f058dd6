import type { Transform } from 'node:stream'
import { constants, createBrotliCompress, createGzip, createZstdCompress } from 'node:zlib'
import { compressionLevels, compressionWindowLog } from '#platform/kernel/codecs.ts'
import type { Compression } from '../http/message/edge-response.ts'

/**
 * Creates a compression stream for each content coding, which works in libuv's thread pool. Each
 * write is flushed, so that a streamed response is not held back.
 */
export const streamEncoders: Record<Compression['encoding'], () => Transform> = {
  gzip: () => createGzip({ flush: constants.Z_SYNC_FLUSH, level: compressionLevels.gzip }),
  br: () =>
    createBrotliCompress({
      flush: constants.BROTLI_OPERATION_FLUSH,
      params: {
        [constants.BROTLI_PARAM_QUALITY]: compressionLevels.br,
        [constants.BROTLI_PARAM_LGWIN]: compressionWindowLog,
      },
    }),
  zstd: () =>
    createZstdCompress({
      flush: constants.ZSTD_e_flush,
      params: {
        [constants.ZSTD_c_compressionLevel]: compressionLevels.zstd,
        [constants.ZSTD_c_windowLog]: compressionWindowLog,
      },
    }),
}
