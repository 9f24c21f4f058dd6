import which from 'which'

export const streamModule = '/usr/lib/nginx/modules/ngx_stream_module.so'

/** The names for `--peers`. */
export const allPeers = [
  'haproxy',
  'haproxy-splice',
  'traefik',
  'nginx',
  'caddy',
  'http-proxy',
] as const
export type PeerName = (typeof allPeers)[number]

/** Also searches /usr/sbin, which is not on the PATH of an ordinary Debian user. */
export const pathOf = (command: string): string | null =>
  which.sync(command, { path: `${process.env['PATH'] ?? ''}:/usr/sbin`, nothrow: true })
