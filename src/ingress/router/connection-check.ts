// A browser sends the requests for several names over one connection if its certificate covers them
// (RFC 9113 §9.1.1), and any client may name another host than in its handshake.
import type { EdgeRoutes, HttpRoute } from '#model/edge/route-model.ts'
import type { ClientTls } from '#platform/io/byte-stream.ts'
import { ConnectionRoutes } from '../entry-point/connection-routes.ts'
import { ascii } from '../http/message/char-classes.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import type { DirectResponse } from '../http/message/local-reply.ts'
import { covers, hasTlsOptions, type TlsRequirement } from '../tls/tls-requirements.ts'

/**
 * The 421 for a request whose host does not fit its TLS connection (RFC 9110 §15.5.20). A browser
 * repeats the request on a new connection.
 */
export const misdirected: DirectResponse = {
  status: 421,
  reason: 'this host needs a TLS connection with its own name',
}
/**
 * The 421 for a host whose routes have changed since the handshake. It ends the connection, which
 * the client would otherwise reuse.
 */
const outdated: DirectResponse = {
  status: 421,
  reason: 'this host needs a new TLS connection',
  endsConnection: true,
}
const unmetOptions: DirectResponse = {
  status: 403,
  reason: 'this route needs other TLS options than its host has',
}

/** Checks the HTTPS requests of one entry point against the handshake of their connection. */
export class ConnectionCheck {
  readonly #routes: ConnectionRoutes
  /** For each connection, the last host that has passed. Further requests for it do not allocate. */
  readonly #passed = new WeakMap<ClientTls, { host: Uint8Array; requirement: TlsRequirement }>()

  private constructor(edge: EdgeRoutes, entryPoint: string) {
    this.#routes = new ConnectionRoutes(edge, entryPoint)
  }

  /** Creates the check for an entry point, or returns null if every connection fits every host. */
  static of(edge: EdgeRoutes | undefined, entryPoint: string): ConnectionCheck | null {
    if (edge === undefined) return null
    const isNeeded = hasTlsOptions(edge) || edge.tcp.some(({ tls }) => tls !== 'none')
    return isNeeded ? new ConnectionCheck(edge, entryPoint) : null
  }

  /**
   * Returns the refusal of a request whose host, as the name of a new connection, would go to a TCP
   * route or get other TLS options. A route may also need more than its host, such as one for any host.
   *
   * @param route - The route that matches the request, if any.
   */
  review(request: EdgeRequest, route: HttpRoute | null): DirectResponse | null {
    const { tls, fields, hostFrom, domainTo } = request
    if (tls === null) return misdirected
    const { requirements } = this.#routes
    let passed = this.#passed.get(tls)
    if (passed === undefined || !fields.equalsIgnoreCase(hostFrom, domainTo, passed.host)) {
      const serverName = fields.text(hostFrom, domainTo).toLowerCase()
      const facts = { serverName, protocols: tls.protocols, clientHost: request.peerAddress }
      const requirement = requirements.ofHost(serverName)
      if (requirement.id !== tls.optionsId || this.#routes.matchTls(facts) !== undefined) {
        return serverName === tls.serverName ? outdated : misdirected
      }
      passed = { host: ascii(serverName), requirement }
      this.#passed.set(tls, passed)
    }
    return route === null || covers(passed.requirement, requirements.ofRoute(route))
      ? null
      : unmetOptions
  }
}
