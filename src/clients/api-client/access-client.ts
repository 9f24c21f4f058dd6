import type { UserRole } from '#model/cluster/user.ts'
import type { ApiUser, AuditReport, CreatedUser } from '#model/responses/extensions.ts'
import type { HttpClient } from './http-client.ts'

/** The body of `POST /mesh/users/create`. */
export interface UserRequest {
  readonly Name: string
  readonly Role: UserRole
  readonly PublicKeyPem: string
  readonly ValiditySeconds: number
  /** Names and addresses to add to the managers' certificates. */
  readonly Hosts: readonly string[]
}

/** The calls for users and the audit log. Every method rejects with `ClientError`. */
export class AccessClient {
  readonly #http: HttpClient

  constructor(http: HttpClient) {
    this.#http = http
  }

  users(): Promise<ApiUser[]> {
    return this.#http.call({ method: 'GET', path: '/mesh/users' })
  }

  createUser(body: UserRequest): Promise<CreatedUser> {
    return this.#http.call({ method: 'POST', path: '/mesh/users/create', body })
  }

  async removeUser(name: string): Promise<void> {
    await this.#http.call({ method: 'DELETE', path: `/mesh/users/${encodeURIComponent(name)}` })
  }

  /** Returns the last `tail` entries of every node from `sinceMs` on. */
  audit(sinceMs: number, tail: number): Promise<AuditReport[]> {
    const query = { since: String(sinceMs), tail: String(tail) }
    return this.#http.call({ method: 'GET', path: '/mesh/audit', query })
  }
}
