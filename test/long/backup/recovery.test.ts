// Restores, a failover and the loss of all machines, with real engines and a real S3 server. The steps
// are those of docs/data/backup.md.

import assert from 'node:assert/strict'
import {
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import type { VolumeReport } from '#model/volumes/report.ts'
import { startS3Server, type TargetServer } from '#test/support/backup/target-servers.ts'
import { joinLine, runProgram, waitUntilUp } from '#test/support/daemon.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'

const script = `test -e /data/value && echo started-with-data || echo started-empty
trap exit TERM; while :; do sleep 1; done`

/** Copies a repository, and fails if it changes meanwhile. Its pruning goes on after `backup run`. */
function copyUnchanged(from: string, to: string): void {
  const list = () => readdirSync(from, { recursive: true, encoding: 'utf8' }).toSorted()
  const earlier = list()
  rmSync(to, { recursive: true, force: true })
  cpSync(from, to, { recursive: true })
  assert.deepEqual(list(), earlier)
}

describe('recovery from backups', { concurrency: false }, () => {
  const scope = new AsyncDisposableStack()
  let [fixture, s3] = [] as unknown as [EngineFixture, TargetServer]
  let [n1, n2, n3] = [] as unknown as [Machine, Machine, Machine]

  const file = (name: string, content?: string): string => {
    if (content !== undefined) writeFileSync(join(fixture.dir, name), content)
    return join(fixture.dir, name)
  }
  const folderOf = ({ name }: Machine, volume: string): string =>
    join(fixture.dir, name, 'data/volumes', volume)
  const inspect = async (volume: string): Promise<VolumeReport> =>
    JSON.parse(await ok(n1, 'volume', 'inspect', '-f', 'json', volume)) as VolumeReport
  const shell = async (service: string, command: string): Promise<string> =>
    eventually(async () => {
      for (const machine of fixture.machines) {
        const [id] = machine.daemon.isRunning ? await fixture.containers(machine, service) : []
        if (id && machine.engine) {
          return (await machine.engine.docker('exec', id, 'sh', '-c', command)).trim()
        }
      }
      throw new Error(`${service} has no container`)
    })
  const create = (name: string, ...flags: string[]): Promise<string> =>
    ok(
      n1,
      'service',
      'create',
      '--no-resolve-image',
      '--name',
      name,
      ...flags,
      'busybox',
      'sh',
      '-c',
      script,
    )

  before(async () => {
    fixture = scope.use(await EngineFixture.ofEngines(['system', 'current', 'system']))
    ;[n1, n2, n3] = fixture.machines
    const { address: host, prefix } = fixture.outside
    s3 = scope.use(await startS3Server({ host, prefix }))
    await ok(n1, 'node', 'update', '--label-add', 'data=yes', 'n2')
    await ok(n1, 'secret', 'create', 's3_keys', file('s3.env', s3.secret))
    await ok(n1, 'secret', 'create', 'token', file('token', 'a secret'))
    await ok(n1, 'config', 'create', 'settings', file('settings', 'a config'))
    await ok(n1, 'network', 'create', '-d', 'overlay', 'back')
    const extras = ['--secret', 'token', '--config', 'settings', '--network', 'back']
    const mounts = [
      '--mount',
      'source=db_data,target=/data',
      '--mount',
      'source=db_log,target=/log',
    ]
    mkdirSync(file('uploads'))
    const bound = `volume-opt=type=none,volume-opt=o=bind,volume-opt=device=${file('uploads')}`
    await create(
      'web',
      '--constraint',
      'node.hostname==n1',
      '--mount',
      `source=uploads,target=/data,${bound}`,
    )
    await shell('web', 'echo picture > /data/value')
    await create('db', '--constraint', 'node.labels.data==yes', ...mounts, ...extras)
    await shell('db', 'echo first > /data/value; echo log > /log/value; chown 70:70 /data')
    // A schedule that is far away leaves every backup to the test.
    const target = ['offsite', s3.address, '--secret', 's3_keys', '--schedule', '0 0 29 2 *']
    const added = await ok(n1, 'backup', 'target', 'add', ...target)
    file('password.txt', /Password: (\S+)/.exec(added)?.[1] ?? '')
    await ok(n1, 'backup', 'run', 'db')
  })
  after(() => scope.disposeAsync())

  test('a restore asks first, fills a new volume or replaces the data, and keeps what it replaces', async () => {
    await shell('db', 'echo second > /data/value')
    const unconfirmed = await n1.daemon.meshctl('volume', 'restore', 'db_data')
    assert.equal(unconfirmed.code, 1)
    assert.match(unconfirmed.stdout, /The backup of db_data is .* old/)

    await ok(n1, 'volume', 'restore', 'db_data', '--as', 'copy', '--yes')
    assert.equal(readFileSync(join(folderOf(n2, 'copy'), '_data/value'), 'utf8'), 'first\n')
    assert.equal(await shell('db', 'cat /data/value'), 'second')
    await ok(n1, 'volume', 'rm', 'copy')

    await ok(n1, 'volume', 'restore', 'db_data', '--yes')
    assert.equal(await shell('db', 'cat /data/value; stat -c %u /data'), 'first\n70')
    const folder = folderOf(n2, 'db_data')
    const old = readdirSync(folder).find((name) => name.startsWith('old-')) ?? ''
    assert.equal(readFileSync(join(folder, old, 'value'), 'utf8'), 'second\n')
  })

  test('a volume and a dump come back from the target on another node', async () => {
    await ok(n1, 'backup', 'target', 'add', 'spare', 'node:n3', '--schedule', '0 0 29 2 *')
    await ok(n1, 'service', 'update', '--label-add', 'mesh.backup.dump=seq 200000', 'web')
    await ok(n1, 'backup', 'run', '--target', 'spare')
    const flags = ['--target', 'spare', '--as', 'copy', '--node', 'n1', '--yes']
    await ok(n1, 'volume', 'restore', 'db_log', ...flags)
    assert.equal(readFileSync(join(folderOf(n1, 'copy'), '_data/value'), 'utf8'), 'log\n')
    const dump = await ok(n1, 'backup', 'dump', 'uploads', '--target', 'spare')
    assert.equal(dump.split('\n').length, 200_000)
    await ok(n1, 'volume', 'rm', 'copy')
    await ok(n1, 'backup', 'target', 'rm', '--yes', 'spare')
    await ok(n1, 'service', 'update', '--label-rm', 'mesh.backup.dump', 'web')
  })

  test('a failover brings the last backup to another node, and the old home keeps its copy', async () => {
    await ok(n1, 'node', 'update', '--label-add', 'data=yes', 'n3')
    await shell('db', 'echo third > /data/value')
    await ok(n1, 'backup', 'run', 'db')
    await shell('db', 'echo unsaved > /data/value')

    await fixture.cutPower(n2)
    await waitFor(
      'n2 is down',
      async () => (await ok(n1, 'node', 'inspect', '-f', '{{.Status.State}}', 'n2')) === 'down',
    )
    const { code, stderr } = await n1.daemon.meshctl('volume', 'restore', 'db_data', '--yes')
    assert.equal(code, 0, stderr)
    assert.match(stderr, /may take writes/)
    assert.deepEqual(
      [(await inspect('db_data')).Home, (await inspect('db_log')).Home],
      ['n3', 'n3'],
    )
    assert.equal(await shell('db', 'cat /data/value /log/value'), 'third\nlog')

    await fixture.powerOn(n2)
    await waitFor('n2 reports its copy', async () =>
      (await inspect('db_data')).Copies.some(({ Node }) => Node === 'n2'),
    )
    assert.deepEqual(await fixture.containers(n2, 'db'), [])
    assert.equal(readFileSync(join(folderOf(n2, 'db_data'), '_data/value'), 'utf8'), 'unsaved\n')
  })

  test('restic alone restores a volume, with the password that the documentation derives', async () => {
    const docs = readFileSync(join(import.meta.dirname, '../../../docs/data/backup.md'), 'utf8')
    const folders = readdirSync(s3.dir).filter((it) => it.startsWith('volume-db_data-'))
    const name = folders.toSorted().at(-1) ?? ''
    const steps = (/^ {4}export RESTIC_REPOSITORY=.*?\n\n/ms.exec(docs)?.[0] ?? 'false').replace(
      's3:s3.example.com/backups',
      s3.address,
    )
    const setup = `set -ae; cd ${fixture.dir}; . ./s3.env; name=${name}; RESTIC_CACHE_DIR=cache`
    const [program, ...args] = [
      ...fixture.outside.prefix,
      'sh',
      '-c',
      `${setup}\n${steps}echo $RESTIC_PASSWORD`,
    ]
    const { code, stdout, stderr } = await runProgram(program, args)
    assert.equal(code, 0, stderr)
    assert.equal(readFileSync(file('restored/_data/value'), 'utf8'), 'third\n')
    assert.equal(statSync(file('restored/_data')).uid, 70)
    assert.equal(
      stdout.trim().split('\n').at(-1),
      await ok(n1, 'backup', 'password', '-q', 'db_data'),
    )
  })

  test('a new cluster gets the state and every volume from the address, credentials and password', async () => {
    mkdirSync(file('files'))
    const bind = ['--mount', `type=bind,source=${file('files')},target=/data`]
    await create(
      'share',
      '--constraint=node.hostname==n1',
      '--label=mesh.backup.include=/data',
      ...bind,
    )
    await shell('share', 'echo letter > /data/value')
    await ok(n1, 'backup', 'run')
    // Later backups of the state are lost, as if they had failed. The volumes then get a new folder.
    await eventually(() => copyUnchanged(join(s3.dir, 'cluster'), file('state')))
    await ok(n1, 'volume', 'restore', 'db_data', '--from', 'n3', '--yes')
    await shell('db', 'echo last > /data/value')
    await eventually(() => ok(n1, 'backup', 'run', 'db'))
    const folders = readdirSync(s3.dir).filter((it) => it.startsWith('volume-db_data-'))
    assert.deepEqual(folders.map((it) => it.split('.')[1] ?? '1').toSorted(), ['1', '2', '3', '4'])
    await Promise.all(fixture.machines.map((machine) => fixture.erase(machine)))
    for (const name of ['uploads', 'files/value']) rmSync(file(name), { recursive: true })
    rmSync(join(s3.dir, 'cluster'), { recursive: true })
    rmSync(file('state/locks'), { recursive: true, force: true })
    cpSync(file('state'), join(s3.dir, 'cluster'), { recursive: true })
    const snapshots = (): string[] =>
      readdirSync(s3.dir, { recursive: true, encoding: 'utf8' }).filter((it) =>
        it.includes('/snapshots/'),
      )
    const earlier = snapshots()
    n1.daemon.start()
    await waitUntilUp(n1.daemon)
    for (const { daemon } of [n2, n3]) daemon.start(await joinLine(n1.daemon, 'worker'))
    for (const { daemon } of [n2, n3]) await waitUntilUp(daemon)

    const recover = ['cluster', 'recover', s3.address, '--credentials', file('s3.env'), '--yes']
    const refused = await n1.daemon.meshctl(...recover, '--password-file', file('token'))
    assert.match(refused.stderr, /the password does not open the backups/)
    recover.push('--password-file', file('password.txt'))
    const partial = await n1.daemon.meshctl(...recover)
    assert.equal(partial.code, 1)
    assert.match(partial.stderr, /the state is restored, but not volume uploads\n/)
    assert.deepEqual(await fixture.containers(n1, 'web', 'all'), [])
    mkdirSync(file('uploads'))
    await ok(n1, ...recover)
    assert.equal(await shell('web', 'cat /data/value'), 'picture')
    assert.equal(await shell('share', 'cat /data/value'), 'letter')
    assert.equal(await ok(n1, 'service', 'logs', '--raw', 'share'), 'started-with-data')
    assert.partialDeepStrictEqual(await inspect('db_data'), { Home: 'n3', Epoch: 5 })
    const content = await shell('db', 'cat /data/value /log/value /run/secrets/token /settings')
    assert.equal(content, 'last\nlog\na secreta config')
    assert.match(await shell('db', 'nslookup -type=a tasks.db'), /Name:\s+tasks\.db/)
    assert.equal(await ok(n1, 'service', 'logs', '--raw', 'db'), 'started-with-data')

    await ok(n1, 'service', 'update', '--label-add', 'mesh.backup.keep=last=1', 'db')
    await ok(n1, 'backup', 'run')
    assert.deepEqual(
      earlier.filter((it) => !snapshots().includes(it)),
      [],
    )
    assert.ok(snapshots().length > earlier.length)
  })
})
