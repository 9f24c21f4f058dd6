// The proxy of a manager, against a store that obeys every request. test/long/backup has rclone.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, performServerHandshake, type ClientHttp2Session } from 'node:http2'
import type { Duplex } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { addLimits } from '#model/backup/proxy-rules.ts'
import { maxSessions, serveBackupProxy } from '#node/backup/proxy.ts'
import { proxyService, storeService, throughManagers } from '#node/backup/repository.ts'
import { interruption } from '#node/backup/restic-errors.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'
import { locksOf } from '#test/support/backup/locks.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { StreamNetwork } from '#test/support/fakes/node-streams.ts'
import { noRoomFault } from '#node/backup/full-target.ts'
import { isFault, MeshError } from '#mesh/base/mesh-error.ts'

const folder = 'volume-data-data'
const content = 'x'.repeat(40)
const nameOf = (index: number): string => index.toString(16).padStart(2, '0').repeat(32)
const old = nameOf(0xaa)
const { signal } = new AbortController()

/** The second node is taking a backup to a store on the third, through the first. */
async function start() {
  const cluster = new BackupCluster()
  cluster.addVolume('data', 1)
  cluster.addTarget('offsite', { Address: 'node:n3', StoreNode: cluster.node(2) })
  cluster.settle()
  cluster.request('backup', 'data')
  const network = new StreamNetwork()
  const manager = await network.add(cluster.node(0))
  const worker = await network.add(cluster.node(1))
  const paths = ['data', 'index', 'snapshots', 'keys'].map((type) => `/${type}/${old}`)
  const files = new Map(['/config', ...paths].map((path) => [path, 'old']))
  const faults = {
    listing: null as 'refused' | 'cut' | null,
    refusal: null as Error | null,
    hasLeader: true,
    uploads: [] as string[],
  }
  const storeStreams: Duplex[] = []
  const receive = (stream: Duplex): void => {
    storeStreams.push(stream)
    stream.allowHalfOpen = false
    const session = performServerHandshake(stream).on('error', () => {})
    session.on('stream', (request, { ':method': method, ':path': path = '' }) => {
      const respond = (status: number, body?: string): void => {
        request.respond({ ':status': status })
        if (method !== 'HEAD') request.end(body)
      }
      request.on('error', () => {})
      if (path.endsWith('/')) {
        const names = [...files.keys()].filter((it) => it.startsWith(path))
        const listing = JSON.stringify(names.map((it) => ({ name: it.slice(path.length) })))
        return faults.listing === 'refused'
          ? respond(404)
          : respond(200, faults.listing ? '[' : listing)
      }
      if (method === 'DELETE') return respond(files.delete(path) ? 200 : 404)
      if (method !== 'POST') return respond(files.has(path) ? 200 : 404, files.get(path))
      faults.uploads.push('started')
      buffer(request)
        .then((body) => respond(files.set(path, String(body)) && 200))
        .catch(() => faults.uploads.push('cut'))
    })
  }
  const store = await network.add(cluster.node(2))
  store.serve(storeService, async () => (faults.refusal ? Promise.reject(faults.refusal) : receive))
  const clock = new FakeClock()
  const leader = () => ({
    leader: faults.hasLeader ? cluster.node(0) : null,
    isSelf: true,
    term: 1,
  })
  serveBackupProxy({
    node: { self: cluster.node(0), barrier: async () => assert.ok(faults.hasLeader), leader },
    store: { open: () => assert.fail('the store is on another node') },
    streams: manager,
    locks: locksOf(cluster, 0, manager, clock),
    catalog: () => cluster.catalog,
    clock,
    log: silentLog,
  })
  const open = async (use = 'add', params = {}): Promise<ClientHttp2Session> => {
    const wanted = { target: 'offsite', folder, use, ...params }
    const stream = await worker.open(cluster.node(0), proxyService, wanted, signal)
    stream.allowHalfOpen = false
    return connect('http://manager', { createConnection: () => stream }).on('error', () => {})
  }
  return Object.assign(network, { cluster, clock, files, faults, open, worker, storeStreams })
}

async function statusOf(session: ClientHttp2Session, method: string, path: string, body = content) {
  const isPost = method === 'POST'
  const head = {
    ':method': method,
    ':path': path,
    ...(isPost && { 'content-length': body.length }),
  }
  const request = session.request(head, { endStream: !isPost }).resume()
  if (isPost) request.end(body)
  const [response] = (await once(request, 'response')) as [Record<string, number>]
  return response[':status']
}

const closeOf = (session: ClientHttp2Session) =>
  new Promise((resolve) => session.once('close', resolve))

test('a worker reads and adds files, and can neither replace nor delete one', async () => {
  using setup = await start()
  const session = await setup.open()
  setup.files.set(`/locks/${old}`, 'old')
  const before = new Map(setup.files)
  for (const path of before.keys()) {
    const statuses = []
    for (const method of ['GET', 'HEAD', 'POST', 'DELETE', 'PUT']) {
      statuses.push(await statusOf(session, method, path))
    }
    assert.deepEqual(statuses, [200, 200, 403, 403, 403], path)
  }
  const name = nameOf(1)
  const foreign = [
    `/keys/${name}`,
    `/other/${name}`,
    `/data/aa/${old}`,
    `/data/${name}?a`,
    '/?create=true',
  ]
  for (const path of foreign) assert.equal(await statusOf(session, 'POST', path), 403, path)
  assert.equal(await statusOf(session, 'POST', `/snapshots/${name}`, 'x'.repeat(5000)), 403)
  assert.deepEqual(setup.files, before)
  setup.files.set('/other/config', 'private')
  for (const path of ['/other/config', '/other/', '/']) {
    assert.equal(await statusOf(session, 'GET', path), 404)
  }
  for (const type of ['data', 'index', 'snapshots']) {
    assert.equal(await statusOf(session, 'POST', `/${type}/${name}`), 200)
    assert.equal(setup.files.get(`/${type}/${name}`), content)
  }
})

test('a worker adds nothing after a listing that failed or was cut', async () => {
  for (const fault of ['refused', 'cut'] as const) {
    using setup = await start()
    const session = await setup.open()
    setup.faults.listing = fault
    assert.equal(await statusOf(session, 'POST', `/data/${old}`), 502)
    assert.equal(setup.files.get(`/data/${old}`), 'old')
    if (fault === 'refused') assert.equal(await statusOf(session, 'GET', '/index/'), 502)
    await assert.rejects(setup.open(), /status 404|incomplete/)
  }
})

test('an upload that the worker cuts does not reach the target as complete', async () => {
  using setup = await start()
  const session = await setup.open()
  const path = `/index/${nameOf(1)}`
  session
    .request({ ':method': 'POST', ':path': path, 'content-length': 80 })
    .on('error', () => {})
    .write(content)
  await waitFor('the upload starts', () => setup.faults.uploads.length > 0)
  session.destroy()
  await waitFor('the upload ends', () => setup.faults.uploads.includes('cut'))
  assert.ok(!setup.files.has(path))
})

test('a run adds a bounded number of snapshots, and none with the short id of a backup', async () => {
  using setup = await start()
  const body = setup.cluster.repository('data')
  const Backups = [{ ID: nameOf(0).slice(0, 8), AtMs: 0 }]
  setup.cluster.put('backup-repository', `offsite/${folder}`, { ...body, Backups })
  const added = []
  for (let index = 0; index < 20; index++) {
    const session = await setup.open()
    added.push((await statusOf(session, 'POST', `/snapshots/${nameOf(index)}`)) === 200)
    session.close()
    await closeOf(session)
  }
  assert.deepEqual([added[0], added.filter(Boolean).length], [false, addLimits.snapshots.files - 1])
})

test('access ends with the run, and the locks of the worker are removed', async () => {
  using setup = await start()
  const session = await setup.open()
  for (const index of [1, 2]) await statusOf(session, 'POST', `/locks/${nameOf(index)}`)
  assert.equal(await statusOf(session, 'DELETE', `/locks/${nameOf(1)}`), 200)
  setup.cluster.changeVolume('data', { Home: setup.cluster.node(2), Epoch: 2 })
  assert.equal(await statusOf(session, 'GET', '/config'), 403)
  assert.ok(setup.files.has(`/locks/${nameOf(2)}`))
  setup.clock.advance(1000)
  await closeOf(session)
  await waitFor('the lock is removed', () => !setup.files.has(`/locks/${nameOf(2)}`))
  for (const use of ['add', 'read', 'repair']) {
    await assert.rejects(setup.open(use), /no run or restore/)
  }
})

test('a manager without a leader stops serving', async () => {
  using setup = await start()
  // A session that adds would also end with its lease.
  const session = await setup.open('read')
  setup.faults.hasLeader = false
  await assert.rejects(setup.open('read'), { code: 'temporary' })
  setup.clock.advance(5000)
  assert.equal(await statusOf(session, 'GET', '/config'), 200)
  const closed = closeOf(session).then(() => 'closed')
  setup.clock.advance(30_000)
  const served = statusOf(session, 'GET', '/config').catch(() => closed)
  assert.equal(await Promise.race([closed, served]), 'closed')
})

test('a trial restore only reads, and no run opens another folder', async () => {
  using setup = await start()
  for (const other of ['cluster', `${folder}.2`]) {
    await assert.rejects(setup.open('read', { folder: other }), /no run or restore/)
  }
  setup.cluster.reportRun('data')
  setup.cluster.request('verify', 'data')
  await assert.rejects(setup.open('add'), /no run or restore/)
  const session = await setup.open('read')
  assert.equal(await statusOf(session, 'GET', `/data/${old}`), 200)
  for (const type of ['data', 'locks']) {
    assert.equal(await statusOf(session, 'POST', `/${type}/${nameOf(1)}`), 403)
  }
})

test('a worker cannot take over a lock that another party has added after the listing', async () => {
  using setup = await start()
  const session = await setup.open()
  assert.equal(await statusOf(session, 'POST', `/locks/${nameOf(1)}`), 200)
  setup.files.set(`/locks/${old}`, 'old')
  for (const method of ['POST', 'DELETE']) {
    assert.equal(await statusOf(session, method, `/locks/${old}`), 403, method)
  }
  session.destroy()
  await waitFor('its own lock is removed', () => !setup.files.has(`/locks/${nameOf(1)}`))
  assert.equal(setup.files.get(`/locks/${old}`), 'old')
})

test('a worker cannot delete a lock by adding another file with its name', async () => {
  using setup = await start()
  const session = await setup.open()
  setup.files.set(`/locks/${nameOf(1)}`, 'old')
  assert.equal(await statusOf(session, 'POST', `/data/${nameOf(1)}`), 200)
  assert.equal(await statusOf(session, 'DELETE', `/locks/${nameOf(1)}`), 403)
})

test('the locks of a worker are removed after the store has ended the session', async () => {
  using setup = await start()
  const session = await setup.open()
  assert.equal(await statusOf(session, 'POST', `/locks/${nameOf(1)}`), 200)
  for (const stream of setup.storeStreams) stream.destroy()
  await waitFor('the lock is removed', () => !setup.files.has(`/locks/${nameOf(1)}`))
})

test('a worker has only a few sessions with a target at once', async () => {
  using setup = await start()
  const sessions = await Promise.all(Array.from({ length: maxSessions }, () => setup.open()))
  await assert.rejects(setup.open('read'), /too many streams/)
  await assert.rejects(setup.open('read'), { code: 'temporary' })
  sessions[0]?.destroy()
  await eventually(() => setup.open())
})

test("the code of a store's refusal reaches the worker, whatever its words", async () => {
  using setup = await start()
  const managers = [{ id: setup.cluster.node(0), name: 'n1' }]
  const { connect: open } = throughManagers(
    { target: 'offsite', folder, password: '' },
    managers,
    setup.worker,
  )
  for (const [refusal, code] of [
    [interruption('x'), 'backup/interrupted'],
    [new MeshError({ code: 'backup/locked', reason: 'x' }), 'backup/interrupted'],
    [noRoomFault('x'), 'backup/full'],
    [new Error('it was cut, does not respond, and is nearly full'), 'backup/failed'],
  ] as const) {
    setup.faults.refusal = refusal
    await assert.rejects(
      async () => open?.('add', signal),
      (error) => isFault(error, code),
    )
  }
})
