// How long a move stops a busy PostgreSQL, against stopping it, copying its directory and starting it.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { removeAndWait } from '#test/e2e/engines/scenario-context.ts'
import { runProgram, sleep } from '#test/support/daemon.ts'
import { endProcess } from '#test/support/docker/docker-engine.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import type { LanEngine } from '#test/support/docker/lan-engine.ts'
import { ok, outputOf } from '#test/support/meshctl.ts'
import { Database } from '#test/support/volumes/database.ts'
import { Ledger } from '#test/support/volumes/ledger.ts'
import { shapeLinks } from '#test/support/volumes/shaped-link.ts'
import { formatNumber, type Result } from './result.ts'
import { printProgress, printRound } from './run-benchmarks.ts'

const maxRatio = 0.6
const transactionsPerSecond = 100
/** The size of one unit of pgbench's scale, and that of the rest: the WAL and the catalogs. */
const megabytesPerScale = 15.7
const otherMegabytes = 60
const warmMs = 3000
const port = 15_432
const rsyncPort = 18_730

/** Returns the scale at which pgbench's database has about this size. */
export const scaleOf = (megabytes: number): number =>
  Math.max(1, Math.round((megabytes - otherMegabytes) / megabytesPerScale))

interface VolumeOptions {
  readonly rounds: number
  readonly megabytes: number
}

/** A database, and the machine that clients connect to. */
interface Setup {
  readonly fixture: EngineFixture
  readonly database: Database
  entry: Machine
}

export async function measureVolume({ rounds, megabytes }: VolumeOptions): Promise<Result[]> {
  await using fixture = await EngineFixture.ofEngines(['current', 'current', 'current'])
  using database = await Database.start(fixture, 'db', port)
  using _ = shapeLinks(fixture.machines, '1gbit')
  const first = await database.machine()
  const [second, bystander] = fixture.machines.filter((one) => one !== first) as [Machine, Machine]
  const setup: Setup = { fixture, database, entry: bystander }
  await using ledger = new Ledger([() => fixture.connect(setup.entry, port)])
  await ledger.waitForWrites()
  const scale = scaleOf(megabytes)
  printProgress('filling the database')
  await run(pgbench(setup, '--initialize', '--quiet', '--init-steps=dtGvp', `--scale=${scale}`))
  // Otherwise the first stop would also have to write out what was loaded.
  await run([...clientOf(setup, 'psql'), '--command=checkpoint'])
  const size = await run(['du', '-s', '--block-size=1MB', dataOf(first, database)])

  let from = first
  let to = second
  const measure = async (relocate: () => Promise<unknown>): Promise<number> => {
    let totalMs = 0
    for (let round = 0; round < rounds; round++) {
      printRound(round + 1, rounds)
      totalMs += await stoppedMs(setup, ledger, relocate)
      ;[from, to] = [to, from]
    }
    await database.assertSafe(ledger)
    return totalMs / rounds / 1000
  }
  const moved = await measure(() => ok(bystander, 'volume', 'move', database.volume, to.name))
  await removeAndWait(fixture, database.name)
  await createContainer(database, from)
  await engineOf(from).docker('start', 'by-hand')
  setup.entry = from
  const copied = await measure(() => copyByHand(setup, from, to))
  const seconds = [moved, copied].map(formatNumber).join(' against ')
  return [
    {
      name: `stop during a move of ${Number.parseInt(size, 10)} MB`,
      value: moved / copied,
      unit: '× stop, copy and start',
      target: { atMost: maxRatio },
      spread: `${seconds} s; means of ${rounds}`,
    },
  ]
}

/** Returns the longest time without a confirmed write while `relocate` runs under load. */
async function stoppedMs(
  setup: Setup,
  ledger: Ledger,
  relocate: () => Promise<unknown>,
): Promise<number> {
  await ledger.waitForWrites()
  const load = [`--rate=${transactionsPerSecond}`, '--client=2', '--time=600', '--no-vacuum']
  // It ends by itself when the server stops.
  await using _ = start(pgbench(setup, ...load))
  await sleep(warmMs)
  const { count } = ledger
  await relocate()
  await ledger.waitForWrites()
  return ledger.maxGapMs(count)
}

/** Uses the engines alone, and rsync's own protocol without encryption. */
async function copyByHand(setup: Setup, from: Machine, to: Machine): Promise<void> {
  const { fixture, database } = setup
  await createContainer(database, to)
  const target = dataOf(to, database)
  await run(['find', target, '-mindepth', '1', '-delete'])
  const config = join(fixture.dir, 'rsyncd.conf')
  writeFileSync(config, `[data]\npath = ${target}\nread only = no\nuid = 0\ngid = 0\n`)
  const daemon = ['rsync', '--daemon', '--no-detach', `--config=${config}`, `--port=${rsyncPort}`]
  await using _ = start([...engineOf(to).host.prefix, ...daemon])
  await engineOf(from).docker('stop', '--time=60', 'by-hand')
  const paths = [`${dataOf(from, database)}/`, `rsync://${to.daemon.address}:${rsyncPort}/data`]
  await run([...engineOf(from).host.prefix, 'rsync', '-aHAXS', '--numeric-ids', ...paths])
  await run(['sync', '--file-system', target])
  setup.entry = to
  await engineOf(to).docker('start', 'by-hand')
  await engineOf(from).docker('rm', 'by-hand')
}

const createContainer = ({ containerArguments }: Database, machine: Machine): Promise<string> =>
  engineOf(machine).docker('create', '--name=by-hand', `-p${port}:5432`, ...containerArguments)

function engineOf({ engine }: Machine): LanEngine {
  assert.ok(engine)
  return engine
}

const dataOf = (machine: Machine, { volume }: Database): string =>
  join(engineOf(machine).volumeDir(volume), '_data')

const clientOf = ({ fixture, entry }: Setup, program: string): string[] => [
  ...fixture.outside.prefix,
  ...[program, `--host=${entry.daemon.address}`, `--port=${port}`, '--username=postgres'],
]

const pgbench = (setup: Setup, ...flags: string[]): string[] => [
  ...clientOf(setup, 'pgbench'),
  ...flags,
  'postgres',
]

const run = ([file = '', ...args]: readonly string[]): Promise<string> =>
  outputOf(runProgram(file, args, { timeoutMs: 600_000 }), args.join(' '))

function start([file = '', ...args]: readonly string[]): AsyncDisposable {
  const child = spawn(file, args, { stdio: 'ignore' })
  return { [Symbol.asyncDispose]: () => endProcess(child, 'SIGTERM') }
}
