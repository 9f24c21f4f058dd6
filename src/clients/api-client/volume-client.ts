import type { VolumeReport } from '#model/volumes/report.ts'
import type { HttpClient } from './http-client.ts'
import type { ListFilters } from './requests.ts'

/** @param reference - `NAME`, `NAME@NODE`, or the id of a home. */
const pathOf = (reference: string): string => `/mesh/volumes/${encodeURIComponent(reference)}`

/** The calls of `meshctl volume`. They reject with `ClientError`. */
export class VolumeClient {
  readonly #http: HttpClient

  constructor(http: HttpClient) {
    this.#http = http
  }

  list(filters: ListFilters = {}): Promise<VolumeReport[]> {
    const query = { filters: JSON.stringify(filters) }
    return this.#http.call({ method: 'GET', path: '/mesh/volumes', query })
  }

  /** Returns one entry for each home that the reference selects. */
  inspect(reference: string): Promise<VolumeReport[]> {
    return this.#http.call({ method: 'GET', path: pathOf(reference) })
  }
}
