import { homedir } from 'node:os'
import { join } from 'node:path'
import which from 'which'

const cache = join(process.env['XDG_CACHE_HOME'] ?? join(homedir(), '.cache'), 'meshd/bench-peers')

/** The files that `unpack-peers.sh` provides. The nginx behind the proxies is the system's. */
export const peerPrograms = {
  haproxy: join(cache, 'bin/haproxy'),
  nginx: join(cache, 'bin/nginx'),
  streamModule: join(cache, 'root/usr/lib/nginx/modules/ngx_stream_module.so'),
} as const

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
