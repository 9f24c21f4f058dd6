import type { AddedReceiver, NewReceiver, NotifyReport } from '#model/notify/report.ts'
import type { HttpClient } from './http-client.ts'

const receiversPath = '/mesh/notifications/receivers'
const pathOf = (name: string): string => `${receiversPath}/${encodeURIComponent(name)}`

/** The calls for notifications. Every method rejects with `ClientError`. */
export class NotifyClient {
  readonly #http: HttpClient

  constructor(http: HttpClient) {
    this.#http = http
  }

  /** A `stale` report needs no quorum. */
  report(mode?: 'stale'): Promise<NotifyReport> {
    const query = { stale: mode && '1' }
    return this.#http.call({ method: 'GET', path: '/mesh/notifications', query })
  }

  add(body: NewReceiver): Promise<AddedReceiver> {
    return this.#http.call({ method: 'POST', path: receiversPath, body })
  }

  async remove(name: string): Promise<void> {
    await this.#http.call({ method: 'DELETE', path: pathOf(name) })
  }

  /** Resolves once the receiver has accepted a sample. */
  async test(name: string): Promise<void> {
    await this.#http.call({ method: 'POST', path: `${pathOf(name)}/test`, timeoutMs: 60_000 })
  }
}
