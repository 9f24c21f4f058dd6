import type { DoctorReport } from '#model/diagnosis/report.ts'
import type { HttpClient } from './http-client.ts'

/** Longer than the daemon waits for a quorum and for other nodes. */
const timeoutMs = 45_000

/** One node's files of a debug bundle, by name. `Error` completes a sentence about the node. */
export type NodeFiles =
  | { readonly Files: Readonly<Record<string, string>> }
  | { readonly Error: string }

/** The calls of `meshctl doctor` and `meshctl debug bundle`. They reject with `ClientError`. */
export class DoctorClient {
  readonly #http: HttpClient

  constructor(http: HttpClient) {
    this.#http = http
  }

  report(): Promise<DoctorReport> {
    return this.#http.call({ method: 'GET', path: '/mesh/doctor', timeoutMs })
  }

  /** The objects of the daemon's catalog, without secrets. */
  state(): Promise<{ readonly Kind: string }[]> {
    return this.#http.call({ method: 'GET', path: '/mesh/debug/state' })
  }

  nodeFiles(id: string): Promise<NodeFiles> {
    const path = `/mesh/debug/nodes/${encodeURIComponent(id)}`
    return this.#http.call({ method: 'GET', path, timeoutMs })
  }
}
