// Selects the application protocol of a handshake that the edge terminates (RFC 7301).

/** The protocol of the challenge TLS-ALPN-01 (RFC 8737). */
export const acmeProtocol = 'acme-tls/1'
const httpProtocols = ['h2', 'http/1.1']
const httpsRouteProtocols = [...httpProtocols, 'http/1.0']

/**
 * Returns the protocol to select, null to go on without one, or undefined if the handshake must fail. That
 * keeps a client of another protocol from being redirected to HTTP (RFC 7301 §3.2).
 *
 * @param allowed - The `alpnProtocols` of the TLS options, if any.
 */
export function selectProtocol(
  route: 'https' | 'tcp',
  offered: readonly string[],
  allowed: readonly string[] | undefined,
): string | null | undefined {
  if (offered.length === 0) return null
  const isOffered = (protocol: string): boolean => offered.includes(protocol)
  if (allowed === undefined) {
    // As in Traefik, a TCP route prefers HTTP. It takes any other protocol too, as the task's is unknown.
    return route === 'tcp'
      ? (httpProtocols.find(isOffered) ?? offered[0])
      : httpsRouteProtocols.find(isOffered)
  }

  const isUsable = (protocol: string): boolean =>
    route === 'tcp' || httpsRouteProtocols.includes(protocol)
  // Traefik lets a client of HTTP/1.1 pass a list that has only `h2`.
  const fallback = allowed.includes('h2') && isOffered('http/1.1') ? null : undefined
  return allowed.filter(isUsable).find(isOffered) ?? fallback
}
