// What meshd expects of restic and rclone, against real servers: directly as a manager, and through the
// proxy as a worker. `versions.test.ts` repeats these tests with other versions.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { createHash, randomBytes, randomFillSync } from 'node:crypto'
import { once } from 'node:events'
import { chown, cp, mkdir, mkdtempDisposable, open, readdir, readFile } from 'node:fs/promises'
import { stat, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { PassThrough } from 'node:stream'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { describeFault, isFault } from '#mesh/base/mesh-error.ts'
import { parseTargetAddress } from '#model/backup/address.ts'
import { accessTo } from '#model/backup/planning/grants.ts'
import { backupTargetsOf, type BackupTarget } from '#model/backup/target.ts'
import { nameClaim } from '#model/catalog-object.ts'
import { probeRepository, probeTargets } from '#node/backup/probe-targets.ts'
import { addFastKey, createRepository } from '#node/backup/fast-key.ts'
import { serveBackupProxy } from '#node/backup/proxy.ts'
import { repositoryPassword, scanHostKeys, throughManagers } from '#node/backup/repository.ts'
import { newTargetPassword, toRepository, type Repository } from '#node/backup/repository.ts'
import { Restic } from '#node/backup/restic.ts'
import { restoreInto } from '#node/backup/restore.ts'
import { BackupStore } from '#node/backup/store.ts'
import { listFolders, openTargetSession, responseOf } from '#node/backup/target-session.ts'
import { runProgram } from '#platform/runtime/run-program.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'
import { locksOf } from '#test/support/backup/locks.ts'
import {
  startR2Server,
  startS3Server,
  startSftpServer,
} from '#test/support/backup/target-servers.ts'
import type { TargetServer } from '#test/support/backup/target-servers.ts'
import { waitFor } from '#test/support/eventually.ts'
import { StreamNetwork } from '#test/support/fakes/node-streams.ts'
import { shellIn } from '#test/support/volumes/file-tree.ts'
import { LoopDisk } from '#test/support/volumes/loop-disk.ts'

const names = { name: 'volumes/data', password: 'one' }
/** The fields of a repository that meshd creates without restic. */
const generated = { name: 'volumes/generated', isPasswordRandom: true }

async function assertRoundTrip(repository: Repository): Promise<void> {
  await using temp = await mkdtempDisposable(join(tmpdir(), 'meshd-restic-'))
  const restic = new Restic(repository, { createRepository })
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

  // What an interrupted restore and a power cut have left.
  const out = join(temp.path, 'out')
  shellIn(
    out,
    'cd _data; head -c 7 /dev/zero >zeros; touch -r file zeros; mv zeros file; touch more ../more',
  )
  const { ino } = await stat(join(out, '_data/file'))
  // While the file is open, no new one gets its inode number.
  await using _ = await open(join(out, '_data/file'))
  const { signal } = new AbortController()
  const request = { snapshot: first.id, folder: out, idRange: '', signal, onProgress: () => {} }
  await restoreInto(restic, request)
  assert.deepEqual(await readdir(out), ['file'])
  assert.equal(await readFile(join(out, 'file'), 'utf8'), 'content')
  assert.equal((await stat(join(out, 'file'))).ino === ino, await restic.canResumeRestore())

  const second = await restic.backupBytes('state', [Buffer.from('a'), Buffer.from('b')], ['c'])
  assert.equal(String(await restic.readFile(second.id, 'state', 2)), 'ab')
  await assert.rejects(restic.readFile(second.id, 'state', 1), /too large/)
  await restic.prepare()
  await restic.forget([first.id])
  assert.deepEqual(
    (await restic.snapshots()).map(({ tags }) => tags),
    [['c']],
  )
  await assert.rejects(new Restic({ ...repository, password: 'two' }).ensure(), /wrong-password/)
  await assertFastKey(repository)
}

/** Checks that only a random password gets a fast key, once, and that restic opens the repository with it. */
async function assertFastKey(repository: Repository): Promise<void> {
  let listed = ''
  const listingKeys: typeof runProgram = async (program, args, options) => {
    const listing = args.includes('config')
      ? [...args.slice(0, args.indexOf('cat')), 'key', 'list', '--json', '--no-lock']
      : args
    const exit = await runProgram(program, listing, options)
    listed = String(exit.output)
    return exit
  }
  const keysAfter = async (isPasswordRandom: boolean): Promise<string[]> => {
    const restic = new Restic({ ...repository, isPasswordRandom }, { addFastKey, run: listingKeys })
    await restic.ensureFastKey()
    await restic.exists()
    const keys = JSON.parse(listed.slice(listed.indexOf('[{'))) as {
      current: boolean
      userName: string
    }[]
    return keys
      .map(
        ({ current, userName }) => `${userName.startsWith('fast-') ? 'fast' : 'slow'} ${current}`,
      )
      .sort()
  }

  if (repository.isPasswordRandom) return assert.deepEqual(await keysAfter(true), ['fast true'])
  assert.deepEqual(await keysAfter(false), ['slow true'])
  for (const _ of [1, 2]) assert.deepEqual(await keysAfter(true), ['fast true', 'slow false'])
}

function hostKeysOf({ address }: TargetServer): Promise<string[]> {
  const parsed = parseTargetAddress(address)
  assert.ok('kind' in parsed && parsed.kind === 'sftp')
  return scanHostKeys(parsed)
}

const folder = 'volume-data-data'

/** The second node is taking a backup through the first. The third has no proxy, and is the store by default. */
async function startProxy(server: TargetServer | null, storeDir?: string, storeAt = 2) {
  await using scope = new AsyncDisposableStack()
  const { path: temp } = scope.use(await mkdtempDisposable(join(tmpdir(), 'meshd-store-')))
  const network = scope.use(new StreamNetwork())
  const cluster = new BackupCluster()
  const Password = newTargetPassword()
  const setTarget = (fields: Partial<BackupTarget> = {}, secret = server?.secret ?? ''): void => {
    const Spec = { Name: 'keys', Data: Buffer.from(secret).toString('base64') }
    cluster.put('data-name', 'keys', {}, [nameClaim('secret', 'keys')])
    cluster.put('secret', 'keys', { Spec, NameID: 'keys', Revision: 1 })
    const store = { Address: `node:n${storeAt + 1}`, StoreNode: cluster.node(storeAt) }
    const place = server ? { Address: server.address, Secret: 'keys', ...fields } : store
    cluster.addTarget('offsite', { ...place, Password })
  }
  setTarget(
    server?.address.startsWith('sftp') ? { HostKeys: (await hostKeysOf(server)).join('\n') } : {},
  )
  cluster.addVolume('data', 1)
  cluster.settle()
  cluster.request('backup', 'data')
  const streams = await network.add(cluster.node(0))
  const node = {
    self: cluster.node(0),
    barrier: async () => {},
    leader: () => ({ leader: cluster.node(0), isSelf: true, term: 1 }),
  }
  const locks = locksOf(cluster, 0, streams)
  const home = await network.add(cluster.node(1))
  const store = await network.add(cluster.node(2))
  for (const [at, it] of [home, store].entries()) locksOf(cluster, at + 1, it)
  const backupStore = new BackupStore({
    node: { self: cluster.node(storeAt === 0 ? 0 : 2) },
    streams: storeAt === 0 ? streams : store,
    view: () => cluster.mesh.view(),
    watchView: (listener) => cluster.mesh.watchCatalog(listener),
    clock,
    dataDir: join(storeDir ?? temp, 'data'),
    log: silentLog,
  })
  const catalog = () => cluster.catalog
  serveBackupProxy({ node, streams, store: backupStore, catalog, locks, clock, log: silentLog })
  const direct = (name: string): Repository => {
    const target = backupTargetsOf(cluster.catalog)[0] ?? assert.fail()
    const access = accessTo(cluster.catalog, target, name, repositoryPassword)
    return toRepository(access, storeAt === 0 ? backupStore.shortcut(streams) : streams)
  }
  const granted = { target: 'offsite', folder, password: direct(folder).password }
  const managers = [2, 0].map((at) => ({ id: cluster.node(at), name: `n${at + 1}` }))
  await mkdir(join(temp, '_data'))
  return Object.assign(scope.move(), {
    temp,
    network,
    setTarget,
    locks,
    direct,
    dir: server?.dir ?? join(storeDir ?? temp, 'data-backups'),
    worker: new Restic(throughManagers(granted, managers, home)),
    probe: async () =>
      (await probeTargets(cluster.catalog, streams, clock)).map(({ text }) => text).join(),
  })
}

type ProxySetup = Awaited<ReturnType<typeof startProxy>>

async function assertWorkerOnlyAdds({ temp, dir, worker, direct }: ProxySetup): Promise<void> {
  const content = randomBytes(20 << 20)
  await writeFile(join(temp, '_data/file'), content)
  await worker.prepare()
  const { id } = await worker.backup({ cwd: temp, paths: ['_data'] })
  await worker.restore(id, join(temp, 'out'))
  assert.ok(content.equals(await readFile(join(temp, 'out/_data/file'))))
  // test/src/node/backup has the proxy's own refusals. This is the second check, by rclone.
  const { signal } = new AbortController()
  await using session = await openTargetSession(direct(folder), 'add', signal)
  const [snapshot] = await readdir(join(dir, folder, 'snapshots'))
  assert.equal(await session.statusOf('DELETE', `/snapshots/${snapshot}`), 403)
  assert.equal((await session.list('locks', signal)).size, 0)
  assert.ok((await session.list('snapshots', signal)).has(snapshot ?? ''))
  assert.deepEqual(await listFolders(direct(''), signal), [folder])
}

/** Starts a target on a disk that can lose power. */
async function startOnDisk(kind: 'SFTP' | 'a node' | 'the proxy') {
  await using scope = new AsyncDisposableStack()
  const { path } = scope.use(await mkdtempDisposable(join(tmpdir(), 'meshd-disk-')))
  const disk = scope.use(new LoopDisk(join(path, 'disk'), 128))
  const sftp = kind === 'SFTP' ? scope.use(await startSftpServer()) : null
  const server = sftp && {
    ...sftp,
    address: sftp.address.replace(sftp.dir, disk.path),
    dir: disk.path,
  }
  const setup = scope.use(await startProxy(server, disk.path, kind === 'the proxy' ? 0 : 2))
  const write = (name: string) => writeFile(join(setup.temp, '_data', name), randomBytes(400_000))
  const source = { cwd: setup.temp, paths: ['_data'] }
  return Object.assign(scope.move(), { setup, disk, write, source })
}

/** Declares the tests of a target's disk. */
export function testTargetDisk(): void {
  for (const kind of ['a node', 'the proxy', 'SFTP'] as const) {
    test(`${kind}: a power cut after a backup or a prune loses nothing`, async () => {
      await using target = await startOnDisk(kind)
      const { setup, disk, write, source } = target
      const manager = new Restic(setup.direct(folder))
      const cutPower = (): void => {
        // The journal then has each name and each deletion, but no content that was not flushed.
        shellIn(disk.path, 'echo >>commit; sync commit')
        disk.cutPower()
        disk.remount(['true'])
      }
      const assertSurvives = async (id: string, count: number): Promise<void> => {
        cutPower()
        assert.equal((await manager.snapshots()).length, count)
        await manager.restore(id, join(setup.temp, 'out'))
        shellIn(setup.temp, 'diff -r _data out/_data && rm -r out')
      }
      await Promise.all(['a', 'b', 'c'].map(write))
      await setup.worker.prepare()
      cutPower()
      assert.equal(await manager.exists(), true)
      const first = await setup.worker.backup(source)
      await assertSurvives(first.id, 1)
      await Promise.all(['a', 'b'].map(write))
      const second = await manager.backup(source)
      await assertSurvives(second.id, 2)
      // The prune moves the data of the third file into a new pack.
      await manager.forget([first.id])
      await assertSurvives(second.id, 1)
    })
  }

  test('a node: what a power cut has left stops neither a backup nor a prune', async () => {
    await using setup = await startProxy(null)
    const { dir, temp, direct } = setup
    await writeFile(join(temp, '_data/file'), 'content')
    const source = { cwd: temp, paths: ['_data'] }
    const restic = new Restic(direct(folder))
    await restic.prepare()
    const first = await restic.backup(source)
    // The store has not served these two folders since its start.
    const name = 'a'.repeat(64)
    shellIn(dir, `cp -a ${folder} torn; mkdir half; cp -a torn/keys half; touch half/config`)
    shellIn(
      dir,
      `cd torn; touch snapshots/${name} index/${name} locks/${name}; echo >index/${name}-1.upload`,
    )
    const torn = new Restic({ ...direct('torn'), password: direct(folder).password })
    await torn.backup(source)
    await torn.forget([first.id])
    assert.equal(shellIn(dir, `find torn -name '${name}*'`), '')
    await new Restic(direct('half')).prepare()
    assert.equal((await readdir(join(dir, 'half/keys'))).length, 1)
  })

  test('SFTP: a full disk is reported in plain words', async () => {
    await using target = await startOnDisk('SFTP')
    const { setup, disk, source } = target
    await setup.worker.prepare()
    await writeFile(join(setup.temp, '_data/file'), randomBytes(20 << 20))
    using _ = disk.fillTo(0.95)
    await assert.rejects(setup.worker.backup(source))
    const refusal = await setup.worker.requireCapacity().catch((error: unknown) => error)
    const reason = describeFault(refusal)
    assert.ok(isFault(refusal, 'backup/full'), reason)
    assert.doesNotMatch(reason, /\d:\d\d:\d|ERROR|Failed to restic/)
  })
}

/** Puts programs first on the PATH for the tests of the current suite. */
export function usePrograms(find: () => Promise<readonly string[]>): void {
  const path = process.env['PATH']
  test.before(async () => {
    process.env['PATH'] = [...(await find()).map((it) => dirname(it)), path].join(':')
  })
  test.after(() => void (process.env['PATH'] = path))
}

/** Declares the tests of restic as a manager runs it. */
export function testManager(): void {
  test('S3: a backup restores, and refused credentials are not a missing repository', async () => {
    await using server = await startS3Server()
    const repository = { ...names, address: server.address, secret: server.secret }
    await assertRoundTrip(repository)
    await assertRoundTrip({ ...repository, ...generated })
    const refused = new Restic(
      { ...repository, secret: 'test-id:wrong' },
      { queryTimeoutMs: 20_000 },
    )
    await assert.rejects(refused.exists(), /backup\/failed/)
  })

  test('SFTP: a backup restores, and a server with another host key is refused', async () => {
    await using server = await startSftpServer()
    await using other = await startSftpServer()
    const [hostKeys, otherKeys] = await Promise.all([server, other].map(hostKeysOf))
    const repository = { ...names, address: server.address, secret: server.secret.trim(), hostKeys }
    await assertRoundTrip(repository)
    await assertRoundTrip({ ...repository, ...generated })
    const refused = new Restic({ ...repository, hostKeys: otherKeys })
    await assert.rejects(refused.exists(), /Host key verification failed/)
  })

  test('a node: a backup restores', async () => {
    await using setup = await startProxy(null)
    await assertRoundTrip({ ...setup.direct('own'), isPasswordRandom: false })
    await assertRoundTrip(setup.direct('generated'))
    await assert.rejects(new Restic(setup.direct('other/own')).exists(), /name .* is invalid/)
  })

  test('a creation that was cut before the config is absent, and its key opens the next one', async () => {
    await using setup = await startProxy(null)
    const dir = join(setup.dir, folder)
    const repository = setup.direct(folder)
    const restic = new Restic(repository, { createRepository })
    await restic.prepare()
    await restic.prepare({ isNew: true })
    const [left = ''] = await readdir(join(dir, 'keys'))
    shellIn(dir, 'rm config')
    assert.equal(await restic.exists(), false)

    await restic.prepare()
    await restic.backupBytes('state', [Buffer.from('content')])
    // restic alone reads the folder, with either key.
    const keys = await readdir(join(dir, 'keys'))
    assert.deepEqual([keys.length, keys.includes(left)], [2, true])
    for (const key of keys) {
      const alone = `RESTIC_PASSWORD=${repository.password} restic --no-cache --key-hint ${key} -r .`
      shellIn(dir, `${alone} check --read-data`)
      assert.equal(shellIn(dir, `${alone} dump latest state`), 'content')
    }
  })

  test('a repository counts only if restic opens it, and a key of restic is left to restic', async () => {
    await using setup = await startProxy(null)
    const damaging: typeof createRepository = async (repository, signal) => {
      const isCreated = await createRepository(repository, signal)
      await writeFile(join(setup.dir, repository.name, 'config'), randomBytes(150))
      return isCreated
    }
    const damaged = new Restic(setup.direct('damaged'), { createRepository: damaging })
    await assert.rejects(damaged.prepare({ isNew: true }), /ciphertext verification failed/)

    await new Restic(setup.direct(folder)).prepare()
    shellIn(join(setup.dir, folder), 'rm config')
    assert.equal(await createRepository(setup.direct(folder), new AbortController().signal), false)
    assert.equal((await readdir(join(setup.dir, folder, 'keys'))).length, 1)
  })

  test('S3: no repository is created beside snapshots that have lost their keys', async () => {
    await using server = await startS3Server()
    const repository = { ...names, ...generated, address: server.address, secret: server.secret }
    const { signal } = new AbortController()
    await using session = await openTargetSession(repository, 'add', signal)
    await session.addFile(`snapshots/${'b'.repeat(64)}`, 'of another key', signal)

    assert.equal(await createRepository(repository, signal), false)
    assert.equal((await session.list('keys', signal)).size, 0)
  })

  test('an unknown access key is not read as a missing repository', async () => {
    const message = 'The Access Key Id you provided does not exist in our records.'
    await using server = createServer((_, response) => {
      response.writeHead(403, { 'content-type': 'application/xml' })
      response.end(`<Error><Code>InvalidAccessKeyId</Code><Message>${message}</Message></Error>`)
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const address = `s3:http://127.0.0.1:${(server.address() as AddressInfo).port}/backups`
    const restic = new Restic({ ...names, address, secret: 'old:key' })
    await assert.rejects(restic.snapshots(), /refuses the credentials; .*Access Key Id/)
  })

  test('damage fails a restore, and is not read as a missing backup', async () => {
    await using setup = await startProxy(null)
    const { temp, direct } = setup
    const dir = join(setup.dir, folder)
    const restic = new Restic(direct(folder))
    await restic.prepare()
    await writeFile(join(temp, '_data/file'), randomBytes(400_000))
    const { id } = await restic.backup({ cwd: temp, paths: ['_data'] })
    const damage = (files: string): string =>
      shellIn(
        dir,
        `printf damaged | dd of=$(ls -S ${files} | head -1) bs=1 seek=100 conv=notrunc status=none`,
      )
    damage('data/*/*')
    await assert.rejects(restic.restore(id, join(temp, 'out')), /backup\/failed/)
    damage('snapshots/*')
    await assert.rejects(restic.snapshots(), /backup\/failed/)
    shellIn(dir, 'rm config')
    await assert.rejects(restic.exists(), /backup\/failed.*lacks the file config/)
  })

  test('a restore leaves the lock of a backup that still runs', async () => {
    await using setup = await startProxy(null)
    const restic = new Restic(setup.direct(folder), { locks: setup.locks })
    await restic.prepare()
    const locks = () => readdir(join(setup.dir, folder, 'locks'))
    const input = new PassThrough()
    const backup = restic.backupBytes('file', input as never)
    await waitFor('the run has its lock', async () =>
      (await locks()).some((it) => it.length === 64),
    )
    await new Restic(setup.direct(folder), { locks: setup.locks }).prepareRestore()
    const left = await locks()
    const env = { PATH: process.env['PATH'], RESTIC_PASSWORD: setup.direct(folder).password }
    const args = ['--no-cache', '--no-lock', '-r', join(setup.dir, folder), 'cat', 'lock', ...left]
    const lock = await text(spawn('restic', args, { env }).stdout)
    input.end('content')
    await backup
    assert.equal(left.length, 1)
    assert.partialDeepStrictEqual(JSON.parse(lock), { hostname: setup.locks.hostname })
  })

  test('the lock of a killed run stops neither the next backup nor its pruning', async () => {
    await using setup = await startProxy(null)
    const { temp, dir, direct } = setup
    const restic = new Restic(direct(folder), { locks: setup.locks })
    await restic.prepare()
    const source = { cwd: temp, paths: ['_data'] }
    await writeFile(join(temp, '_data/file'), 'content')
    const first = await restic.backup(source)
    const locks = async () =>
      (await readdir(join(dir, folder, 'locks'))).filter((it) => it.length === 64)
    const env = { PATH: process.env['PATH'], RESTIC_PASSWORD: direct(folder).password }
    const run = spawn('restic', ['--no-cache', '-r', join(dir, folder), 'backup', '--stdin'], {
      env,
    })
    using _ = { [Symbol.dispose]: () => void run.kill('SIGKILL') }
    await waitFor('the run has its lock', async () => (await locks()).length > 0)
    shellIn(dir, `chown -R --reference=${folder} ${folder}`)
    run.kill('SIGKILL')
    await once(run, 'exit')
    await assert.rejects(restic.forget([first.id]), /^(?!.*`unlock`).*backup\/locked/)
    await restic.prepare()
    const second = await restic.backup(source)
    await restic.forget([first.id])
    await restic.restore(second.id, join(temp, 'out'))
    assert.equal(await readFile(join(temp, 'out/_data/file'), 'utf8'), 'content')
    assert.deepEqual([(await restic.snapshots()).length, await locks()], [1, []])
  })
}

/** Declares the tests of a worker's restic, and of the rclone between it and the target. */
export function testWorker({ servesSftp = true } = {}): void {
  test('S3: it adds and reads, and learns why the target refuses the manager', async () => {
    await using server = await startR2Server()
    await using setup = await startProxy(server)
    await assertWorkerOnlyAdds(setup)
    assert.match(await setup.probe(), /does not have its repository cluster/)
    await new Restic(setup.direct('cluster')).prepare()
    assert.equal(await setup.probe(), '')
    setup.setTarget({}, 'test-id:wrong')
    assert.match(await setup.probe(), /cannot be reached: .*(signature|denied|forbidden)/i)
    await assert.rejects(setup.worker.prepare(), /n1: .*(signature|denied|forbidden)/i)
  })

  test('S3: the check of a new target leaves no file, and refuses a key that cannot lock', async () => {
    await using server = await startR2Server()
    const repository = { ...names, address: server.address, secret: server.secret }
    const { signal } = new AbortController()
    await probeRepository(repository, signal)
    const entries = await readdir(server.dir, { recursive: true, withFileTypes: true })
    assert.equal(entries.filter((entry) => entry.isFile()).length, 0)

    for (const method of ['DELETE', 'PUT']) {
      server.denied.add(method)
      await assert.rejects(probeRepository(repository, signal), /AccessDenied/)
    }
    await probeRepository({ ...repository, isReadOnly: true }, signal)

    // The file that could not be deleted is no lock for restic.
    server.denied.clear()
    await assertRoundTrip(repository)
  })

  test('S3: a server that asks for Content-MD5 gets it in the next session', async () => {
    const digests: unknown[] = []
    await using server = createServer(({ method, headers }, response) => {
      if (method === 'PUT') digests.push(headers['content-md5'])
      const started =
        '<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>'
      const refused =
        '<Error><Code>InvalidRequest</Code><Message>Content-MD5 is required</Message></Error>'
      response.writeHead({ POST: 200, PUT: 400 }[method ?? ''] ?? 404, { connection: 'close' })
      response.end(method === 'POST' ? started : refused)
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const address = `s3:http://127.0.0.1:${(server.address() as AddressInfo).port}/backups`
    const { signal } = new AbortController()
    for (let attempt = 0; attempt < 2; attempt++) {
      await using session = await openTargetSession(
        { ...names, address, secret: 'id:key' },
        'add',
        signal,
      )
      await responseOf(
        session.request('POST', `/locks/${'a'.repeat(64)}`, { 'content-length': 4 }).end('lock'),
      )
    }
    assert.equal(digests.at(-1), createHash('md5').update('lock').digest('base64'))
  })

  test(`SFTP: ${servesSftp ? 'it adds and reads, and a server with another host key' : 'this rclone'} is refused`, async () => {
    await using server = await startSftpServer()
    await using other = await startSftpServer()
    await using setup = await startProxy(server)
    if (!servesSftp) {
      return await assert.rejects(setup.worker.prepare(), /too old.*install rclone 1\.60/)
    }
    await assertWorkerOnlyAdds(setup)
    await probeRepository(setup.direct('cluster'), new AbortController().signal)
    await new Restic(setup.direct('cluster')).ensure()
    setup.setTarget({ HostKeys: (await hostKeysOf(other)).join('\n') })
    await assert.rejects(setup.worker.prepare(), /key mismatch/)
  })

  test('a node: it adds and reads, and an unreadable index does not prevent a restore', async () => {
    await using setup = await startProxy(null)
    await assertWorkerOnlyAdds(setup)
    const { worker, dir } = setup
    await writeFile(join(dir, folder, 'index', 'a'.repeat(64)), randomBytes(100))
    assert.equal(await worker.sizeOf((await worker.snapshots())[0]?.id ?? ''), 20 << 20)
  })

  test('a manager that is the store opens no connection to itself', async (t) => {
    await using setup = await startProxy(null, undefined, 0)
    await assertWorkerOnlyAdds(setup)
    const accepted = t.mock.method(setup.network.sockets, 'add')
    await setup.worker.backup({ cwd: setup.temp, paths: ['_data'] })
    await assertRoundTrip(setup.direct('own'))
    await assert.rejects(new Restic(setup.direct('other/own')).exists(), /name .* is invalid/)
    assert.equal(accepted.mock.callCount(), 1)
  })

  test('a small backup is restored by one run, and an index that is lost or unreadable is repaired', async () => {
    await using setup = await startProxy(null)
    const { temp, dir, direct, worker } = setup
    const restic = new Restic(direct(folder))
    await restic.prepare()
    await writeFile(join(temp, '_data/file'), 'content')
    const { id: snapshot } = await restic.backup({ cwd: temp, paths: ['_data'] })
    const { signal } = new AbortController()
    const restore = async (name: string): Promise<string> => {
      const out = join(temp, name)
      await mkdir(out)
      const contents = { Bytes: 7, IdRange: '' }
      await restoreInto(worker, { snapshot, contents, folder: out, idRange: '', signal })
      return readFile(join(out, 'file'), 'utf8')
    }

    const index = join(dir, folder, 'index')
    const before = await readdir(index)
    assert.equal(await restore('sound'), 'content')
    assert.deepEqual(await readdir(index), before, 'the index is not rebuilt')
    shellIn(index, 'rm ./*')
    assert.equal(await restore('lost'), 'content')
    await writeFile(join(index, 'a'.repeat(64)), randomBytes(100))
    assert.equal(await restore('unreadable'), 'content')
  })

  test('a restore passes over damaged copies of its data, and fails without an intact copy', async () => {
    await using setup = await startProxy(null)
    const { temp, dir, direct, worker } = setup
    const restic = new Restic(direct(folder))
    await restic.prepare()
    const files = Array.from({ length: 20 }, () => randomBytes(10_000))
    for (const [at, bytes] of files.entries()) await writeFile(join(temp, `_data/${at}`), bytes)
    const { id: snapshot } = await restic.backup({ cwd: temp, paths: ['_data'] })
    const data = join(dir, folder, 'data')
    const pack = shellIn(data, 'ls -S $PWD/*/* | head -1').trim()
    const damage = async () => randomFillSync(await readFile(pack), 0, 200_000)
    for (let copy = 0; copy < 8; copy++) {
      const bytes = await damage()
      const name = createHash('sha256')
        .update(copy % 2 ? bytes : `${copy}`)
        .digest('hex')
      await mkdir(join(data, name.slice(0, 2)), { recursive: true })
      await writeFile(join(data, name.slice(0, 2), name), bytes)
    }
    const out = join(temp, 'out')
    await mkdir(out)
    const { signal } = new AbortController()
    const contents = { Bytes: 200_000, IdRange: '' }
    const request = { snapshot, contents, folder: out, idRange: '', signal, onProgress: () => {} }
    await restoreInto(worker, request)
    for (const [at, bytes] of files.entries()) {
      assert.deepEqual(await readFile(join(out, `${at}`)), bytes)
    }

    await writeFile(pack, await damage())
    await assert.rejects(restoreInto(restic, request), /cannot restore the backup/)
    assert.equal(shellIn(data, 'ls */* | wc -l').trim(), '10', 'no pack is removed')
  })

  test('a prune removes nothing while a second copy of its data is damaged', async () => {
    await using setup = await startProxy(null)
    const { temp, dir, direct } = setup
    const restic = new Restic(direct(folder))
    await restic.prepare()
    await cp(join(dir, folder), join(dir, 'copy'), { recursive: true })
    const source = { cwd: temp, paths: ['_data'] }
    await writeFile(join(temp, '_data/file'), randomBytes(10_000))
    const first = await restic.backup(source)
    const second = await restic.backup(source)
    await new Restic({ ...direct('copy'), password: direct(folder).password }).backup(source)
    for (const type of ['data', 'index']) {
      await cp(join(dir, 'copy', type), join(dir, folder, type), { recursive: true })
    }
    // The store then gives the copied files to its user.
    await chown(join(dir, folder), 0, 0)
    const packs = await readdir(join(dir, 'copy/data'), { recursive: true })
    const sizes = await Promise.all(packs.map((it) => stat(join(dir, 'copy/data', it))))
    const pack = join(dir, folder, 'data', packs[sizes.findIndex((it) => it.size > 10_000)] ?? '')
    const intact = await readFile(pack)
    await writeFile(pack, Buffer.from(intact).fill(0, 100, 200))
    await assert.rejects(restic.forget([first.id]), /cannot verify the repository's data/)
    await writeFile(pack, intact)
    await waitFor(
      'the lock is gone',
      async () => (await readdir(join(dir, folder, 'locks'))).length === 0,
    )
    await restic.forget([first.id])
    assert.deepEqual(
      (await restic.snapshots()).map(({ id }) => id.startsWith(second.id)),
      [true],
    )
  })
}
