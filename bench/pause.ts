// How long the restore point of a deploy pauses a database: beside many idle files, and with much data.
import { spawn } from 'node:child_process'
import { runProgram, sleep } from '#test/support/daemon.ts'
import { endProcess } from '#test/support/docker/docker-engine.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { outputOf } from '#test/support/meshctl.ts'
import { shellIn } from '#test/support/volumes/file-tree.ts'
import { queryServer } from '#test/support/volumes/ledger.ts'
import { PostgresStack } from '#test/support/volumes/postgres-stack.ts'
import { formatSpread, quantile, type Result } from './result.ts'
import { printProgress, printRound } from './run-benchmarks.ts'
import { scaleOf } from './volume.ts'

interface PauseOptions {
  readonly rounds: number
  readonly megabytes: number
}

const idleFiles = 100_000
const transactionsPerSecond = 50
const warmMs = 3000

export async function* measurePause({ rounds, megabytes }: PauseOptions): AsyncIterable<Result> {
  await using fixture = await EngineFixture.ofEngines(['current', 'current', 'current'])
  const stack = await PostgresStack.start(fixture)
  const server = [`--host=${fixture.machines[0].daemon.address}`, `--port=${stack.port}`]
  const client = (program: string, ...flags: string[]): [string, string[]] => {
    const [file = '', ...prefix] = fixture.outside.prefix
    return [file, [...prefix, program, ...server, '--username=postgres', ...flags, 'postgres']]
  }
  const run = (program: string, ...flags: string[]): Promise<string> =>
    outputOf(runProgram(...client(program, ...flags), { timeoutMs: 600_000 }), program)

  /** Fills the database, and deploys its site under load. */
  const measure = async (name: string, atMost: number, scale: number): Promise<Result> => {
    await run('pgbench', '--initialize', '--quiet', '--init-steps=dtGvp', `--scale=${scale}`)
    await run('psql', '--command=checkpoint')
    const flags = [`--rate=${transactionsPerSecond}`, '--time=3600', '--no-vacuum']
    const load = spawn(...client('pgbench', ...flags), { stdio: 'ignore' })
    await using _ = { [Symbol.asyncDispose]: () => endProcess(load, 'SIGTERM') }

    const pauses = []
    for (let round = 1; round <= rounds; round++) {
      printRound(round, rounds)
      await sleep(warmMs)
      pauses.push((await stack.release()).pauseMs / 1000)
    }
    if (load.exitCode !== null) throw new Error('pgbench has ended')
    const spread = formatSpread(pauses)
    return { name, value: quantile(pauses, 0.5), unit: 's', target: { atMost }, spread }
  }

  // The server creates its database first.
  await queryServer(() => fixture.connect(fixture.machines[0], stack.port), 'select 1')
  printProgress('filling the database')
  yield await measure(`pause of a PostgreSQL of ${megabytes} MB`, 1, scaleOf(megabytes))

  printProgress('writing the files')
  const files = `head -c ${idleFiles}00 /dev/urandom | split -a 5 -d -b 100 - f`
  shellIn(stack.folder, `${files}; sync -f .`)
  yield await measure(`pause of a small one with an idle folder of ${idleFiles} files`, 2, 1)
}
