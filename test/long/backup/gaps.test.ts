// Included mounts, a private CA, two targets, a full target and a removed one, on real engines. The steps
// are those of docs/data/backup.md.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdirSync, readdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { startS3Server, type TargetServer } from '#test/support/backup/target-servers.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'

describe('gaps in the backups', { concurrency: false }, () => {
  const scope = new AsyncDisposableStack()
  let [fixture, s3] = [] as unknown as [EngineFixture, TargetServer]
  let [n1, n2, n3] = [] as unknown as [Machine, Machine, Machine]
  let bound = ''

  const dataOf = (volume: string): string => join(fixture.dir, 'n3/data/volumes', volume, '_data')
  const label = (...labels: string[]): Promise<string> =>
    ok(n1, 'service', 'update', ...labels.map((it) => `--label-add=${it}`), 'wiki')
  const outputOf = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await n1.daemon.meshctl(...args)
    return `${stdout}${stderr}exit ${code}`
  }
  const createSecret = (name: string, content: string): Promise<string> => {
    writeFileSync(join(fixture.dir, name), content)
    return ok(n1, 'secret', 'create', name, join(fixture.dir, name))
  }
  const create = (name: string, ...flags: string[]): Promise<string> =>
    ok(
      n1,
      'service',
      'create',
      '--no-resolve-image',
      `--name=${name}`,
      '--constraint=node.hostname==n3',
      ...flags,
      'busybox',
      'sh',
      '-c',
      'trap exit TERM; sleep 1d & wait',
    )

  before(async () => {
    fixture = scope.use(await EngineFixture.ofEngines(['system', 'system', 'system']))
    ;[n1, n2, n3] = fixture.machines
    await ok(n1, 'node', 'demote', 'n2', 'n3')
    const { address: host, prefix } = fixture.outside
    s3 = scope.use(await startS3Server({ host, prefix, hasTls: true }))
    const store = `${n2.daemon.options.dir}/data-backups`
    mkdirSync(store)
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=32m', 'tmpfs', store])
    scope.defer(() => void execFileSync('umount', ['--lazy', store]))
    bound = join(fixture.dir, 'bound')
    mkdirSync(bound, { mode: 0o750 })
    await create(
      'wiki',
      '--mode=global',
      `--mount=type=bind,src=${bound},dst=/db`,
      '--mount=src=pages,dst=/pages',
    )
    writeFileSync(join(bound, 'rows'), 'first rows')
    writeFileSync(join(dataOf('pages'), 'page'), 'first page')
  })

  after(() => scope.disposeAsync())

  test('an S3 server with a private CA is refused until the secret has its certificate', async () => {
    await createSecret('plain', s3.secret.replace(/-----BEGIN[^]*/, ''))
    await createSecret('keys', s3.secret)
    const add = ['backup', 'target', 'add', 'offsite', s3.address]
    assert.match(
      await outputOf(...add, '--secret=plain'),
      /unknown authority[^]*append the certificate[^]*exit 1/,
    )
    await ok(n1, ...add, '--secret=keys')
    assert.match(
      await outputOf('backup', 'target', 'update', 'offsite', '--secret=plain'),
      /exit 1$/,
    )
    await ok(n1, 'backup', 'target', 'update', 'offsite', '--schedule=@yearly')
    assert.match(await ok(n1, 'backup', 'target', 'ls'), /@yearly \(UTC\) +keys/)
  })

  test('mounts are named until they are included, and then go to two targets with one pause', async () => {
    assert.match(
      await ok(n1, 'backup', 'ls'),
      /Not backed up:\n +wiki +\S+bound .*\n +wiki +pages /,
    )
    assert.match(await outputOf('doctor'), /no backup holds pages of service wiki/)
    await ok(n1, 'backup', 'target', 'add', 'spare', 'node:n2', '--schedule=@yearly')
    const since = String(Date.now() / 1000)
    await label(
      'mesh.backup.include=/db,/pages',
      'mesh.backup.verify=grep first /db/rows /pages/page',
    )
    assert.doesNotMatch(await ok(n1, 'backup', 'ls'), /Not backed up/)
    assert.equal((await ok(n1, 'backup', 'run', 'wiki')).match(/backed up \S+@n3/g)?.length, 4)
    const times = [`--since=${since}`, `--until=${Date.now() / 1000}`]
    const pauses = await n3.engine?.docker(
      'events',
      ...times,
      '--filter=event=pause',
      '--format={{.Action}}',
    )
    assert.equal(pauses?.trim(), 'pause')
    await ok(n1, 'backup', 'verify', '--target=offsite', 'wiki')
    assert.match(await ok(n1, 'backup', 'ls', '--target=offsite', bound), /files +verified/)
  })

  test('a bind mount and a per-node volume return while their service is stopped', async () => {
    await label('mesh.backup.method=live')
    writeFileSync(join(bound, 'rows'), 'first and live rows')
    await ok(n1, 'backup', 'run', '--target=offsite', 'wiki')
    writeFileSync(join(dataOf('pages'), 'page'), 'vandalized')
    assert.match(await outputOf('volume', 'restore', '-y', 'pages@n3'), /meshctl service stop wiki/)
    await ok(n1, 'service', 'stop', 'wiki')
    await ok(n1, 'volume', 'restore', '-y', 'pages@n3')
    assert.match(
      await outputOf('volume', 'restore', '-y', bound),
      /must be an empty folder[^]*exit 1/,
    )
    renameSync(bound, `${bound}.old`)
    mkdirSync(bound)
    await ok(n1, 'volume', 'restore', '-y', `${bound}@n3`)
    const directory = join(dataOf('pages'), '..')
    const kept = readdirSync(directory).find((it) => it.startsWith('kept-')) ?? assert.fail()
    const files = [
      join(bound, 'rows'),
      join(dataOf('pages'), 'page'),
      join(directory, kept, 'page'),
    ]
    assert.deepEqual(
      files.map((it) => readFileSync(it, 'utf8')),
      ['first and live rows', 'first page', 'vandalized'],
    )
    assert.equal(statSync(bound).mode & 0o777, 0o750)
    await ok(n1, 'service', 'rm', 'wiki')
  })

  test('a full target is pruned and takes the backup, or fails and keeps the newest one', async () => {
    const labels = ['--label=mesh.backup.target=spare', '--label=mesh.backup.keep=last=2']
    await create('db', '--mount=src=data,dst=/data', ...labels)
    const backUp = async (content: Buffer): Promise<string> => {
      writeFileSync(join(dataOf('data'), 'file'), content)
      return outputOf('backup', 'run', 'db')
    }
    // The disk has room for two of them.
    const contents = [1, 2, 3].map(() => randomBytes(12 << 20))
    for (const content of contents) assert.match(await backUp(content), /exit 0$/)
    assert.match(
      await backUp(randomBytes(40 << 20)),
      /target spare is full[^]*lower mesh.backup.keep[^]*exit 1/,
    )
    await ok(n1, 'volume', 'restore', '-y', '--as=copy', 'data')
    assert.ok(readFileSync(join(dataOf('copy'), 'file')).equals(contents[2] ?? assert.fail()))
    await ok(n1, 'service', 'rm', 'db')
    await ok(n1, 'volume', 'rm', 'data', 'copy')
  })

  test('the removal of a node with backups warns, and its target can be given another', async () => {
    assert.match(await outputOf('node', 'rm', '--force', 'n2'), /holds the backups of target spare/)
    const run = ['backup', 'run', '--target=spare', 'cluster']
    assert.match(await outputOf(...run), /was removed from the cluster[^]*target update spare/)
    assert.match(
      await outputOf('backup', 'target', 'update', 'spare', '--address=node:n1'),
      /none of the earlier backups[^]*exit 0/,
    )
    await ok(n1, ...run)
  })

  test('a volume that never had data is backed up and restored as empty', async () => {
    await create('blog', '--mount=src=plugins,dst=/plugins', '--label=mesh.backup.target=spare')
    await ok(n1, 'backup', 'run', 'blog')
    writeFileSync(join(dataOf('plugins'), 'later'), '')
    await ok(n1, 'volume', 'restore', '-y', 'plugins')
    await ok(n1, 'backup', 'run', 'blog')
    assert.deepEqual(readdirSync(dataOf('plugins')), [])
    await waitFor('the task runs', async () => (await fixture.containers(n3, 'blog')).length === 1)
  })
})
