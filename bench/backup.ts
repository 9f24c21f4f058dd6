// How long a worker's backup takes through a manager, against a manager's direct one to the same S3 server.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { open, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { BackupReport } from '#model/responses/backups.ts'
import { startS3Server } from '#test/support/backup/target-servers.ts'
import { DaemonCluster, type Daemon } from '#test/support/daemon.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { waitFor } from '#test/support/eventually.ts'
import { callApi } from '#test/support/api-server.ts'
import { outputOf } from '#test/support/meshctl.ts'
import { Lan, type LanHost } from '#test/support/namespaces.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from './result.ts'
import { printRound } from './run-benchmarks.ts'

const maxRatio = 1.5
const net = '198.18.97'
/** By service: the index of the machine that has its volume. Machines 0 to 2 are managers. */
const homes = { direct: 0, proxied: 3 } as const

type Side = keyof typeof homes

export async function measureBackup(options: {
  rounds: number
  megabytes: number
}): Promise<Result[]> {
  Object.assign(process.env, { NO_PROXY: '*', no_proxy: '*' })
  await using scope = new AsyncDisposableStack()
  const { manager, engines, dir, outside } = await startCluster(scope)
  const ctl = (...args: string[]): Promise<string> =>
    outputOf(manager.meshctl(...args), args.join(' '))
  const s3 = scope.use(await startS3Server({ host: `${net}.5`, prefix: outside.prefix }))
  for (const [side, at] of Object.entries(homes)) {
    await ctl(
      ...[
        'service',
        'create',
        `--name=${side}`,
        '--no-resolve-image',
        `--mount=src=${side},dst=/data`,
      ],
      ...[
        `--constraint=node.hostname==n${at + 1}`,
        'busybox',
        'sh',
        '-c',
        'echo >/data/file; sleep 1d',
      ],
    )
  }
  await writeFile(join(dir, 'keys'), s3.secret)
  await ctl('secret', 'create', 'keys', join(dir, 'keys'))
  await ctl('backup', 'target', 'add', 's3', s3.address, '--secret=keys', '--schedule=0 0 29 2 *')
  // No scheduled run may follow: the repositories now exist, and have had their first trial restore.
  for (const command of ['run', 'verify']) await ctl('backup', command)

  const secondsOf = async (side: Side): Promise<number> => {
    await fill(join(engines[homes[side]]?.volumeDir(side) ?? '', '_data/file'), options.megabytes)
    const isBusy = async () =>
      /running|verifying/.test(await ctl('backup', 'ls', '--format={{.Next}}'))
    const newest = () => ctl('backup', 'ls', '--format={{.ID}}', side)
    await waitFor('no run is left', async () => !(await isBusy()), 120_000)
    const before = await newest()
    const startMs = performance.now()
    await ctl('backup', 'run', '--detach', side)
    await waitForEnd(manager, side)
    const seconds = (performance.now() - startMs) / 1000
    assert.notEqual(await newest(), before)
    return seconds
  }
  const firstTerm = await termOf(manager)
  const times: Record<Side, number[]> = { direct: [], proxied: [] }
  for (let round = 0; round < options.rounds; round++) {
    printRound(round + 1, options.rounds)
    const order: Side[] = round % 2 === 0 ? ['direct', 'proxied'] : ['proxied', 'direct']
    for (const side of order) times[side].push(await secondsOf(side))
  }
  const ratios = ratiosOf(times.proxied, times.direct)
  const medians = [times.proxied, times.direct].map((it) => formatNumber(quantile(it, 0.5)))
  const elections = (await termOf(manager)) - firstTerm
  return [
    {
      name: `backup of ${options.megabytes} MB through a manager`,
      value: quantile(ratios, 0.5),
      unit: '× direct',
      target: { atMost: maxRatio },
      spread: `${medians.join(' against ')} s; ${formatSpread(ratios)}`,
    },
    { name: 'elections meanwhile', value: elections, unit: 'terms', target: { atMost: 0 } },
  ]
}

/** Starts three managers and a worker. Only the homes have an engine. A fifth machine is left for the target. */
async function startCluster(scope: AsyncDisposableStack) {
  const lan = scope.use(
    new Lan(
      'backup',
      [1, 2, 3, 4, 5].map((number) => [`${net}.${number}`]),
    ),
  )
  const cluster = scope.use(new DaemonCluster(net))
  const engines: LanEngine[] = []
  const daemons: Daemon[] = []
  for (const [at, host] of lan.hosts.slice(0, 4).entries()) {
    const name = `n${at + 1}`
    const hasEngine = Object.values<number>(homes).includes(at)
    const flags = [`--bip=198.18.${98 + at}.1/24`]
    const dir = join(cluster.dir, `engine-${name}`)
    const engine = hasEngine ? new LanEngine({ name, host, dir, flags, kind: 'current' }) : null
    if (engine !== null) {
      engines[at] = engine
      scope.defer(() => engine.stop())
      await engine.start()
    }
    const docker = engine && ({ runtime: 'docker', dockerSocket: engine.socket } as const)
    const role = at === homes.proxied ? 'worker' : 'manager'
    daemons.push(await cluster.startNode(role, { prefix: host.prefix, ...docker }))
  }
  return {
    manager: daemons[0] as Daemon,
    engines,
    dir: cluster.dir,
    outside: lan.hosts[4] as LanHost,
  }
}

/** Replaces a file by data that restic can neither compress nor find in an earlier backup. */
async function fill(path: string, megabytes: number): Promise<void> {
  await using file = await open(path, 'w')
  for (let count = 0; count < megabytes; count++) await file.write(randomBytes(1_000_000))
  await file.sync()
}

/** Asks the daemon itself, because starting `meshctl` again and again would take CPU time from the backup. */
async function waitForEnd(manager: Daemon, name: string): Promise<void> {
  const hasEnded = async (): Promise<boolean> => {
    const [report] = JSON.parse(await read(manager, `/mesh/backups?name=${name}`)) as BackupReport[]
    return report?.Running === undefined && report?.Requested === undefined
  }
  await waitFor('the backup ends', hasEnded, 1_800_000)
}

async function termOf(manager: Daemon): Promise<number> {
  return Number(/^meshd_raft_term\S* (\d+)/m.exec(await read(manager, '/metrics'))?.[1])
}

const read = async ({ socketPath }: Daemon, path: string): Promise<string> =>
  (await callApi(socketPath, { method: 'GET', path })).text
