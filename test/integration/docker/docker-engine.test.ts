import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { withDefaultTag } from '#model/task-spec.ts'
import { DockerClient } from '#node/containers/docker/docker-client.ts'
import { DockerEngine } from '#node/containers/docker/docker-engine.ts'
import { isEngineFault, isUnreachable } from '#node/containers/engine-fault.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import {
  type DockerEngineHandle,
  dockerUnavailable,
  startDockerEngine,
} from '#test/support/docker/docker-engine.ts'
import { dockerEngineDeps } from '#test/support/docker/docker-engine-deps.ts'
import { eventually } from '#test/support/eventually.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'
import { containerRequest } from '#test/src/node/containers/container-request.ts'
import { engineContract } from '#test/src/node/containers/engine-contract.ts'

const image = 'busybox:latest'
const unavailable = dockerUnavailable()

const connect = (socketPath: string, node = 'node-1', disk = new MemoryDisk()): DockerEngine =>
  new DockerEngine(
    { client: new DockerClient(socketPath), cluster: 'cluster-1', node },
    dockerEngineDeps(systemClock, disk),
  )

/** Starts a web server that exits with 0 on SIGTERM, and returns its id and IP address. */
async function serve(engine: DockerEngine, taskId: string) {
  const args = ['sh', '-c', 'trap "exit 0" TERM; httpd -p 80; sleep 600 & wait']
  const request = containerRequest(taskId, { image, args, targetPorts: [80] })
  const { id } = await engine.create(request)
  await engine.start(id)
  const address = (await engine.inspect(id))?.address ?? ''
  await eventually(() => fetch(`http://${address}/`))
  return { id, address }
}

/** Starts a task that mounts a volume, and returns its id. */
async function runWithVolume(owner: DockerEngine, task: string, Source: string, ReadOnly: boolean) {
  const settings = { Mounts: [{ Type: 'volume', Source, Target: '/data', ReadOnly } as const] }
  const { id } = await owner.create(
    containerRequest(task, { image, args: ['sleep', '600'], settings }),
  )
  await owner.start(id)
  return id
}

describe('with a real dockerd', { skip: unavailable ?? false }, () => {
  let dockerd: DockerEngineHandle

  before(async () => {
    const dir = mkdtempSync(join(tmpdir(), 'meshd-dk-'))
    dockerd = await startDockerEngine({ name: 'contract', dir })
    await dockerd.importBusyboxImage(image)
  })
  after(() => dockerd.stop())

  engineContract('DockerEngine', () => {
    const engine = connect(dockerd.socket)
    return Promise.resolve({ engine, image, close: () => engine.close() })
  })

  test('lists the users of several volumes, and tells its own tasks and the writers', async (t) => {
    const engine = connect(dockerd.socket, 'volume-node')
    const neighbour = connect(dockerd.socket, 'other-volume-node')
    t.after(() => Promise.all([engine.close(), neighbour.close()]))
    const { volumes } = engine
    await volumes.create('one', { labels: { a: 'b' } })
    assert.deepEqual(await volumes.inspect('one'), {
      driver: 'local',
      options: {},
      labels: { a: 'b' },
    })
    const writer = await runWithVolume(engine, 'volume-writer', 'one', false)
    const reader = await runWithVolume(neighbour, 'volume-reader', 'two', true)
    const usersOf = async (...names: string[]) =>
      Object.fromEntries(
        (await volumes.usersOf(names)).map((it) => [it.id, [it.isOwnTask, it.isWriter]]),
      )
    assert.deepEqual(await usersOf('one'), { [writer]: [true, true] })
    assert.deepEqual(await usersOf('one', 'two'), {
      [writer]: [true, true],
      [reader]: [false, false],
    })
    await assert.rejects(volumes.remove('one'), /in use/)
    await Promise.all([engine.remove(writer), neighbour.remove(reader)])
    await volumes.remove('one')
    assert.equal(await volumes.inspect('one'), null)
  })

  test('ignores containers of the operator and of other nodes', async (t) => {
    const engine = connect(dockerd.socket)
    const neighbour = connect(dockerd.socket, 'node-2')
    t.after(async () => Promise.all([engine.close(), neighbour.close()]))
    const foreign = dockerd.docker('run', '-d', '--name', 'foreign', image, 'sleep', '60')
    const request = containerRequest('n1', { name: 'x.1.n1', image, args: ['sleep', '60'] })
    const { id: other } = await neighbour.create(request)
    await neighbour.start(other)

    for (const id of [foreign, other]) {
      assert.equal(await engine.inspect(id), null)
      await engine.stop(id, { signal: 'SIGKILL', graceMs: 0 })
      await engine.remove(id)
      await assert.rejects(engine.start(id), /no such container/)
    }
    const listed = (await engine.list()).map(({ id }) => id)
    assert.ok(!listed.includes(foreign) && !listed.includes(other))
    await assert.rejects(engine.create({ ...request, name: 'foreign' }), isEngineFault)
    assert.equal(dockerd.docker('ps', '-q', '--no-trunc').split('\n').length, 2)
    await neighbour.remove(other)
    dockerd.docker('rm', '-f', foreign)
  })

  test("a container from a committed image of a task is not taken for the task's", async (t) => {
    const engine = connect(dockerd.socket)
    t.after(() => engine.close())
    const name = 'x.1.c1'
    const labels = { 'com.docker.swarm.task.name': name }
    const { id } = await engine.create(
      containerRequest('c1', { name, labels, image, args: ['sh'] }),
    )
    dockerd.docker('commit', id, 'committed')
    const copy = dockerd.docker('create', 'committed')
    const listed = (await engine.list()).filter(({ taskId }) => taskId === 'c1')
    assert.deepEqual(
      listed.map((each) => each.id),
      [id],
    )
    await engine.remove(copy)
    await engine.remove(id)
    assert.equal(dockerd.docker('rm', copy), copy)
  })

  test('create fails with the name of an image that cannot be pulled', async (t) => {
    const engine = connect(dockerd.socket)
    t.after(() => engine.close())
    const missing = '127.0.0.1:9/no/such:1'
    await assert.rejects(engine.create(containerRequest('m1', { image: missing })), (error) => {
      assert.ok(isEngineFault(error))
      assert.equal(error.fault.code, 'engine/registry-silent')
      return error.fault.reason.includes(missing)
    })
  })

  test('rejects a field that the API version would ignore, by name', async (t) => {
    const engine = connect(dockerd.socket)
    t.after(() => engine.close())
    const [, minor = ''] = dockerd.docker('version', '-f', '{{.Server.APIVersion}}').split('.')
    const Mounts = [
      { Type: 'volume', Target: '/x', VolumeOptions: { Subpath: 'a' }, Source: 'v' },
    ] as const
    const creating = engine.create(containerRequest('v1', { image, settings: { Mounts } }))
    if (Number(minor) >= 45) return engine.remove((await creating).id)
    await assert.rejects(creating, (error) => {
      assert.ok(isEngineFault(error))
      return error.fault.reason.startsWith("Mounts.Subpath needs Docker's API 1.45: Docker")
    })
  })

  test('honours tmpfs options and creates a bind source, whatever the API version', async (t) => {
    const engine = connect(dockerd.socket)
    const dir = mkdtempSync(join(tmpdir(), 'meshd-bind-'))
    t.after(() => rmSync(dir, { recursive: true }))
    t.after(() => engine.close())
    const BindOptions = { CreateMountpoint: true }
    const TmpfsOptions = { SizeBytes: 1 << 20, Mode: 0o750, Options: [['exec']] }
    const Mounts = [
      { Type: 'bind', Source: join(dir, 'new'), Target: '/b', ReadOnly: true, BindOptions },
      { Type: 'tmpfs', Target: '/t', TmpfsOptions },
    ] as const
    const settings = { Mounts, Healthcheck: { Test: ['CMD', 'true'], StartInterval: 1e9 } }
    const args = ['sleep', '600']
    const { id } = await engine.create(containerRequest('o1', { image, args, settings }))
    await engine.start(id)
    const mounts = dockerd.docker('exec', id, 'cat', '/proc/mounts')
    await engine.remove(id)
    assert.match(mounts, / \/b \S+ ro,/)
    assert.match(mounts, / \/t tmpfs rw,nosuid,nodev,relatime,size=1024k,mode=750/)
  })

  test('a start interval makes a container healthy long before its interval, whatever the API version', async (t) => {
    const engine = connect(dockerd.socket)
    t.after(() => engine.close())
    const Test = ['CMD-SHELL', 'echo >> /checks; test -e /ready']
    const Healthcheck = { Test, Interval: 3600e9, StartPeriod: 3600e9, StartInterval: 1e8 }
    const request = containerRequest('h1', {
      image,
      args: ['sleep', '600'],
      settings: { Healthcheck },
    })
    const { id } = await engine.create(request)
    await engine.start(id)
    await eventually(() =>
      assert.ok(parseInt(dockerd.docker('exec', id, 'wc', '-l', '/checks')) >= 2),
    )
    assert.equal((await engine.inspect(id))?.health, 'starting')
    dockerd.docker('exec', id, 'touch', '/ready')
    await eventually(async () => assert.equal((await engine.inspect(id))?.health, 'healthy'))
    await engine.remove(id)
  })

  test("early checks run an image's health check, and leave the engine's verdict alone", async (t) => {
    const engine = connect(dockerd.socket)
    t.after(() => engine.close())
    const check = ['--health-cmd=echo >> /checks; test -e /ready', '--health-interval=1h']
    const source = dockerd.docker('create', ...check, '--health-retries=1', image, 'true').trim()
    const checked = dockerd.docker('commit', source).trim()
    dockerd.docker('rm', source)

    const fields = { image: checked, args: ['sleep', '600'], hasEarlyChecks: true }
    const { id } = await engine.create(containerRequest('h2', fields))
    await engine.start(id)
    await eventually(() =>
      assert.ok(parseInt(dockerd.docker('exec', id, 'wc', '-l', '/checks')) >= 2),
    )
    assert.equal((await engine.inspect(id))?.health, 'starting')
    dockerd.docker('exec', id, 'touch', '/ready')
    await eventually(async () => assert.equal((await engine.inspect(id))?.health, 'healthy'))

    const format = '{{.Config.Healthcheck.StartPeriod}} {{.State.Health.FailingStreak}}'
    assert.equal(dockerd.docker('inspect', '-f', format, id).trim(), '0s 0')
    await engine.remove(id)
    dockerd.docker('rmi', checked)
  })

  test('docker inspect shows the requested name, limits and labels', async (t) => {
    const engine = connect(dockerd.socket)
    t.after(() => engine.close())
    const labels = { 'com.docker.swarm.service.name': 'web' }
    const limits = { nanoCpus: 5e8, memoryBytes: 64 * 1024 * 1024 }
    const request = containerRequest('l1', { image, args: ['sleep', '60'], labels, ...limits })
    const { id } = await engine.create(request)
    const format = [
      '{{.Name}} {{.HostConfig.NanoCpus}} {{.HostConfig.Memory}}',
      '{{.HostConfig.RestartPolicy.Name}} {{json .Config.Labels}}',
    ].join(' ')
    const [name, cpus, memory, restart, json = ''] = dockerd
      .docker('inspect', '-f', format, id)
      .split(' ')
    assert.deepEqual([name, cpus, memory, restart], ['/web.1.l1', '500000000', '67108864', 'no'])
    const actual = JSON.parse(json) as Record<string, string>
    assert.equal(actual['mesh.cluster'], 'cluster-1')
    assert.equal(actual['mesh.task'], 'l1')
    assert.equal(actual['com.docker.swarm.service.name'], 'web')
    await engine.remove(id)
  })

  test('isolates tasks from each other, and reports one that is disconnected', async (t) => {
    const engine = connect(dockerd.socket)
    t.after(() => engine.close())
    const [first, second] = await Promise.all([serve(engine, 'b1'), serve(engine, 'b2')])
    const dial = (address: string): string =>
      dockerd.docker('exec', first.id, 'sh', '-c', `timeout 1 nc ${address} 80 -e true; echo $?`)
    assert.equal(dial(first.address), '0')
    assert.notEqual(dial(second.address), '0')

    const events: string[] = []
    engine.watch((id) => events.push(id))
    dockerd.docker('network', 'disconnect', 'meshd-node-1', second.id)
    await eventually(() => assert.ok(events.includes(second.id)))
    const state = await engine.inspect(second.id)
    assert.deepEqual([state?.isDisconnected, state?.address], [true, null])
    await Promise.all([engine.remove(first.id), engine.remove(second.id)])
  })

  test('reuses no address after a restart and a prune, and removes its network on leave', async (t) => {
    const disk = new MemoryDisk()
    const former = connect(dockerd.socket, 'node-3', disk)
    const first = await serve(former, 'p1')
    const request = containerRequest('p2', { image, args: ['true'] })
    const waiting = await former.create(request)
    await former.close()
    dockerd.docker('rm', '-f', first.id)
    assert.match(dockerd.docker('network', 'prune', '-f'), /meshd-node-3/)

    const engine = connect(dockerd.socket, 'node-3', disk)
    t.after(() => engine.close())
    await engine.start(waiting.id)
    await engine.remove(waiting.id)
    const second = await serve(engine, 'p3')
    assert.notEqual(second.address, first.address)
    await engine.remove(second.id)
    await engine.leave()
    assert.doesNotMatch(dockerd.docker('network', 'ls'), /meshd-node-3/)
  })

  test('after an engine restart, events resume and the exit that it caused is an interruption', async (t) => {
    const engine = connect(dockerd.socket)
    t.after(() => engine.close())
    const events: string[] = []
    engine.watch(
      (id) => events.push(id),
      () => events.push('resumed'),
    )
    const { id } = await serve(engine, 'e1')
    await dockerd.kill()
    await assert.rejects(engine.describe(), isUnreachable)
    events.length = 0
    await dockerd.restart()
    await eventually(() => assert.ok(events.includes('resumed')))
    assert.partialDeepStrictEqual(await engine.inspect(id), { exitCode: 0, isInterrupted: true })
    events.length = 0
    await engine.remove(id)
    await eventually(() => assert.ok(events.includes(id)))
    assert.equal(await engine.inspect(id), null)
  })
})

test('requests to an engine that accepts but never responds time out as unreachable', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'meshd-dk-'))
  const socket = join(dir, 's')
  const server = createServer(() => {})
  await new Promise<void>((resolve) => server.listen(socket, resolve))
  // Timers run a hundred times faster.
  const fastClock = {
    ...systemClock,
    after: (ms: number, action: () => void) => systemClock.after(ms / 100, action),
  }
  const engine = new DockerEngine(
    { client: new DockerClient(socket), cluster: 'c', node: 'n' },
    dockerEngineDeps(fastClock),
  )
  t.after(async () => {
    await engine.close()
    server.closeAllConnections()
    server.close()
    rmSync(dir, { recursive: true })
  })
  await assert.rejects(engine.describe(), isUnreachable)
  await assert.rejects(engine.list(), isUnreachable)
})

test('an image reference without a tag or digest gets the tag latest', () => {
  assert.equal(withDefaultTag('nginx'), 'nginx:latest')
  assert.equal(withDefaultTag('host:5000/a/b'), 'host:5000/a/b:latest')
  assert.equal(withDefaultTag('a/b:1'), 'a/b:1')
  assert.equal(withDefaultTag('a@sha256:00'), 'a@sha256:00')
})
