import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { chmod, mkdtemp, rename, rm, stat, writeFile } from 'node:fs/promises'
import { connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import type { ContainerRequest } from '#node/containers/container-engine.ts'
import {
  SocketRelay,
  withoutInheritedIdentities,
} from '#node/containers/socket-relay/socket-relay.ts'
import type { Mount } from '#model/container-spec.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'

async function setUp() {
  const dataDir = await mkdtemp(join(tmpdir(), 'relay-'))
  const paths = {
    dataDir,
    socketPath: join(dataDir, 'meshd'),
    dockerSocket: join(dataDir, 'engine'),
  }
  await writeFile(paths.dockerSocket, '')
  await chmod(paths.dockerSocket, 0o664)
  return {
    paths,
    relayPath: join(dataDir, 'relay.sock'),
    relay: new SocketRelay(paths, systemClock),
    // This also ends the relay.
    [Symbol.asyncDispose]: () => rm(dataDir, { recursive: true }),
  }
}

const requestWith = (Mounts: readonly Mount[], keepsEngineSocket = false): ContainerRequest =>
  ({ settings: { Mounts }, labels: {}, options: { keepsEngineSocket } }) as ContainerRequest

const bind = (Source: string): Mount => ({ Type: 'bind', Source, Target: '/target' })
const sourcesOf = ({ settings }: ContainerRequest) => settings.Mounts?.map(({ Source }) => Source)

/** A daemon that responds after the end of the request. */
async function startDaemon(path: string): Promise<AsyncDisposable> {
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    let length = 0
    socket.on('data', (chunk) => (length += chunk.length)).on('end', () => socket.end(`${length}`))
  })
  await once(server.listen(path), 'listening')
  return server
}

const send = (path: string, bytes: number): Promise<string> =>
  text(connect(path).end(Buffer.alloc(bytes)))

test("redirects the engine's and the daemon's sockets, and no other mount", async () => {
  await using fixture = await setUp()
  const { relay, paths, relayPath } = fixture
  const others = [bind('/var/run'), bind('/srv/docker.sock')]
  assert.deepEqual(await relay.redirect(requestWith(others)), requestWith(others))
  assert.equal(existsSync(relayPath), false)

  const sockets = [
    '/var/run/docker.sock',
    '/run//docker.sock',
    paths.dockerSocket,
    paths.socketPath,
  ]
  const redirected = await relay.redirect(requestWith(sockets.map(bind)))
  assert.deepEqual(
    sourcesOf(redirected),
    sockets.map(() => relayPath),
  )
  assert.equal((await stat(relayPath)).mode & 0o777, 0o664)
  const optedOut = await relay.redirect(requestWith(sockets.map(bind), true))
  assert.deepEqual(sourcesOf(optedOut), [...sockets.slice(0, 3), relayPath])
})

test('a request waits for the daemon, and follows it to another socket path', async () => {
  await using fixture = await setUp()
  const { relay, paths, relayPath } = fixture
  const { labels: Labels } = await relay.redirect(requestWith([bind('/run/docker.sock')]))
  const response = send(relayPath, 3_000_000)
  const socketPath = `${paths.socketPath}-moved`
  await using scope = new AsyncDisposableStack()
  scope.use(await startDaemon(socketPath))
  const successor = new SocketRelay({ ...paths, socketPath }, systemClock)
  assert.deepEqual(await successor.observe([{ Id: 'a', Labels }]), [])
  assert.equal(await response, '3000000')
})

test('reports the containers of a socket that is gone, and stops an unused relay', async () => {
  await using fixture = await setUp()
  const { relay, paths, relayPath } = fixture
  const request = requestWith([bind('/run/docker.sock')])
  const first = await relay.redirect(request)
  await relay.stop()
  assert.equal(await relay.isLost(first.labels), true)
  const second = await relay.redirect(request)
  const containers = [first, second, request].map(({ labels }, at) => ({
    Id: `${at}`,
    Labels: labels,
  }))
  assert.deepEqual(await relay.observe(containers), ['0'])

  await relay.observe([])
  assert.equal(existsSync(relayPath), true, 'its container may still be being created')
  await new SocketRelay(paths, systemClock).observe([])
  assert.equal(existsSync(relayPath), false)
})

test("reports a container that kept the engine's socket, once the engine has a new one", async () => {
  await using fixture = await setUp()
  const { relay, paths } = fixture
  const { labels: Labels } = await relay.redirect(requestWith([bind(paths.dockerSocket)], true))
  const findLost = () => relay.observe([{ Id: 'a', Labels }])
  assert.deepEqual(await findLost(), [])
  await rename(paths.dockerSocket, `${paths.dockerSocket}-old`)
  assert.deepEqual(await findLost(), [], 'a successor would have nothing to mount')
  await writeFile(paths.dockerSocket, '')
  assert.deepEqual(await findLost(), ['a'])
  assert.equal(await relay.isLost(Labels), true)
})

test('a container loses no socket by the labels of its image', async () => {
  await using fixture = await setUp()
  const { relay } = fixture
  const ofImage = { 'mesh.relay': '1-1', 'mesh.engine-socket': '1-1' }
  const Labels = { ...ofImage, ...withoutInheritedIdentities(requestWith([]), ofImage).labels }
  assert.deepEqual([await relay.isLost(ofImage), await relay.isLost(Labels)], [true, false])
  assert.deepEqual(await relay.observe([{ Id: 'a', Labels }]), [])
  assert.deepEqual(withoutInheritedIdentities(requestWith([]), {}).labels, {})
})
