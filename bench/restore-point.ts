// What a restore point adds to a deploy and to the wait of its visitors, and how long the way back takes.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { waitForSingleTask } from '#test/e2e/engines/scenario-context.ts'
import { releasedHost, ReleasedSite } from '#test/e2e/stacks/released-site.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { ok } from '#test/support/meshctl.ts'
import { shellIn } from '#test/support/volumes/file-tree.ts'
import { formatNumber, quantile, type Result } from './result.ts'
import { printProgress, printRound } from './run-benchmarks.ts'

interface RestorePointOptions {
  readonly rounds: number
  readonly megabytes: number
}

const median = (samples: readonly number[]): number => quantile(samples, 0.5)

const files = 10_000

/** With `mesh.backup=none` a deploy makes no restore point, which is the baseline. */
const fileOf = (version: number, { isCopied = true, background = 'true' } = {}): string => `
services:
  web:
    image: busybox
    command: [sh, -c, '(${background}) & echo ok >/tmp/index.html; exec httpd -f -h /tmp']
    environment: { VERSION: ${version} }
    stop_signal: SIGKILL
    volumes: ['data:/data']
    deploy:
      labels: { mesh.route: '${releasedHost}:80'${isCopied ? '' : ', mesh.backup: none'} }
volumes: { data: {} }
`

async function secondsOf(action: () => unknown): Promise<number> {
  const startedMs = performance.now()
  await action()
  return (performance.now() - startedMs) / 1000
}

const wait = (name: string, atMost: number, value: number): Result => ({
  name,
  value,
  unit: 's',
  target: { atMost },
})

export async function measureRestorePoint({
  rounds,
  megabytes,
}: RestorePointOptions): Promise<Result[]> {
  await using fixture = await EngineFixture.ofEngines(['current', 'current', 'current'])
  await using site = await ReleasedSite.start(fixture, fileOf(0, { isCopied: false }), 'ok')
  const [n1] = fixture.machines
  const { machine } = await waitForSingleTask(fixture, 'released_web')
  const directory = (machine.engine ?? assert.fail()).volumeDir('released_data')
  const inData = (script: string): string => shellIn(join(directory, '_data'), `${script}; sync`)

  let version = 0
  /** Returns the seconds of one deploy, and those of its longest request. */
  const deploy = async (options?: Parameters<typeof fileOf>[1]) => {
    const { code, output, answers, visits } = await site.release(fileOf(++version, options))
    assert.deepEqual([code, answers], [0, ['ok']], output)
    const took = ((visits.at(-1)?.atMs ?? 0) - (visits[0]?.atMs ?? 0)) / 1000
    return { took, wait: Math.max(...visits.map(({ durationMs }) => durationMs)) / 1000 }
  }

  printProgress('writing the files')
  inData(`head -c ${megabytes}MB /dev/urandom | split -a 4 -d -b ${(megabytes * 1e6) / files} - f`)
  const change = `head -c ${megabytes * 1e4} /dev/urandom | split -a 4 -d -b ${(megabytes * 1e6) / files} - f`

  const samples = []
  for (let round = 0; round < rounds; round++) {
    printRound(round + 1, rounds)
    const copy = await secondsOf(() => inData(`cp -a . ${fixture.dir}/copy`))
    inData(`rm -r ${fixture.dir}/copy`)

    const plain = await deploy({ isCopied: false })
    await ok(n1, 'service', 'update', '--label-rm', 'mesh.backup', 'released_web')
    const first = await deploy()
    inData(change)
    const next = await deploy()
    inData(change)
    const { visits } = await site.during(async () => ({
      output: await ok(n1, 'stack', 'rollback', '--data', '--yes', 'released'),
    }))
    const answeredMs = Math.max(
      ...visits.filter((it) => it.durationMs > 200).map((it) => it.atMs + it.durationMs),
    )
    const back = (answeredMs - (visits[0]?.atMs ?? 0)) / 1000
    await ok(n1, 'service', 'update', '--label-add', 'mesh.backup=none', 'released_web')
    samples.push({ copy, plain, first, next, back })
  }

  printProgress('writing one large file')
  inData(`find . -type f -delete; head -c ${2 * megabytes}MB /dev/urandom >large`)
  const background =
    'while :; do date | dd of=/data/large conv=notrunc 2>/dev/null; sleep 0.1; done'
  await deploy({ isCopied: false, background })
  const busyPlain = await deploy({ isCopied: false, background })
  await ok(n1, 'service', 'update', '--label-rm', 'mesh.backup', 'released_web')
  const busy = await deploy({ background })

  const spread = `the copy takes ${formatNumber(median(samples.map(({ copy }) => copy)))} s; medians of ${rounds}`
  const ratio = (name: string, atMost: number, values: number[]): Result => ({
    name,
    value: median(values),
    unit: '× cp -a and sync',
    target: { atMost },
    spread,
  })
  return [
    wait('added wait of visitors', 1, median(samples.map((it) => it.next.wait - it.plain.wait))),
    ratio(
      'added time of a first deploy',
      1.5,
      samples.map((it) => (it.first.took - it.plain.took) / it.copy),
    ),
    ratio(
      'added time of the next deploy',
      0.5,
      samples.map((it) => (it.next.took - it.plain.took) / it.copy),
    ),
    ratio(
      'rollback with data, beyond a restart',
      0.5,
      samples.map((it) => (it.back - it.plain.wait) / it.copy),
    ),
    wait('added wait with one busy file', 2, busy.wait - busyPlain.wait),
  ]
}
