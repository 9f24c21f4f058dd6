import type { AddressReport, AddressResult } from '#model/addresses/report.ts'
import type { HttpClient } from './http-client.ts'

const listPath = '/mesh/addresses'
const pathOf = (address: string): string => `${listPath}/${encodeURIComponent(address)}`
/** These calls wait for the nodes. */
const slowPost = { method: 'POST', timeoutMs: 60_000 } as const

/** The calls for floating addresses. Every method rejects with `ClientError`. */
export class AddressClient {
  readonly #http: HttpClient

  constructor(http: HttpClient) {
    this.#http = http
  }

  /** It needs no quorum, and no manager. */
  list(): Promise<AddressReport[]> {
    return this.#http.call({ method: 'GET', path: listPath })
  }

  add(Address: string, Constraints: readonly string[]): Promise<AddressResult> {
    return this.#http.call({ ...slowPost, path: listPath, body: { Address, Constraints } })
  }

  move(address: string, Node: string): Promise<AddressResult> {
    return this.#http.call({ ...slowPost, path: `${pathOf(address)}/move`, body: { Node } })
  }

  async remove(address: string): Promise<void> {
    await this.#http.call({ method: 'DELETE', path: pathOf(address) })
  }
}
