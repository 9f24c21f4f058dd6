import { formatHostPort, parseHostPort } from '#mesh/base/host-port.ts'

/** A user's PEM files, as `meshctl user add` writes them. */
export interface ClientCredentials {
  readonly ca: string
  readonly cert: string
  readonly key: string
}

/** Where a daemon serves its API. */
export type DaemonAddress =
  | { readonly kind: 'unix'; readonly path: string }
  | {
      readonly kind: 'tcp'
      readonly host: string
      readonly port: number
      readonly tls?: ClientCredentials
    }
  | SshAddress

/** A daemon's socket on a machine that is reached through ssh. */
export interface SshAddress {
  readonly kind: 'ssh'
  /** `[user@]host`. */
  readonly destination: string
  readonly port?: number
  readonly path: string
  /** Opens the socket as root: the start of the command line, and what sudo reads first. */
  readonly sudo?: { readonly prefix: string; readonly input: string }
}

/**
 * The port and the socket path of an address that omits them. These are meshd's; Docker has other
 * defaults.
 */
export const meshdDefaults: { port: number; path: string } = { port: 2377, path: '/run/meshd.sock' }

/**
 * Parses Docker's `-H` syntax: `unix:///path`, `tcp://host[:port]` or
 * `ssh://[user@]host[:port][/path]`. Returns null for other text.
 */
export function parseDaemonAddress(
  text: string,
  defaults: typeof meshdDefaults = meshdDefaults,
): DaemonAddress | null {
  const unix = /^(?:unix:\/\/)?(\/.+)$/.exec(text)
  if (unix?.[1] !== undefined) return { kind: 'unix', path: unix[1] }
  if (text.startsWith('ssh://')) return parseSshAddress(text, defaults.path)
  const authority = /^(?:tcp|http):\/\/([^/]+)\/?$/.exec(text)?.[1] ?? ''
  const tcp = parseHostPort(
    /^([^:]+|\[.*\])$/.test(authority) ? `${authority}:${defaults.port}` : authority,
  )
  return tcp === null || tcp.port === 0 ? null : { kind: 'tcp', ...tcp }
}

/**
 * Matches `ssh://[user@]host[:port][/path]`. A name cannot start with a dash, which ssh would read
 * as an option.
 */
const sshPattern =
  /^ssh:\/\/(\w[\w.@-]*@)?(?:(\w[\w.-]*)|\[([\da-f:.]+)\])(?::(\d{1,5}))?(?:(\/[^:\s]+)|\/)?$/i

function parseSshAddress(text: string, defaultPath: string): SshAddress | null {
  const match = sshPattern.exec(text)
  if (match === null) return null
  const [, user = '', name, ipv6 = '', port, path = defaultPath] = match
  return {
    kind: 'ssh',
    destination: user + (name ?? ipv6),
    path,
    ...(port && { port: Number(port) }),
  }
}

/** Formats an address as a URL, for messages. It is the inverse of `parseDaemonAddress`. */
export function formatDaemonAddress(address: DaemonAddress): string {
  if (address.kind === 'unix') return `unix://${address.path}`
  if (address.kind === 'tcp') return `tcp://${formatHostPort(address)}`
  const { destination, port, path } = address
  return `ssh://${destination}${port === undefined ? '' : `:${port}`}${path}`
}
