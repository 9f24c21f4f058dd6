import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer, type ServerResponse } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { DockerClient } from '#node/containers/docker/docker-client.ts'
import { DockerEngine } from '#node/containers/docker/docker-engine.ts'
import {
  engine29,
  EngineApiDouble,
  type EngineRelease,
} from '#test/support/docker/engine-api-double.ts'
import { dockerEngineDeps } from '#test/support/docker/docker-engine-deps.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const engine20: EngineRelease = { version: '20.10.24', minMinor: 12, maxMinor: 41 }
const engine26: EngineRelease = { version: '26.1.5', minMinor: 24, maxMinor: 45 }
/** Has dropped every version in which events have a top-level `id`. */
const futureEngine: EngineRelease = { version: '31.0.0', minMinor: 52, maxMinor: 60 }

/** A stub engine behind the double. It records the paths, and keeps the streams of container events. */
async function startEngine(t: TestContext, release: EngineRelease) {
  const dir = mkdtempSync(join(tmpdir(), 'meshd-api-'))
  const paths: string[] = []
  const eventStreams: ServerResponse[] = []
  const stub = createServer(({ url = '' }, res) => {
    paths.push(url)
    if (!url.includes('/events')) return void res.end('{}')
    res.flushHeaders()
    if (!url.includes('network')) eventStreams.push(res)
  })
  await once(stub.listen(join(dir, 'stub')), 'listening')
  const upstream = { socket: join(dir, 'stub'), maxMinor: Infinity }
  const double = await EngineApiDouble.start(join(dir, 'api'), upstream, release)
  t.after(() => {
    double[Symbol.dispose]()
    stub.close().closeAllConnections()
    rmSync(dir, { recursive: true })
  })
  return { double, paths, eventStreams }
}

function connect(t: TestContext, socketPath: string, clock = new FakeClock()): DockerEngine {
  const engine = new DockerEngine(
    { client: new DockerClient(socketPath), cluster: 'c', node: 'n' },
    dockerEngineDeps(clock),
  )
  t.after(() => engine.close())
  return engine
}

test('pins the newest tested API version that the engine supports', async (t) => {
  const expected = [
    [engine20, 41],
    [engine26, 45],
    [engine29, 51],
    [futureEngine, 52],
  ] as const
  for (const [release, minor] of expected) {
    const { double } = await startEngine(t, release)
    const api = await new DockerClient(double.socket).negotiate()
    assert.deepEqual(api, { engineVersion: release.version, minor })
  }
})

test('negotiates once and sends the version with every request', async (t) => {
  const { double, paths } = await startEngine(t, engine26)
  const { docker } = new DockerClient(double.socket)
  await docker.info()
  double.release = engine29
  await docker.getImage('app').inspect()
  assert.deepEqual(paths, ['/v1.45/version', '/v1.45/info', '/v1.45/images/app/json'])
})

test('asks for the data root once, and again after the engine may have restarted', async (t) => {
  const { double, paths } = await startEngine(t, engine26)
  const client = new DockerClient(double.socket)
  const countRequests = async (): Promise<number> => {
    assert.equal(await client.dataRoot(), '/var/lib/docker')
    return paths.filter((path) => path.endsWith('/info')).length
  }
  assert.deepEqual([await countRequests(), await countRequests()], [1, 1])
  client.reset()
  assert.equal(await countRequests(), 2)
})

test('repeats a request whose version was rejected after an upgrade or downgrade', async (t) => {
  const { double, paths } = await startEngine(t, engine20)
  const { docker } = new DockerClient(double.socket)
  for (const release of [engine20, engine29, engine20]) {
    double.release = release
    await docker.info()
  }
  const sent = paths.filter((path) => path.endsWith('/info'))
  assert.deepEqual(sent, ['/v1.41/info', '/v1.51/info', '/v1.41/info'])
})

test('negotiates again when the event stream ends, though the old version still works', async (t) => {
  const { double, paths, eventStreams } = await startEngine(t, engine20)
  const clock = new FakeClock()
  const engine = connect(t, double.socket, clock)
  await eventually(() => assert.equal(eventStreams.length, 1))
  double.release = engine26
  double.disconnect()
  await eventually(() => {
    clock.advance(250)
    assert.equal(eventStreams.length, 2)
  })
  await engine.describe()
  assert.equal(
    paths.findLast((path) => path.endsWith('/info')),
    '/v1.45/info',
  )
})

for (const release of [engine20, engine29, futureEngine]) {
  test(`reports container events of Engine ${release.version}`, async (t) => {
    const { double, eventStreams } = await startEngine(t, release)
    const ids: string[] = []
    connect(t, double.socket).watch((id) => ids.push(id))
    await eventually(() => assert.equal(eventStreams.length, 1))
    const actions = { a: 'die', b: 'exec_start: true', c: 'health_status: healthy' }
    for (const [id, Action] of Object.entries(actions)) {
      const event = { id, status: Action, Type: 'container', Action, Actor: { ID: id } }
      eventStreams[0]?.write(`${JSON.stringify(event)}\n`)
    }
    await eventually(() => assert.deepEqual(ids, ['a', 'c']), 3000)
  })
}

test('DOCKER_HOST does not override the configured socket', async (t) => {
  const { double, paths } = await startEngine(t, engine20)
  const { env } = process
  t.after(() => void (process.env = env))
  process.env = { ...env, DOCKER_HOST: 'tcp://127.0.0.1:9' }
  await new DockerClient(double.socket).docker.info()
  assert.equal(paths.at(-1), '/v1.41/info')
})
