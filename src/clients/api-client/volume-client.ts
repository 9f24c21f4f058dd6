import type { WriteResult } from '#model/responses/objects.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import type { MoveStarted } from '#model/volumes/transfer-report.ts'
import type { HttpClient } from './http-client.ts'
import type { ListFilters } from './requests.ts'

/** @param reference - `NAME`, `NAME@NODE`, or the id of a home. */
const pathOf = (reference: string): string => `/mesh/volumes/${encodeURIComponent(reference)}`

/** Longer than the daemon waits for an engine to delete the files of a volume. */
const removalTimeoutMs = 660_000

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

  /** Starts a move, or cancels one if `node` is the home. */
  move(reference: string, node: string): Promise<MoveStarted> {
    const path = `${pathOf(reference)}/move`
    return this.#http.call({ method: 'POST', path, body: { Node: node } })
  }

  /** Returns one entry for each home that the reference selects. */
  inspect(reference: string): Promise<VolumeReport[]> {
    return this.#http.call({ method: 'GET', path: pathOf(reference) })
  }

  adopt(
    reference: string,
    body: { readonly Node: string | undefined; readonly Empty: boolean },
  ): Promise<WriteResult> {
    return this.#http.call({ method: 'POST', path: `${pathOf(reference)}/adopt`, body })
  }

  /** Records the machine on which a Swarm's service had a volume. */
  async import(
    name: string,
    body: { readonly Hostname: string; readonly Service: string },
  ): Promise<void> {
    await this.#http.call({ method: 'POST', path: `${pathOf(name)}/import`, body })
  }

  remove(reference: string, isForced: boolean): Promise<WriteResult> {
    const path = pathOf(reference)
    const query = { force: String(isForced) }
    return this.#http.call({ method: 'DELETE', path, query, timeoutMs: removalTimeoutMs })
  }
}
