// What a client asks for, and the checks that a proxy did all the work for it.
import assert from 'node:assert/strict'
import type { IncomingHttpHeaders } from 'node:http2'
import { brotliDecompressSync, gunzipSync, zstdDecompressSync } from 'node:zlib'
import { varyingBytes, type SiteFile } from './site.ts'

export interface TrafficRequest {
  /** The first label of the host, which chooses the route. */
  readonly site: string
  readonly file: SiteFile
  /** The client sends the file. It gets the size back, or from the site `grpc` the file itself. */
  readonly isUpload?: true
  /** Fields that replace those of a browser. */
  readonly fields?: Readonly<Record<string, string>>
  /** The response's fields or trailers that show that the route's middlewares ran. */
  readonly expected?: Readonly<Record<string, RegExp>>
}

export interface TrafficResponse {
  readonly headers: IncomingHttpHeaders
  /** The body as it was sent. */
  readonly body: Buffer
}

const decoders: Readonly<Record<string, (body: Buffer) => Buffer>> = {
  gzip: gunzipSync,
  br: brotliDecompressSync,
  zstd: zstdDecompressSync,
}

/**
 * Verifies the responses to repetitions of a request.
 *
 * @throws Error if a status, a field or a body is wrong, or if a page was delivered twice.
 */
export function verifyWork(
  { file, expected }: TrafficRequest,
  expectedBody: Buffer,
  responses: readonly TrafficResponse[],
): void {
  const idBytes = varyingBytes(file)
  const ids = new Set<string>()
  for (const { headers, body } of responses) {
    for (const [name, pattern] of Object.entries({ ':status': /^200$/, ...expected })) {
      const value = String(headers[name] ?? '')
      assert.match(value, pattern, `${file} has "${value}" as ${name}`)
    }

    const decoded = decoders[headers['content-encoding'] ?? '']?.(body) ?? body
    const isIntact = decoded.subarray(idBytes).equals(expectedBody.subarray(idBytes))
    assert.ok(isIntact, `${file} has a wrong body`)
    ids.add(decoded.toString('latin1', 0, idBytes))
  }
  assert.ok(idBytes === 0 || ids.size === responses.length, `${file} is the same in two responses`)
}
