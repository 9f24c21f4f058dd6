/** A transport address. */
export interface HostPort {
  /** A name or an IP address. IPv6 addresses have no brackets. */
  readonly host: string
  readonly port: number
}

/**
 * Parses `host:port` or `[ipv6]:port` (RFC 3986 §3.2.2). The host is not validated.
 *
 * @returns Null if the host or the port is missing, or if the port is above 65535. Port 0 is accepted.
 */
export function parseHostPort(text: string): HostPort | null {
  const [, bracketed, plain, digits] = /^(?:\[([^\]]+)\]|([^:]+)):(\d{1,5})$/.exec(text) ?? []
  const host = bracketed ?? plain
  const port = Number(digits)
  return host !== undefined && port <= 65_535 ? { host, port } : null
}

/** Formats an address as `host:port` or `[ipv6]:port`. The inverse of `parseHostPort`. */
export const formatHostPort = ({ host, port }: HostPort): string =>
  host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`

/**
 * Converts an IPv4-mapped IPv6 address (`::ffff:a.b.c.d`, RFC 4291 §2.5.5.2) to `a.b.c.d`. Dual-stack
 * sockets report IPv4 peers in that form. Other text is returned unchanged.
 */
export function plainHost(host = ''): string {
  return host.startsWith('::ffff:') && host.includes('.') ? host.slice(7) : host
}
