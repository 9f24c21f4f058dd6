import { existsSync } from 'node:fs'
import which from 'which'

export const streamModule = '/usr/lib/nginx/modules/ngx_stream_module.so'

/** The outside programs of the benchmarks, and their Debian packages. */
const packages = {
  nginx: 'nginx-light',
  wrk: 'wrk',
  h2load: 'nghttp2-client',
  iperf3: 'iperf3',
  vde_switch: 'vde-switch',
  wirefilter: 'vde-wirefilter',
  haproxy: 'haproxy',
  caddy: 'caddy',
  pgbench: 'postgresql',
  rsync: 'rsync',
  keepalived: 'keepalived',
  nft: 'nftables',
  'nginx stream module': 'libnginx-mod-stream',
} as const

type Program = keyof typeof packages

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

/** Proxies to compare with. A benchmark runs without those that are missing. */
const peers: readonly Program[] = ['haproxy', 'caddy', 'nginx stream module']
const peersByBench: Readonly<Record<string, readonly Program[]>> = {
  edge: ['haproxy'],
  overlay: [],
  link: [],
  detour: [],
  volume: [],
  address: [],
}

/** The backend and the load generator of each benchmark. It cannot run without them. */
const required: Readonly<Record<string, readonly Program[]>> = {
  ingress: ['nginx', 'wrk'],
  edge: ['nginx', 'h2load'],
  growth: ['nginx', 'wrk'],
  'open-loop': ['nginx', 'h2load'],
  'idle-connections': ['nginx'],
  overlay: ['nginx', 'wrk', 'iperf3'],
  link: ['vde_switch', 'wirefilter'],
  detour: ['nginx', 'wrk', 'vde_switch', 'wirefilter'],
  volume: ['pgbench', 'rsync'],
  address: ['keepalived', 'nft'],
}

/** Also searches /usr/sbin, which is not on the PATH of an ordinary Debian user. */
export const pathOf = (command: string): string | null =>
  which.sync(command, { path: `${process.env['PATH'] ?? ''}:/usr/sbin`, nothrow: true })

export const isInstalled = (program: Program): boolean =>
  program === 'nginx stream module' ? existsSync(streamModule) : pathOf(program) !== null

/** Whether a benchmark can run here, and lines that say what to install. */
export function missingPrograms(
  bench: string,
  has = isInstalled,
): { readonly canRun: boolean; readonly notes: readonly string[] } {
  const needed = required[bench]
  if (needed === undefined) return { canRun: true, notes: [] }
  const note = (effect: string, programs: readonly Program[]): string[] => {
    const missing = programs.filter((program) => !has(program))
    if (missing.length === 0) return []
    const install = missing.map((program) => packages[program]).join(' ')
    return [`${effect} ${missing.join(', ')}; try: apt-get install ${install}`]
  }
  return {
    canRun: needed.every(has),
    notes: [
      ...note('skipped, because it needs', needed),
      ...note('not compared with', peersByBench[bench] ?? peers),
    ],
  }
}
