// The CPU time of everyday commands, in the client and on the machines, against the program that a
// user would run instead.
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { sleep } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from '../result.ts'
import { printProgress } from '../run-benchmarks.ts'
import { MeasuredCluster, neverScheduled, type Cost } from './machines.ts'

/** The groups of rows, for `--rows`. */
export const commandRows = ['short', 'stream', 'large', 'small'] as const

interface CommandsOptions {
  readonly commandRows: readonly (typeof commandRows)[number][]
  /** The rounds of the short commands and of the stream. A volume has one. */
  readonly rounds: number
  readonly services: number
  readonly megabytes: number
}

/** Both sides of a comparison, and a scratch folder. */
interface Setup extends CommandsOptions {
  readonly ours: MeasuredCluster
  readonly swarm: MeasuredCluster
  readonly dir: string
}

/** The runs in a round of a short command, because the kernel counts CPU time in steps of 10 ms. */
const shortRuns = 10
const smallFiles = 20_000
/** The time in which the machines finish the work that follows a deploy. */
const settleMs = 8000

export async function* measureCommands(options: CommandsOptions): AsyncIterable<Result> {
  if (options.commandRows.length === 0) return
  using folder = mkdtempDisposableSync(join(tmpdir(), 'meshd-commands-'))
  const dir = folder.path
  printProgress('building and starting the nodes')
  await buildRelease({ directory: join(dir, 'release') })

  await using scope = new AsyncDisposableStack()
  const ours = await MeasuredCluster.ofMeshd(join(dir, 'release'), join(dir, 'ours'), scope)
  const swarm = await MeasuredCluster.ofSwarm(join(dir, 'swarm'), scope)
  const setup = { ...options, ours, swarm, dir }
  for (const side of [ours, swarm]) await deploy(side, setup)
  await sleep(settleMs)

  const groups = {
    short: () => measureShort(setup),
    stream: () => measureStream(setup),
    large: () => measureVolume(setup, 'large'),
    small: () => measureVolume(setup, 'small'),
  }
  for (const row of options.commandRows) yield* groups[row]()
}

/** Writes a stack whose first two services have a task, and returns its path. */
function writeStack(dir: string, count: number): string {
  const services = Array.from({ length: count }, (_, at) => ({
    image: 'busybox',
    command: ['sleep', '1d'],
    stop_signal: 'SIGKILL',
    environment: { A: '${A:-1}', B: 'two', C: 'three' },
    deploy: {
      replicas: at < 2 ? 1 : 0,
      endpoint_mode: 'dnsrr',
      labels: { team: 'shop', tier: 'web' },
      resources: { limits: { memory: '64M' } },
    },
  }))
  const path = join(dir, `stack-${count}.yml`)
  const named = Object.fromEntries(services.map((service, at) => [`s${at}`, service]))
  writeFileSync(path, stringify({ version: '3.8', services: named }))
  return path
}

const waitForTask = (side: MeasuredCluster, service: string): Promise<unknown> =>
  eventually(() =>
    side.run(`$client service ps ${service} --format '{{.CurrentState}}' | grep ^Running`),
  )

async function deploy(side: MeasuredCluster, { dir, services }: Setup): Promise<void> {
  await side.run(`$client stack deploy --resolve-image never -c ${writeStack(dir, services)} app`)
  for (const service of ['app_s0', 'app_s1']) await waitForTask(side, service)
}

async function createService(side: MeasuredCluster, name: string, flags: string): Promise<void> {
  const common = '--detach --no-resolve-image --endpoint-mode dnsrr --stop-signal KILL'
  await side.run(`$client service create ${common} --name ${name} ${flags}`)
  await waitForTask(side, name)
}

/** A row of the results: its peer, its target, and how each side is measured once. */
interface Comparison {
  readonly name: string
  readonly peer: string
  readonly atMost: number
  readonly ours: () => Promise<Cost>
  readonly theirs: () => Promise<Cost>
}

const totalOf = ({ clientMs, machinesMs }: Cost): number => clientMs + machinesMs

const median = (samples: readonly number[]): string => formatNumber(quantile(samples, 0.5))

const describe = (costs: readonly Cost[]): string =>
  `${median(costs.map((it) => it.clientMs))} + ${median(costs.map((it) => it.machinesMs))}`

async function compare(comparison: Comparison, rounds: number): Promise<Result> {
  const { name, peer, atMost } = comparison
  const ours: Cost[] = []
  const theirs: Cost[] = []
  for (let round = 0; round < rounds; round++) {
    theirs.push(await comparison.theirs())
    ours.push(await comparison.ours())
  }

  const ratios = ratiosOf(ours.map(totalOf), theirs.map(totalOf))
  const spread = `client + machines: ${describe(ours)} against ${describe(theirs)} ms; ${formatSpread(ratios)}`
  return { name, value: quantile(ratios, 0.5), unit: `× ${peer}`, target: { atMost }, spread }
}

/** Measures a command that needs no machine. */
const inClientOnly = async (measuring: Promise<Cost>): Promise<Cost> => ({
  ...(await measuring),
  machinesMs: 0,
})

async function* measureShort({ ours, swarm, dir, rounds }: Setup): AsyncIterable<Result> {
  const queryTargets = {
    'service ls': 3.6,
    'service ps app_s0': 3.3,
    'service inspect app_s0': 4.1,
    'node ls': 3,
    'stack ps app': 3.2,
    '__complete -- service ps app': 3.2,
  }
  const queries = Object.entries(queryTargets)
  const rows = [
    ...queries.map(([line, atMost]) => ({ line, isLocal: false, runs: shortRuns, atMost })),
    { line: '--help', isLocal: true, runs: shortRuns, atMost: 2.9 },
    { line: `stack config -c ${writeStack(dir, 500)}`, isLocal: true, runs: 2, atMost: 2.5 },
  ]

  for (const { line, isLocal, runs, atMost } of rows) {
    const measureOn = (side: MeasuredCluster, script: string) => () =>
      isLocal ? inClientOnly(side.measure(script, runs)) : side.measure(script, runs)
    // The first run fills the code cache.
    await ours.run(`$client ${line}`)
    const comparison = {
      name: line.replace(`${dir}/`, ''),
      peer: 'the Docker CLI with a Swarm',
      atMost,
      ours: measureOn(ours, `$client ${line}`),
      theirs: measureOn(swarm, `$client ${line.replace(' -- ', ' ')}`),
    }
    yield await compare(comparison, rounds)
  }
}

async function* measureStream({ ours, swarm, megabytes, rounds }: Setup): AsyncIterable<Result> {
  await createService(ours, 'pipe', '--constraint node.hostname==n2 busybox sleep 1d')
  await createService(swarm, 'pipe', 'busybox sleep 1d')
  const container = await swarm.run('docker ps --quiet --filter name=pipe')
  const stream = `dd if=/dev/zero bs=1000000 count=${megabytes} 2>/dev/null | wc -c | grep -x ${megabytes}000000`

  const comparison = {
    name: `${megabytes} MB through exec on a worker`,
    peer: 'a local docker exec',
    atMost: 2,
    ours: () => ours.measure(`$client exec pipe ${stream}`),
    theirs: () => swarm.measure(`$client exec ${container} ${stream}`),
  }
  yield await compare(comparison, rounds)
}

/** Measures a volume of random data on the worker, whose backups go to the manager. */
async function* measureVolume(setup: Setup, kind: 'large' | 'small'): AsyncIterable<Result> {
  const { ours, swarm, megabytes } = setup
  const dir = join(setup.dir, kind)
  const restic = `RESTIC_PASSWORD=test restic --cache-dir ${dir}/cache --repo ${dir}/repository`

  // Both repositories exist and have been tried before the data comes, so no first run is measured.
  await ours.run(`$client node update --label-add ${kind}=yes n2`)
  const task = `busybox sh -c 'echo >>/data/started; exec sleep 1d'`
  await createService(
    ours,
    kind,
    `--constraint node.labels.${kind}==yes --mount src=${kind},dst=/data ${task}`,
  )
  await ours.run(`$client node update --label-add ${kind}=yes n1
    $client backup target ls | grep store || $client backup target add store node:n1 ${neverScheduled}
    ${restic} init`)
  await eventually(() => ours.run(`$client backup run ${kind} && $client backup verify ${kind}`))

  const data = join(ours.engines[1]?.volumeDir(kind) ?? '', '_data')
  const fill = {
    large: `head -c ${megabytes}MB /dev/urandom | split -b ${megabytes * 250_000} - file`,
    small: `for i in {1..${smallFiles / 500}}; do mkdir $i; head -c 1MB /dev/urandom | split -b 2000 - $i/; done`,
  }
  await ours.run(`cd ${data}; ${fill[kind]}; sync --file-system .`)

  const size = kind === 'large' ? `${megabytes} MB` : `${smallFiles} small files`
  const steps = [
    {
      verb: 'backup',
      large: 2,
      small: 2.5,
      ourLine: `backup run ${kind}`,
      peer: 'restic',
      theirLine: `${restic} backup ${data}`,
    },
    {
      verb: 'restore',
      large: 2.5,
      small: 2.5,
      ourLine: `volume restore ${kind} --as ${kind}-again --node n2 --yes`,
      peer: 'restic',
      theirLine: `${restic} restore latest --target ${dir}/restored`,
    },
    {
      verb: 'move',
      large: 4,
      small: 3,
      ourLine: `volume move --quiet ${kind} n1`,
      peer: 'rsync',
      theirLine: `rsync -aHAX --numeric-ids ${data}/ ${dir}/copy/`,
    },
  ]
  for (const { verb, ourLine, peer, theirLine, ...limits } of steps) {
    await ours.waitForBackups()
    const comparison = {
      name: `${verb} of ${size}`,
      peer: `${peer} on a local disk`,
      atMost: limits[kind],
      ours: () => ours.measure(`$client ${ourLine}`),
      theirs: () => inClientOnly(swarm.measure(theirLine)),
    }
    yield await compare(comparison, 1)
    // The copy would get a first backup of its own.
    if (verb === 'restore') await ours.run(`$client volume rm --force ${kind}-again`)
  }
}
