import type { Readable } from 'node:stream'
import type {
  ApiImage,
  ImageOffer,
  ImagePushResult,
  ImageRemoval,
  MissingBlobs,
} from '#model/responses/images.ts'
import type { HttpClient } from './http-client.ts'

/** Slashes and colons stay, so that the audit log shows the name as it is. */
const imagePath = (reference: string): string =>
  `/mesh/images/${encodeURIComponent(reference).replace(/%(?:2F|3A|40)/g, decodeURIComponent)}`

/** The calls for pushed images. Every method rejects with `ClientError`. */
export class ImageClient {
  readonly #http: HttpClient

  constructor(http: HttpClient) {
    this.#http = http
  }

  list({ hasCopies = false } = {}): Promise<ApiImage[]> {
    const query = hasCopies ? { copies: '1' } : {}
    return this.#http.call({ method: 'GET', path: '/mesh/images', query })
  }

  offer(body: ImageOffer): Promise<MissingBlobs> {
    return this.#http.call({ method: 'POST', path: '/mesh/images/validate', body })
  }

  /**
   * @param upload - The blob, compressed with Zstandard.
   * @throws Also the error of `upload`.
   */
  async upload(digest: string, upload: Readable): Promise<void> {
    const path = `/mesh/image-blobs/${digest}`
    await this.#http.call({ method: 'POST', path, upload, timeoutMs: 120_000 })
  }

  /** Waits until a majority of the managers has copied the blobs. */
  push(name: string, Config: string): Promise<ImagePushResult> {
    const path = `${imagePath(name)}/push`
    return this.#http.call({ method: 'POST', path, body: { Config }, timeoutMs: 3_600_000 })
  }

  remove(reference: string): Promise<ImageRemoval> {
    return this.#http.call({ method: 'DELETE', path: imagePath(reference) })
  }
}
