import type { WriteResult } from '#model/responses/objects.ts'
import type { ApiPreview, ApiTrafficStatus } from '#model/responses/traffic.ts'
import type { HttpClient } from './http-client.ts'

/** The calls about a service's traffic. They take its id or name, and reject with `ClientError`. */
export class TrafficClient {
  readonly #http: HttpClient

  constructor(http: HttpClient) {
    this.#http = http
  }

  /** Returns the decisions about the service, and the leader's current figures. */
  status(id: string): Promise<ApiTrafficStatus> {
    return this.#http.call({ method: 'GET', path: `/services/${id}/traffic` })
  }

  /** Ends the step of a canary, or with `isFull` all of its steps. */
  promote(id: string, isFull: boolean): Promise<WriteResult> {
    const query = { full: String(isFull) }
    return this.#http.call({ method: 'POST', path: `/services/${id}/promote`, query })
  }

  /** Asks the leader to spread the tasks evenly. It returns at once. */
  rebalance(id: string): Promise<WriteResult> {
    return this.#http.call({ method: 'POST', path: `/services/${id}/rebalance` })
  }

  /** Wakes the service if it sleeps. It returns before the tasks run. */
  wake(id: string): Promise<WriteResult> {
    return this.#http.call({ method: 'POST', path: `/services/${id}/wake` })
  }

  /** Creates a token that selects the new version of a canary. */
  preview(id: string): Promise<ApiPreview> {
    return this.#http.call({ method: 'POST', path: `/services/${id}/preview` })
  }
}
