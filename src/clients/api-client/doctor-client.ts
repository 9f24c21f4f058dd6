import type { DoctorReport } from '#model/diagnosis/report.ts'
import type { NodeFiles } from '#model/responses/extensions.ts'
import type { ApiSettings } from '#model/responses/settings.ts'
import type { RedactedObject } from '#model/diagnosis/redaction.ts'
import type { HttpClient } from './http-client.ts'

/** Longer than the daemon waits for a quorum and for other nodes. */
const timeoutMs = 120_000

/** The calls of `meshctl doctor` and `meshctl cluster settings`. They reject with `ClientError`. */
export class DoctorClient {
  readonly #http: HttpClient

  constructor(http: HttpClient) {
    this.#http = http
  }

  report(): Promise<DoctorReport> {
    return this.#http.call({ method: 'GET', path: '/mesh/doctor', timeoutMs })
  }

  settings(): Promise<ApiSettings> {
    return this.#http.call({ method: 'GET', path: '/mesh/settings', timeoutMs })
  }

  /** The objects of the daemon's catalog, without secrets. */
  state(): Promise<RedactedObject[]> {
    return this.#http.call({ method: 'GET', path: '/mesh/debug/state' })
  }

  nodeFiles(id: string): Promise<NodeFiles> {
    const path = `/mesh/debug/nodes/${encodeURIComponent(id)}`
    return this.#http.call({ method: 'GET', path, timeoutMs })
  }
}
