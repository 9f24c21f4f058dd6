// The restic driver against real servers.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { chown, mkdir, mkdtempDisposable, readFile, stat, writeFile } from 'node:fs/promises'
import { connect } from 'node:http2'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { parseTargetAddress } from '#model/backup/address.ts'
import { scanHostKeys, toRepository, type Repository } from '#node/backup/repository.ts'
import { Restic } from '#node/backup/restic.ts'
import { serveBackupStore, storeService } from '#node/backup/store.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'
import { StreamNetwork } from '#test/support/fakes/node-streams.ts'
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

test('a node: a backup restores, and a worker reaches only the repository that it is granted', async () => {
  await using temp = await mkdtempDisposable(join(tmpdir(), 'meshd-store-'))
  using network = new StreamNetwork()
  const worker = nodeId('worker')
  const StoreNode = nodeId('store')
  const streams = await network.add(worker)
  const mesh = new FakeMesh(systemClock)
  const grant = { kind: 'backup-access', id: 'spare/own', claims: [], body: { Nodes: [worker] } }
  await mesh.propose([{ kind: 'create', object: grant }], { request: 'grant' })
  using scope = new DisposableStack()
  scope.use(
    serveBackupStore({
      streams: await network.add(StoreNode),
      view: () => mesh.view(),
      watchView: (listener) => mesh.watchCatalog(listener),
      clock: systemClock,
      dataDir: join(temp.path, 'data'),
      log: silentLog,
    }),
  )
  const access = { Address: 'node:store', StoreNode, Password: 'one' }
  await assertRoundTrip(toRepository({ ...access, Repository: 'own' }, streams))
  for (const Repository of ['cluster', 'other/../own']) {
    const refused = new Restic(toRepository({ ...access, Repository }, streams))
    await assert.rejects(refused.exists(), /may not use this repository/)
  }

  await mkdir(join(temp.path, 'data-backups/cluster'))
  await writeFile(join(temp.path, 'data-backups/cluster/config'), 'private')
  const { signal } = new AbortController()
  const stream = await streams.open(StoreNode, storeService, { repository: 'own' }, signal)
  const session = connect('http://store', { createConnection: () => stream })
  const statuses: unknown[] = []
  for (const path of ['/config', '/../cluster/config', '/%2e%2e/cluster/config']) {
    const [headers] = (await once(session.request({ ':path': path }).resume(), 'response')) as [
      Record<string, unknown>,
    ]
    statuses.push(headers[':status'] === 200)
  }
  session.destroy()
  assert.deepEqual(statuses, [true, false, false])
})
