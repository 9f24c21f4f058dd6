// The restic driver against real servers.

import assert from 'node:assert/strict'
import { chown, mkdir, mkdtempDisposable, readFile, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { parseTargetAddress } from '#model/backup/address.ts'
import { scanHostKeys, type Repository } from '#node/backup/repository.ts'
import { Restic } from '#node/backup/restic.ts'
import { startS3Server, startSftpServer } from '#test/support/backup/target-servers.ts'

const names = { name: 'volumes/data', password: 'one' }

async function assertRoundTrip(repository: Repository): Promise<void> {
  await using temp = await mkdtempDisposable(join(tmpdir(), 'meshd-restic-'))
  const restic = new Restic(repository)
  assert.equal(await restic.exists(), false)
  await restic.ensure()
  await mkdir(join(temp.path, '_data'))
  await chown(join(temp.path, '_data'), 70, 70)
  await writeFile(join(temp.path, '_data/file'), 'content')
  const first = await restic.backup({ cwd: temp.path, paths: ['_data'], tags: ['a=b'] })
  assert.deepEqual([first.files, first.bytes], [1, 7])
  assert.equal(await restic.sizeOf(first.id), 7)
  await restic.restore(first.id, join(temp.path, 'out'))
  assert.equal(await readFile(join(temp.path, 'out/_data/file'), 'utf8'), 'content')
  assert.equal((await stat(join(temp.path, 'out/_data'))).uid, 70)

  const second = await restic.backupBytes('state', [Buffer.from('a'), Buffer.from('b')], ['c'])
  assert.equal(String(await restic.readFile(second.id, 'state', 2)), 'ab')
  await assert.rejects(restic.readFile(second.id, 'state', 1), /too large/)
  await restic.unlock()
  await restic.forget([first.id])
  assert.deepEqual(
    (await restic.snapshots()).map(({ tags }) => tags),
    [['c']],
  )
  await assert.rejects(new Restic({ ...repository, password: 'two' }).ensure(), /wrong-password/)
}

test('S3: a backup restores, and refused credentials are not a missing repository', async () => {
  await using server = await startS3Server()
  const repository = { ...names, address: server.address, secret: server.secret }
  await assertRoundTrip(repository)
  const refused = new Restic({ ...repository, secret: 'test-id:wrong' }, { queryTimeoutMs: 20_000 })
  await assert.rejects(refused.exists(), /backup\/failed/)
})

test('SFTP: a backup restores, and a server with another host key is refused', async () => {
  await using server = await startSftpServer()
  await using other = await startSftpServer()
  const [hostKeys, otherKeys] = await Promise.all(
    [server, other].map(({ address }) => {
      const parsed = parseTargetAddress(address)
      assert.ok('kind' in parsed && parsed.kind === 'sftp')
      return scanHostKeys(parsed)
    }),
  )
  const repository = { ...names, address: server.address, secret: server.secret.trim(), hostKeys }
  await assertRoundTrip(repository)
  const refused = new Restic({ ...repository, hostKeys: otherKeys })
  await assert.rejects(refused.exists(), /Host key verification failed/)
})
