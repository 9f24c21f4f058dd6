import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, mkdirSync, realpathSync, rmSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { DockerClient } from '#node/containers/docker/docker-client.ts'
import { relayPidOf } from '#node/containers/socket-relay/socket-relay.ts'
import { EngineFallback } from '#node/containers/socket-relay/engine-fallback.ts'
import { hasOtherSocket, StandaloneRelay } from '#node/containers/standalone/standalone-relay.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { startApi } from '#test/support/api-server.ts'
import { waitFor } from '#test/support/eventually.ts'
import { dockerAt, startEngine } from '../fake-engine-api.ts'

/** An API with a fake engine and a real relay. */
async function setUp() {
  await using scope = new AsyncDisposableStack()
  const dir = realpathSync.native(await mkdtemp(join(tmpdir(), 'relay-')))
  // This also ends the relay.
  scope.defer(() => rm(dir, { recursive: true }))
  const engine = scope.use(await startEngine())
  engine.responses.set('GET /networks', [])
  engine.responses.set('GET /containers/json', [])
  const dockerSocket = engine.socketPath
  const paths = { dataDir: join(dir, 'data'), socketPath: join(dir, 'meshd'), dockerSocket }
  const newRelay = () =>
    new StandaloneRelay(paths, new DockerClient(dockerSocket), {
      clock: systemClock,
      log: silentLog,
    })
  const relay = scope.use(newRelay())
  const server = scope.use(await startApi({ engine: { ...dockerAt(dockerSocket), relay } }))
  const folder = join(dir, 'data-relay')
  const resources = scope.move()
  return {
    engine,
    server,
    paths,
    folder,
    relay,
    newRelay,
    link: join(folder, 'mounts/%2Fvar%2Frun%2Fdocker.sock'),
    /** Returns the `HostConfig` that the engine has got. */
    async create(HostConfig: object, Labels = {}): Promise<unknown> {
      await server.call('POST', '/containers/create?name=mine', { HostConfig, Labels })
      const sent = engine.requests.findLast(({ req }) => req.url?.endsWith('name=mine'))
      return (JSON.parse(sent?.body ?? '') as { HostConfig: unknown }).HostConfig
    },
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  }
}

const usual = '/var/run/docker.sock'

test('only a bind mount of the Docker socket is redirected, and it reads as submitted', async () => {
  await using fixture = await setUp()
  const { engine, server, folder, link } = fixture
  const others = { Binds: [usual, '/var/run:/run', 'docker.sock:/a', '/srv/docker.sock:/b'] }
  assert.deepEqual(await fixture.create(others), others)
  const withSource = (source: string) => ({
    Binds: ['data:/data', `${source}:${usual}:ro`],
    Mounts: [{ Type: 'bind', Source: source, Target: '/other.sock', ReadOnly: true }],
  })
  const submitted = withSource(usual)
  const label = 'mesh.container.docker-socket'
  assert.deepEqual(await fixture.create(submitted, { [label]: 'engine' }), submitted)
  const malformed = { HostConfig: submitted, Labels: { [label]: 'host' } }
  assert.equal((await server.call('POST', '/containers/create', malformed)).status, 400)
  assert.equal(existsSync(folder), false)

  assert.deepEqual(await fixture.create(submitted), withSource(link))
  assert.equal(realpathSync.native(link), join(folder, 'relay.sock'))
  const inLowerCase = { binds: [`${usual}:/a`], mounts: [{ type: 'bind', source: usual }] }
  assert.deepEqual(await fixture.create(inLowerCase), {
    Binds: [`${link}:/a`],
    Mounts: [{ Type: 'bind', Source: link }],
  })
  for (const path of ['/containers/mine/json', '/containers/json', '/system/df']) {
    engine.responses.set(`GET ${path}`, [withSource(link)])
    assert.deepEqual(JSON.parse((await server.call('GET', path)).text), [submitted], path)
  }
})

test('a mount leads to the engine once the relay has ended, and the next daemon repairs it', async () => {
  await using fixture = await setUp()
  const { engine, folder, link, paths } = fixture
  await fixture.create({ Binds: [`${usual}:${usual}`] })
  const container = { Id: 'a', Names: ['/mine'], State: 'exited', Mounts: [{ Source: link }] }
  engine.responses.set('GET /containers/json', [container])
  const leadsTo = (path: string) => existsSync(link) && realpathSync.native(link) === path
  const relayPath = join(folder, 'relay.sock')
  rmSync(relayPath)
  await waitFor('the daemon has replaced the relay', () => leadsTo(relayPath))

  fixture.relay[Symbol.dispose]()
  process.kill((await relayPidOf(folder)) ?? assert.fail())
  await waitFor('it leads to the engine', () => leadsTo(realpathSync.native(paths.dockerSocket)))
  // The engine puts a directory in place of a source that is missing.
  rmSync(link)
  mkdirSync(link)
  using successor = fixture.newRelay()
  await successor.start()
  await waitFor('it leads to the relay', () => leadsTo(relayPath))
})

test('a connection to the engine ends when the daemon is back', async () => {
  await using fixture = await setUp()
  const { paths } = fixture
  const fallback = new EngineFallback(paths.dockerSocket, paths.socketPath)
  const connection = (await fallback.connect()) ?? assert.fail()
  assert.equal(fallback.isActive, true)
  await using daemon = createServer((socket) => socket.destroy())
  daemon.listen(paths.socketPath)
  await once(connection, 'error')
  assert.equal(fallback.isActive, false)
})

const hasOther = (...roots: string[]): boolean =>
  hasOtherSocket(
    roots.map((root) => `9 8 0:1 ${root} /run/docker.sock ro - ext4 /dev/sda rw\n`).join(''),
    'docker.sock',
  )

test('only the mounts of a process show that it has another socket', () => {
  assert.equal(hasOther('/', '/lib/meshd-relay/relay.sock'), false)
  assert.equal(hasOther('/docker.sock', '/lib/meshd-relay/relay.sock'), false)
  assert.equal(hasOther('/', '/lib/meshd-relay/relay.sock//deleted'), true)
  assert.equal(hasOther('/', '/docker.sock'), true)
  assert.equal(hasOther('/'), false)
  assert.equal(hasOther(), false)
})
