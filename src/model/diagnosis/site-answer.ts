// A probe that an import sends, from meshctl or from a node, and its result.

/** What one probe asks: a URL with a GET, a server name with a handshake, or a port with a dial. */
export type ProbedSite = {
  readonly port: number
  /** The port to connect to, if it is not the port that the request names. */
  readonly connectPort?: number
} & (
  | { readonly kind: 'http' | 'https'; readonly host: string; readonly path: string }
  | { readonly kind: 'tls'; readonly host: string }
  | { readonly kind: 'tcp' }
)

/** What a probe has observed. */
export type SiteAnswer = {
  /** Whether the certificate is trusted and names the host. Absent without TLS. */
  readonly hasValidCertificate?: boolean
} & (
  | { readonly kind: 'response'; readonly status: number; readonly location?: string }
  /** The 404 with which Traefik and the edge say that no route matches. */
  | { readonly kind: 'no-route' }
  /** The port accepts a connection, and keeps it or sends data. */
  | { readonly kind: 'open' }
  /** The port accepts a connection and closes it, as a proxy without an upstream does. */
  | { readonly kind: 'closed' }
  | { readonly kind: 'needs-certificate' }
  /** No probe was sent, because neither meshctl nor the daemon's node may dial the address. */
  | { readonly kind: 'unasked' }
  /** `code` is a system error code, such as `ETIMEDOUT`. */
  | { readonly kind: 'failed'; readonly code: string }
)

/** The `User-Agent` of a probe. The edge does not let such a request wait through an outage. */
export const probeUserAgent = 'meshctl'
