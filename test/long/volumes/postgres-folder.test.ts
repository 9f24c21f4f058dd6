// A real PostgreSQL in a folder of its node, from its first write to a recovery on new machines.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { waitForPs } from '#test/e2e/engines/scenario-context.ts'
import { startS3Server, type TargetServer } from '#test/support/backup/target-servers.ts'
import { joinLine, waitUntilUp } from '#test/support/daemon.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { Database } from '#test/support/volumes/database.ts'
import type { Ledger } from '#test/support/volumes/ledger.ts'
import { waitUntilDown } from './database-cluster.ts'

describe('PostgreSQL in a folder', { concurrency: false }, () => {
  const scope = new AsyncDisposableStack()
  let [fixture, database, ledger, s3] = [] as unknown as [
    EngineFixture,
    Database,
    Ledger,
    TargetServer,
  ]
  let [n1, home, n3] = [] as unknown as [Machine, Machine, Machine]
  let folder = ''

  const setAvailability = (value: string, { name }: Machine): Promise<string> =>
    ok(n1, 'node', 'update', `--availability=${value}`, name)
  const file = (name: string, content: string): string => {
    writeFileSync(join(fixture.dir, name), content)
    return join(fixture.dir, name)
  }

  async function assertSafeAtHome(): Promise<void> {
    await database.assertSafe(ledger)
    assert.equal(await database.machine(), home)
  }

  before(async () => {
    const kinds = ['system', 'system', 'system'] as const
    fixture = scope.use(await EngineFixture.ofEngines(kinds, { diskMib: 2048 }))
    ;[n1, home, n3] = fixture.machines
    const { address: host, prefix } = fixture.outside
    s3 = scope.use(await startS3Server({ host, prefix }))

    // The folder is on the disk that loses power with its node.
    folder = join(home.disk?.path ?? assert.fail(), 'srv/db')
    mkdirSync(folder, { recursive: true })
    for (const other of [n1, n3]) await setAvailability('pause', other)
    database = scope.use(await Database.start(fixture, 'db', 15_432, folder))
    ledger = scope.use(database.startLedger())
    await ledger.waitForWrites()
    for (const other of [n1, n3]) await setAvailability('active', other)
  })
  after(() => scope.disposeAsync())

  test('keeps every confirmed write through an update', async () => {
    await ok(n1, 'service', 'update', '--env-add=RELEASE=2', 'db')
    await assertSafeAtHome()
    assert.equal(database.starts, 2)
  })

  test('waits for its node during a drain', async () => {
    await setAvailability('drain', home)
    await waitForPs(fixture, 'db', /is on n2, which is drained/)
    await setAvailability('active', home)
    await assertSafeAtHome()
  })

  test('waits for its node after a power cut', async () => {
    await fixture.cutPower(home)
    await waitUntilDown(n1, home)
    await waitForPs(fixture, 'db', /is on n2, which is down/)
    await fixture.powerOn(home)
    await assertSafeAtHome()
  })

  test('is backed up without a label, unless a folder is too large to be uploaded unasked', async () => {
    await ok(n1, 'secret', 'create', 'keys', file('s3.env', s3.secret))
    const target = ['offsite', s3.address, '--secret=keys', '--schedule=0 0 29 2 *']
    const added = await ok(n1, 'backup', 'target', 'add', ...target)
    file('password', /Password: (\S+)/.exec(added)?.[1] ?? '')
    await ok(n1, 'backup', 'run')
    await ok(n1, 'backup', 'verify', 'db')

    const films = join(fixture.dir, 'films')
    mkdirSync(films)
    execFileSync('truncate', ['--size=11G', join(films, 'film')])
    const player = [
      '--name=player',
      `--mount=type=bind,src=${films},dst=/films`,
      '--stop-signal=KILL',
    ]
    await ok(n1, 'service', 'create', '--no-resolve-image', ...player, 'busybox', 'sleep', '1d')
    const { code, stderr } = await n1.daemon.meshctl('backup', 'run')
    assert.match(`${stderr}exit ${code}`, /films holds 11GiB[^]*mesh.backup.exclude[^]*exit 1$/)
    await ok(n1, 'service', 'update', '--label-add=mesh.backup.exclude=/films', 'player')
    assert.match(await ok(n1, 'backup', 'run'), /left out \S+films of player/)
    await ok(n1, 'service', 'rm', 'player')
    await ok(n1, 'volume', 'rm', films)
    await assertSafeAtHome()
  })

  test('returns on new machines, with every write up to the backup', async () => {
    await ledger[Symbol.asyncDispose]()
    const rows = await database.addRows(n1)
    await ok(n1, 'backup', 'run')
    await Promise.all(fixture.machines.map((machine) => fixture.erase(machine)))
    rmSync(join(folder, '..'), { recursive: true })

    n1.daemon.start()
    await waitUntilUp(n1.daemon)
    for (const { daemon } of [home, n3]) daemon.start(await joinLine(n1.daemon, 'worker'))
    for (const { daemon } of [home, n3]) await waitUntilUp(daemon)
    const secrets = [
      `--credentials=${fixture.dir}/s3.env`,
      `--password-file=${fixture.dir}/password`,
    ]
    await ok(n1, 'cluster', 'recover', s3.address, ...secrets, '--yes')

    await waitFor('the server runs', async () => (await database.machine()) === home)
    assert.equal(await database.content(n1), rows)
    database.assertOneServer()
  })
})
