// What each benchmark needs of the machine. A benchmark runs with all of it or not at all, because a
// result without its peer could miss no target.
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, globSync } from 'node:fs'
import { join } from 'node:path'
import { chooseEngine } from '#platform/io/engine.ts'
import { productRoot } from '#platform/runtime/paths.ts'
import { previousCommit } from '#test/support/package/previous-release.ts'
import type { BenchOptions } from './arguments.ts'
import { pathOf, peerPrograms, type PeerName } from './ingress/programs.ts'

/** The outside programs, and their Debian packages. */
const packages = {
  busybox: 'busybox-static',
  caddy: 'caddy',
  conntrack: 'conntrack',
  curl: 'curl',
  docker: 'docker.io',
  'docker-registry': 'docker-registry',
  dockerd: 'docker.io',
  git: 'git',
  gunicorn: 'gunicorn',
  h2load: 'nghttp2-client',
  initdb: 'postgresql',
  ip: 'iproute2',
  iperf3: 'iperf3',
  iptables: 'iptables',
  keepalived: 'keepalived',
  nft: 'nftables',
  nginx: 'nginx-light',
  nsenter: 'util-linux',
  openssl: 'openssl',
  pgbench: 'postgresql',
  rclone: 'rclone',
  restic: 'restic',
  rsync: 'rsync',
  tc: 'iproute2',
  tcpdump: 'tcpdump',
  vde_switch: 'vde-switch',
  wirefilter: 'vde-wirefilter',
  wrk: 'wrk',
} as const

const unpackPeers = 'npm run bench -- --install, or bench/unpack-peers.sh'

/** What no package of the system provides, and how to get it. */
const remedies = {
  root: 'run the benchmarks as root',
  haproxy: unpackPeers,
  'a current nginx': unpackPeers,
  io_uring: 'allow io_uring in the kernel, or add --engines epoll',
  micromamba:
    'put micromamba on the PATH; it provides Traefik, Compose and an S3 server from conda-forge',
  'the git history': 'run `git fetch --unshallow` in a clone of the repository',
} as const

type Program = keyof typeof packages
export type Requirement = Program | keyof typeof remedies

const namespaces = ['root', 'ip', 'nsenter', 'tcpdump', 'nft'] as const
const engines = [...namespaces, 'dockerd', 'docker', 'iptables', 'conntrack', 'busybox'] as const
const registry = ['docker-registry', 'curl'] as const
const slowLinks = [...namespaces, 'tc', 'vde_switch', 'wirefilter'] as const
const backups = ['restic', 'rclone', 'rsync'] as const
const history = ['git', 'the git history'] as const

/** What a benchmark needs with any peers. `io_uring` counts only if `--engines` has it. */
const needs = {
  idle: engines,
  'idle-previous': [...engines, ...history],
  sites: [...engines, 'micromamba'],
  nodes: [...namespaces, 'busybox', 'curl'],
  failover: [],
  'lost-node': [],
  'silent-node': [],
  address: [...namespaces, 'keepalived'],
  ingress: ['io_uring', 'nginx', 'wrk'],
  edge: ['io_uring', 'nginx', 'h2load'],
  traffic: ['io_uring', 'nginx', 'h2load', 'micromamba', 'haproxy'],
  crowdsec: ['io_uring', 'nginx', 'h2load'],
  'ingress-footprint': ['io_uring', ...history, 'nginx', 'h2load'],
  tap: ['nginx', 'wrk', 'curl'],
  'idle-connections': ['io_uring', 'nginx'],
  overlay: ['io_uring', ...namespaces, 'nginx', 'wrk', 'iperf3', 'curl'],
  isolation: [...engines, 'nginx', 'wrk', 'iperf3', 'curl'],
  'internal-http': ['io_uring', ...namespaces, 'nginx', 'wrk', 'haproxy', 'curl'],
  link: ['io_uring', ...slowLinks],
  detour: ['io_uring', ...slowLinks, 'nginx', 'wrk'],
  scale: engines,
  'scale-scheduling': [],
  'scale-change': [],
  stack: engines,
  release: engines,
  'release-memory': [],
  deploy: [...engines, 'curl', 'micromamba'],
  image: [...engines, ...registry],
  push: [...engines, ...registry, ...history],
  'push-large': [...engines, ...registry, ...history],
  'push-first': [...engines, ...registry, ...history],
  'stack-cost': [...engines, ...backups, 'micromamba'],
  recover: [...engines, ...backups, 'curl'],
  'restore-point': [...engines, ...registry, 'rsync'],
  pause: [...engines, ...registry, 'initdb', 'pgbench', 'rsync'],
  volume: [...engines, ...registry, 'tc', 'initdb', 'pgbench', 'rsync'],
  backup: [...engines, 'restic', 'rclone', 'openssl', 'micromamba'],
  standby: [...engines, ...backups, 'initdb'],
  commands: [...engines, ...backups],
  flood: ['gunicorn'],
  wake: engines,
} as const satisfies Record<string, readonly Requirement[]>

export type BenchName = keyof typeof needs

type PeerNeeds = Readonly<Partial<Record<PeerName, Requirement>>>
const edgePeers: PeerNeeds = { haproxy: 'haproxy', traefik: 'micromamba' }
const portPeers: PeerNeeds = {
  haproxy: 'haproxy',
  'haproxy-splice': 'haproxy',
  nginx: 'a current nginx',
  caddy: 'caddy',
}
/** The benchmarks of published ports. Their results are ratios to HAProxy. */
const portBenchmarks: readonly BenchName[] = ['ingress', 'idle-connections']

function requirementsOf(name: BenchName, options: BenchOptions): Requirement[] {
  const ofPeers = name === 'edge' ? edgePeers : portBenchmarks.includes(name) ? portPeers : {}
  return [...needs[name], ...options.peers.flatMap((peer) => ofPeers[peer] ?? [])].filter(
    (need) => need !== 'io_uring' || (options.engines?.includes(need) ?? true),
  )
}

/** Returns a line for each benchmark or row that `--peers` leaves nothing to compare with. */
function findUncompared(names: readonly BenchName[], { peers, edgeRows }: BenchOptions): string[] {
  const lines = names
    .filter((name) => portBenchmarks.includes(name) && !peers.includes('haproxy'))
    .map((name) => `${name} needs haproxy in --peers`)
  const rows = edgeRows.filter(
    ({ growth, maxRatio }) =>
      growth === undefined &&
      !peers.includes('traefik') &&
      !(peers.includes('haproxy') && maxRatio.HAProxy !== undefined),
  )
  if (names.includes('edge') && rows.length > 0) {
    lines.push(
      `edge needs traefik in --peers, or --rows without ${rows.map(({ id }) => id).join()}`,
    )
  }
  return lines
}

const isProgram = (need: Requirement): need is Program => need in packages

const hasCommit = (commit: string): boolean =>
  spawnSync('git', ['cat-file', '-e', commit], { cwd: productRoot }).status === 0

function isMet(need: Requirement): boolean {
  if (need === 'root') return process.getuid?.() === 0
  if (need === 'io_uring') return !chooseEngine(need).isFallback
  if (need === 'the git history') return hasCommit(previousCommit)
  if (need === 'haproxy') return existsSync(peerPrograms.haproxy)
  if (need === 'a current nginx') return existsSync(peerPrograms.nginx)
  if (need === 'initdb') return globSync('/usr/lib/postgresql/*/bin/initdb').length > 0
  return pathOf(need) !== null
}

/** Returns lines that name all that the benchmarks lack, and how to get it. Empty if they can run. */
export function explainMissing(
  names: readonly BenchName[],
  options: BenchOptions,
  has: (need: Requirement) => boolean = isMet,
): string[] {
  const needed = new Set(names.flatMap((name) => requirementsOf(name, options)))
  const missing = [...needed].filter((need) => !has(need))
  const ofBenchmarks = names.flatMap((name) => {
    const lacking = new Set(requirementsOf(name, options).filter((need) => missing.includes(need)))
    return lacking.size === 0 ? [] : `${name} needs ${[...lacking].join(', ')}`
  })
  const install = packagesOf(missing.filter(isProgram)).join(' ')
  return [
    ...ofBenchmarks,
    ...findUncompared(names, options),
    ...(install === '' ? [] : [`try: npm run bench -- --install, or apt-get install ${install}`]),
    ...new Set(missing.flatMap((need) => (isProgram(need) ? [] : `try: ${remedies[need]}`))),
  ]
}

const packagesOf = (programs: readonly Program[]): string[] => [
  ...new Set(programs.map((program) => packages[program])),
]

const run = (program: string, ...args: string[]): void =>
  void execFileSync(program, args, { stdio: 'inherit' })

/**
 * Installs the missing Debian packages of all benchmarks, and downloads their programs from
 * conda-forge, and the current Docker engine, HAProxy and nginx. It needs root and `micromamba`.
 *
 * @throws Error if a step fails.
 */
export function installRequirements(): void {
  const programs = Object.keys(packages) as Program[]
  const missing = packagesOf(programs.filter((program) => !isMet(program)))
  if (missing.length > 0) {
    run('apt-get', 'update')
    run('env', 'DEBIAN_FRONTEND=noninteractive', 'apt-get', 'install', '--yes', ...missing)
  }
  run(join(productRoot, 'test/support/docker/unpack-engine.sh'))
  run(join(productRoot, 'bench/unpack-peers.sh'))
  for (const name of ['traefik', 'rclone', 'docker-compose']) {
    run(join(productRoot, 'test/support/conda-program.sh'), name)
  }
}
