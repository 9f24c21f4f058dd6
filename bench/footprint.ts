// Compares the memory, idle CPU and `meshctl` start of the packaged build with an earlier commit.

import { execFileSync } from 'node:child_process'
import { mkdtempDisposableSync, mkdirSync, readdirSync, readFileSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buildRelease } from '#tools/packaging/release.ts'
import { productRoot } from '#platform/runtime/paths.ts'
import { DaemonCluster, sleep, type Daemon } from '#test/support/daemon.ts'
import { formatNumber, quantile, type Result } from './result.ts'
import { printProgress } from './run-benchmarks.ts'
import { baselineCommit } from './requirements.ts'

interface FootprintOptions {
  /** The number of `meshctl` calls. */
  readonly rounds: number
  /** The period over which CPU is measured. */
  readonly seconds: number
  /** How long the nodes are idle before that. */
  readonly warmSeconds: number
}

/** The running nodes of one build. */
interface Build {
  readonly root: string
  readonly managers: readonly Daemon[]
  /** A cluster of its own, with `--ingress-workers 16`. */
  readonly large: Daemon
}

/** Runs both builds side by side, and reports each figure as a ratio. */
export async function measureFootprint(options: FootprintOptions): Promise<Result[]> {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'meshd-footprint-'))
  await using clusters = new AsyncDisposableStack()
  const release = join(folder.path, 'release')
  printProgress('building and starting the clusters')
  await buildRelease({ directory: release })
  const peer = join(folder.path, 'peer')
  checkOutPeer(peer)
  const builds = [await startBuild(release, clusters), await startBuild(peer, clusters)]

  printProgress(`warm-up of ${options.warmSeconds} s`)
  await sleep(options.warmSeconds * 1000)
  printProgress(`measuring for ${options.seconds} s`)
  const before = builds.map(cpuOf)
  await sleep(options.seconds * 1000)
  const cpu = builds.map((each, at) => ((cpuOf(each) - (before[at] ?? 0)) / options.seconds) * 100)
  const memory = builds.map(({ managers }) => mean(managers.map(nodeAnonymousMiB)))
  const largeMemory = builds.map(({ large }) => nodeAnonymousMiB(large))
  const rounds = Array.from({ length: options.rounds }, () => builds.map(timeNodeLs))
  const medianOf = (at: number): number =>
    quantile(
      rounds.map((round) => round[at] ?? Number.NaN),
      0.5,
    )
  const startMs = builds.map((_, at) => medianOf(at))
  return [
    compare('anonymous memory of an idle manager, all processes', memory, 'MiB', 0.5),
    compare('the same with --ingress-workers 16', largeMemory, 'MiB', 0.5),
    compare('CPU of an idle manager of three, all processes', cpu, '% of a core', 0.5),
    compare('meshctl node ls, whole process', startMs, 'ms', 0.4),
  ]
}

const cpuOf = ({ managers }: Build): number => mean(managers.map(nodeCpuSeconds))

function compare(name: string, values: readonly number[], unit: string, atMost: number): Result {
  const [ours = Number.NaN, theirs = Number.NaN] = values
  const spread = `${formatNumber(ours)} against ${formatNumber(theirs)} ${unit}`
  return { name, value: ours / theirs, unit: `of ${baselineCommit}`, target: { atMost }, spread }
}

/** Unpacks the peer, with this checkout's libraries. */
function checkOutPeer(directory: string): void {
  const archive = execFileSync('git', ['archive', baselineCommit], {
    cwd: productRoot,
    maxBuffer: 1e9,
  })
  mkdirSync(directory)
  execFileSync('tar', ['-x', '-C', directory], { input: archive })
  symlinkSync(join(productRoot, 'node_modules'), join(directory, 'node_modules'))
}

async function startBuild(root: string, clusters: AsyncDisposableStack): Promise<Build> {
  const program = join(root, 'bin/meshd')
  const withWorkers = (count: string): DaemonCluster =>
    clusters.use(new DaemonCluster(undefined, { program, flags: ['--ingress-workers', count] }))
  const managers = await withWorkers('2').startManagers(3)
  return { root, managers, large: await withWorkers('16').startNode('manager') }
}

function timeNodeLs({ root, large }: Build): number {
  // A login has a runtime directory, in which meshctl caches its compiled code.
  const login = { ...process.env, XDG_RUNTIME_DIR: large.options.dir }
  const env = { ...login, MESH_HOST: `unix://${large.socketPath}` }
  const startedMs = performance.now()
  execFileSync(join(root, 'bin/meshctl'), ['node', 'ls'], { env })
  return performance.now() - startedMs
}

const readProc = (path: string): string => readFileSync(`/proc/${path}`, 'utf8')
const sum = (values: readonly number[]): number => values.reduce((total, each) => total + each, 0)
const mean = (values: readonly number[]): number => sum(values) / values.length

/** The daemon and its children, which are the ingress processes. */
const processesOf = ({ pid }: Daemon): string[] =>
  `${pid} ${readProc(`${pid}/task/${pid}/children`)}`.trim().split(' ')

const anonymousKiB = (pid: string): number =>
  Number(/^RssAnon:\s+(\d+)/m.exec(readProc(`${pid}/status`))?.[1])

const nodeAnonymousMiB = (daemon: Daemon): number =>
  sum(processesOf(daemon).map(anonymousKiB)) / 1024

/** Reads `schedstat`, because the 10 ms ticks of `stat` are too coarse for an idle process. */
function nodeCpuSeconds(daemon: Daemon): number {
  const threads = processesOf(daemon).flatMap((pid) =>
    readdirSync(`/proc/${pid}/task`).map((thread) => `${pid}/task/${thread}`),
  )
  return sum(threads.map((thread) => Number.parseInt(readProc(`${thread}/schedstat`)))) / 1e9
}
