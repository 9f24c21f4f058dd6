import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ContainerEngine, CreateObserver } from '#node/containers/container-engine.ts'
import { engineFault } from '#node/containers/engine-fault.ts'
import { copyFault } from '#node/copy/programs.ts'
import type { TaskRecord } from '#model/observed.ts'
import { dataRemedies } from '#model/remedies.ts'
import { FakeEngine } from '#test/support/fakes/fake-engine.ts'
import { AgentFixture, startAgent } from './agent-fixture.ts'

test('an assigned task becomes a running container, and each state is reported', async () => {
  const fixture = await startAgent()
  await fixture.assign('t1')
  assert.deepEqual(fixture.states, ['accepted', 'preparing', 'ready', 'starting', 'running'])
  assert.deepEqual(fixture.task('t1'), {
    service: 's1',
    generation: 5,
    state: 'running',
    at: fixture.task('t1')?.at,
    message: 'started',
    err: '',
    containerId: 'c1',
    exitCode: null,
    pid: 7,
    serving: true,
    draining: false,
    targets: { '80': '10.0.0.1' },
  })
  const { request } = fixture.engine.containers.get('c1') ?? assert.fail()
  assert.equal(request.name, 'web.1.t1')
  assert.equal(request.labels['mesh.cluster'], 'k1')
  assert.equal(request.labels['mesh.node'], 'n1')
  assert.equal(request.labels['com.docker.swarm.service.name'], 'web')
})

test('a task serves once its port accepts, and is running after 30 s regardless', async () => {
  const fixture = await startAgent()
  fixture.isAccepting = false
  await fixture.assign('t1')
  await fixture.clock.run(1_000)
  assert.equal(fixture.task('t1')?.state, 'starting')
  assert.equal(fixture.task('t1')?.serving, false)
  fixture.isAccepting = true
  await fixture.clock.run(200)
  assert.equal(fixture.task('t1')?.serving, true)

  fixture.isAccepting = false
  await fixture.assign('t2', { Slot: 2 })
  await fixture.clock.run(29_000)
  assert.equal(fixture.task('t2')?.state, 'starting')
  await fixture.clock.run(2_000)
  assert.equal(fixture.task('t2')?.state, 'running')
  assert.match(fixture.task('t2')?.err ?? '', /^target port 80 is closed/)
  assert.equal(fixture.task('t2')?.errCode, 'ports-closed')
  assert.equal(fixture.task('t2')?.closedPorts, '80')
  await fixture.clock.run(300_000)
  fixture.isAccepting = true
  await fixture.clock.run(5_000)
  assert.deepEqual([fixture.task('t2')?.err, fixture.task('t2')?.closedPorts], ['', undefined])
})

test('no probe connects to a task whose sockets are visible', async () => {
  const engine = new FakeEngine()
  const change = engine.change.bind(engine)
  engine.change = (id, state) => change(id, { ...state, subnets: ['10.0.0.0/24'] })
  const openPorts = new Map<number, number>()
  const fixture = new AgentFixture(engine, { readOpenPorts: () => Promise.resolve(openPorts) })
  await fixture.start()
  await fixture.assign('t1')
  await fixture.clock.run(1_000)
  assert.equal(fixture.task('t1')?.state, 'starting')

  openPorts.set(80, 1)
  await fixture.clock.run(200)
  assert.deepEqual([fixture.task('t1')?.state, fixture.probes], ['running', []])
})

test('a port without a socket is open once it answers, also behind 100 closed ports', async () => {
  const engine = new FakeEngine()
  const change = engine.change.bind(engine)
  engine.change = (id, state) => change(id, { ...state, subnets: ['10.0.0.0/24'] })
  let forwarded = ''
  let isRouter = false
  const fixture = new AgentFixture(engine, {
    readOpenPorts: () => Promise.resolve(new Map()),
    hasRoutedPackets: () => isRouter,
    probeHalfOpen: (address) => Promise.resolve(address.endsWith(`:${forwarded}`)),
  })
  await fixture.start()
  const RoutePorts = Array.from({ length: 101 }, (_, at) => routedAt(900 + at).RoutePorts[0])
  await fixture.assign('t1', { IngressPorts: [], RoutePorts })
  await fixture.clock.run(1_000)
  assert.equal(fixture.task('t1')?.state, 'starting')

  forwarded = '1000'
  await fixture.clock.run(1_000)
  const { state, closedPorts } = fixture.task('t1') ?? assert.fail()
  assert.deepEqual([state, closedPorts, fixture.probes], ['running', '900-999', []])
  assert.equal(fixture.task('t1')?.forwardedPorts, undefined, 'a redirect within the task')
  isRouter = true
  await fixture.clock.run(1_000)
  assert.equal(fixture.task('t1')?.forwardedPorts, '1000')

  // It was open for a moment only, as a forwarded port of passive FTP is.
  forwarded = ''
  await fixture.clock.run(10_000)
  assert.equal(fixture.task('t1')?.closedPorts, '900-1000')
})

test('beside a port that listens, 100 closed ports get few half handshakes', async () => {
  const engine = new FakeEngine()
  const change = engine.change.bind(engine)
  engine.change = (id, state) => change(id, { ...state, subnets: ['10.0.0.0/24'] })
  let handshakes = 0
  const fixture = new AgentFixture(engine, {
    readOpenPorts: () => Promise.resolve(new Map([[900, 1]])),
    probeHalfOpen: () => Promise.resolve(++handshakes < 0),
  })
  await fixture.start()
  const RoutePorts = Array.from({ length: 101 }, (_, at) => routedAt(900 + at).RoutePorts[0])
  await fixture.assign('t1', { IngressPorts: [], RoutePorts })
  await fixture.clock.run(60_000)
  assert.ok(handshakes >= 100 && handshakes <= 364, `${handshakes}`)
})

test('the warning about a closed port ends when the port is unpublished', async () => {
  const fixture = await startAgent()
  fixture.isAccepting = false
  await fixture.assign('t1')
  await fixture.clock.run(6_000)
  assert.match(fixture.task('t1')?.err ?? '', /is closed/)
  await fixture.assign('t1', { IngressPorts: [] })
  assert.deepEqual([fixture.task('t1')?.state, fixture.task('t1')?.err], ['running', ''])
})

const routedAt = (TargetPort: number) =>
  ({ IngressPorts: [], RoutePorts: [{ Name: 'http/web', Protocol: 'tcp', TargetPort }] }) as const

test('a running task probes a new route port at once, and keeps the ports that were open', async () => {
  const fixture = await startAgent()
  const portsAfter = async (port: number, isAccepting: boolean): Promise<unknown[]> => {
    fixture.isAccepting = isAccepting
    await fixture.assign('t1', routedAt(port))
    const { targets, closedPorts, containerId, serving } = fixture.task('t1') ?? assert.fail()
    assert.deepEqual([containerId, serving], ['c1', true])
    return [...Object.keys(targets), closedPorts]
  }
  await fixture.assign('t1', { IngressPorts: [] })
  await fixture.clock.run(600_000)

  assert.deepEqual(await portsAfter(80, true), ['80', undefined])
  assert.deepEqual(await portsAfter(90, false), ['80,90', '90'])
  assert.deepEqual(await portsAfter(70, true), ['70,80', undefined])
  assert.deepEqual(await portsAfter(90, false), ['70,80,90', '90'])
})

test('a range of 4,000 ports has a small record and is probed in batches', async () => {
  const fixture = await startAgent()
  fixture.isAccepting = false
  const range = { Protocol: 'tcp', PublishedPort: 10_000, TargetPort: 10_000, Count: 4000 } as const
  await fixture.assign('t1', { IngressPorts: [range] })
  assert.equal(fixture.probes.length, 64)
  assert.deepEqual(Object.keys(fixture.task('t1')?.targets ?? {}), ['10000-13999'])
  assert.equal(fixture.task('t1')?.closedPorts, '10000-13999')
  fixture.isAccepting = true
  await fixture.clock.run(10_000)
  assert.deepEqual(
    [fixture.task('t1')?.state, fixture.task('t1')?.closedPorts],
    ['running', undefined],
  )
  assert.equal(fixture.probes.length, 4064)
})

test('a task whose record is too large fails with that reason', async () => {
  const fixture = await startAgent()
  fixture.isAccepting = false
  const IngressPorts = Array.from({ length: 2000 }, (_, at) => {
    const port = 10_000 + 2 * at
    return { Protocol: 'tcp', PublishedPort: port, TargetPort: port, Count: 1 } as const
  })
  await fixture.assign('t1', { IngressPorts })
  await fixture.clock.run(1_000)
  assert.equal(fixture.task('t1')?.state, 'failed')
  assert.match(fixture.task('t1')?.err ?? '', /do not fit into a task record/)
})

test('records of ended tasks make room, and a refused record is published later', async () => {
  const fixture = await startAgent()
  fixture.maxRecords = 2
  await fixture.assign('t1')
  await fixture.assign('t2', { Slot: 2 })
  assert.equal(fixture.task('t2'), null)
  await fixture.assign('t1', { Status: { Timestamp: '2026-11-24T00:00:00Z', State: 'failed' } })
  await fixture.clock.run(3_000)
  assert.deepEqual([fixture.task('t1'), fixture.task('t2')?.state], [null, 'running'])
})

test('a start and a stop cost one inspection each, and a later event costs another', async () => {
  const fixture = await startAgent()
  const { inspected } = fixture.engine
  await fixture.assign('t1', { DesiredState: 'ready' })
  inspected.length = 0

  await fixture.assign('t1')
  assert.deepEqual([fixture.task('t1')?.state, inspected.length], ['running', 1])

  await fixture.assign('t1', { DesiredState: 'shutdown' })
  await fixture.clock.run(30_000)
  assert.deepEqual([fixture.task('t1')?.state, inspected.length], ['shutdown', 2])

  fixture.engine.removeExternally('c1')
  await fixture.clock.run(0)
  assert.equal(inspected.length, 3)
})

test('a shutdown drains for mesh.drain, then uses the stop signal and grace period', async () => {
  const fixture = await startAgent()
  const Spec = { ContainerSpec: { Image: 'x', StopSignal: 'SIGQUIT', StopGracePeriod: 3e9 } }
  await fixture.assign('t1', { Spec, Labels: { 'mesh.drain': '2s' } })
  await fixture.assign('t1', { Spec, DesiredState: 'shutdown' })
  const drain = fixture.drains[0] ?? assert.fail('the task was not drained')
  assert.equal(drain.deadlineMs, 2_000)
  assert.equal(fixture.task('t1')?.draining, true)
  assert.equal(fixture.task('t1')?.serving, false)
  assert.ok(!fixture.engine.calls.some((call) => call.startsWith('stop')))
  drain.resolve()
  await fixture.flush()
  assert.ok(fixture.engine.calls.includes('stop c1 SIGQUIT 3000'))
  assert.equal(fixture.task('t1')?.state, 'shutdown')
})

test('a lingering task serves until the leader removes the mark, and at most for 30 s', async () => {
  const fixture = await startAgent()
  const Linger = { Until: '2100-01-01T00:00:00Z', SpecVersion: 2 }
  const isDraining = (): unknown[] => ['t1', 't2'].map((id) => fixture.task(id)?.draining)
  for (const id of ['t1', 't2']) {
    await fixture.assign(id)
    await fixture.assign(id, { DesiredState: 'shutdown', Linger })
  }
  await fixture.clock.run(29_000)
  assert.deepEqual([isDraining(), fixture.task('t1')?.serving], [[false, false], true])

  await fixture.assign('t1', { DesiredState: 'shutdown' })
  assert.deepEqual(isDraining(), [true, false])
  await fixture.clock.run(1100)
  assert.deepEqual(isDraining(), [true, true])
})

test('the time that a task has lingered counts towards its drain', async () => {
  const fixture = await startAgent()
  const Linger = { Until: '2100-01-01T00:00:00Z', SpecVersion: 2 }
  for (const [id, lingerMs] of [
    ['t1', 4000],
    ['t2', 20_000],
  ] as const) {
    await fixture.assign(id)
    await fixture.assign(id, { DesiredState: 'shutdown', Linger })
    await fixture.clock.run(lingerMs)
    await fixture.assign(id, { DesiredState: 'shutdown' })
  }
  const seconds = fixture.drains.map(({ deadlineMs }) => Math.round(deadlineMs / 1000))
  assert.deepEqual(seconds, [6, 2])
})

test('stops a task although the ingress never confirms the drain', async () => {
  const fixture = await startAgent()
  await fixture.assign('t1')
  await fixture.assign('t1', { DesiredState: 'shutdown' })
  await fixture.clock.run(14_900)
  assert.equal(fixture.task('t1')?.state, 'running')
  await fixture.clock.run(200)
  assert.equal(fixture.task('t1')?.state, 'shutdown')
})

test('a task that is no longer in the catalog leaves no container and no record', async () => {
  const fixture = await startAgent()
  await fixture.assign('t1')
  fixture.engine.exit('c1', 1, 'no disk')
  await fixture.flush()
  assert.equal(fixture.task('t1')?.err, 'task: non-zero exit (1): no disk')
  await fixture.withdraw('t1')
  assert.equal(fixture.engine.containers.size, 0)
  assert.equal(fixture.task('t1'), null)
})

test('a task fails if its container is removed externally', async () => {
  const fixture = await startAgent()
  await fixture.assign('t1')
  fixture.engine.removeExternally('c1')
  await fixture.flush()
  assert.equal(fixture.task('t1')?.state, 'failed')
  assert.equal(fixture.task('t1')?.err, 'its container was removed outside of meshd')
})

test('rejects a task whose container cannot be created, with the reason', async () => {
  const fixture = await startAgent()
  fixture.engine.createFault = 'no such image: nginx'
  await fixture.assign('t1')
  assert.equal(fixture.task('t1')?.state, 'rejected')
  assert.equal(fixture.task('t1')?.err, 'no such image: nginx (on node host)')
})

test('a new daemon adopts running containers and removes orphans', async () => {
  const before = await startAgent()
  await before.assign('t1')
  await before.assign('t2', { Slot: 2 })
  await before.agent.stop()
  const { engine } = before
  engine.calls.length = 0

  const fixture = new AgentFixture(engine)
  fixture.isAccepting = false
  await fixture.start()
  assert.deepEqual(engine.calls, [], 'nothing changes before the catalog is read')
  const Status = { Timestamp: '2026-11-24T00:00:00Z', State: 'running' } as const
  await fixture.assign('t1', { Status })
  assert.deepEqual(fixture.states, ['running'])
  assert.equal(fixture.task('t1')?.serving, true)
  assert.deepEqual(engine.calls, ['stop c2 default default', 'remove c2'])
})

test('removes an orphan that the engine creates late for a previous daemon', async () => {
  const fixture = await startAgent()
  await fixture.assign('t1')
  const [container] = fixture.engine.containers.values()
  assert.ok(container !== undefined)
  const late = {
    ...container,
    state: { ...container.state, id: 'late', taskId: 't0', running: false },
  }
  fixture.engine.containers.set('late', late)
  await fixture.clock.run(61_000)
  assert.deepEqual([...fixture.engine.containers.keys()], ['c1'])
  assert.equal(fixture.task('t1')?.state, 'running')
})

test('a task that ended before is not run again by a new daemon', async () => {
  const fixture = await startAgent()
  const Status = { Timestamp: '2026-11-24T00:00:00Z', State: 'failed' } as const
  await fixture.assign('t1', { Status })
  assert.deepEqual(fixture.engine.calls, [])
  assert.equal(fixture.task('t1'), null)
})

test('reports the end of a task again to a cluster that has gone back to an earlier catalog', async () => {
  const fixture = await startAgent()
  for (const State of ['shutdown', 'running', 'running'] as const) {
    await fixture.assign('t1', { Status: { Timestamp: '2026-11-24T00:00:00Z', State } })
  }
  assert.deepEqual(fixture.states, ['shutdown'])
  assert.deepEqual(fixture.engine.calls, [])
})

test('reports an engine outage, and resyncs its tasks afterwards', async () => {
  const fixture = await startAgent()
  assert.equal(fixture.node()?.engineReady, true)
  assert.equal(fixture.node()?.description.Resources.NanoCPUs, 2e9)
  await fixture.assign('t1')
  fixture.engine.isUp = false
  await fixture.clock.run(6_000)
  assert.equal(fixture.node()?.engineReady, false)
  assert.match(fixture.node()?.message ?? '', /connection refused/)
  assert.equal(fixture.node()?.phase, undefined)
  assert.equal(fixture.node()?.description.Resources.NanoCPUs, 2e9, 'the description is kept')
  assert.equal(fixture.task('t1')?.serving, true, 'a running task keeps its routes')

  await fixture.assign('t2', { Slot: 2 })
  assert.equal(fixture.task('t2'), null)
  fixture.engine.exit('c1', 1)
  fixture.engine.isUp = true
  await fixture.clock.run(6_000)
  assert.equal(fixture.node()?.engineReady, true)
  assert.equal(fixture.task('t1')?.state, 'failed')
  assert.equal(fixture.task('t2')?.state, 'running')
})

const unreportedChanges: Record<string, [(engine: FakeEngine) => void, Partial<TaskRecord>]> = {
  'an exit': [(engine) => engine.exit('c1', 3), { state: 'failed', exitCode: 3 }],
  'a removal': [(engine) => engine.removeExternally('c1'), { state: 'failed' }],
  'a failed health check': [(engine) => engine.setHealth('c1', 'unhealthy'), { draining: true }],
  'a disconnect': [(engine) => engine.change('c1', { isDisconnected: true }), { draining: true }],
  'a pause': [(engine) => engine.change('c1', { paused: true }), { serving: false }],
  'a new address': [
    (engine) => engine.change('c1', { address: '10.0.0.9' }),
    { targets: { '80': '10.0.0.9' } },
  ],
}

for (const [name, [change, expected]] of Object.entries(unreportedChanges)) {
  test(`the periodic listing finds ${name} whose event was lost`, async () => {
    const fixture = await startAgent()
    await fixture.assign('t1')
    fixture.engine.isDroppingEvents = true
    change(fixture.engine)
    await fixture.flush()
    assert.equal(fixture.task('t1')?.serving, true)
    await fixture.clock.run(10_000)
    assert.partialDeepStrictEqual(fixture.task('t1'), expected)
  })
}

test('a process that has ended without an event is found by the next health check', async () => {
  const fixture = await startAgent()
  await fixture.assign('t1')
  fixture.engine.isDroppingEvents = true
  fixture.engine.exit('c1', 1)
  fixture.exited.add('c1')
  await fixture.clock.run(5000)
  assert.equal(fixture.task('t1')?.state, 'failed')
})

test('a reconnected event stream causes a listing, and only changed containers are inspected', async () => {
  const fixture = await startAgent()
  for (const Slot of [1, 2, 3]) await fixture.assign(`t${Slot}`, { Slot })
  fixture.engine.inspected.length = 0
  await fixture.clock.run(61_000)
  fixture.engine.isDroppingEvents = true
  fixture.engine.exit('c2', 1)
  fixture.engine.resumeEvents()
  await fixture.flush()
  assert.equal(fixture.task('t2')?.state, 'failed')
  await fixture.clock.run(60_000)
  assert.deepEqual(fixture.engine.inspected, ['c2'])
})

test('timeouts of one container delay only its task, which continues afterwards', async () => {
  const fixture = await startAgent()
  const whileBlocked = async (other: string, act: () => Promise<void>): Promise<void> => {
    fixture.engine.blocked.add('c1')
    await act()
    for (let second = 0; second < 60; second++) {
      assert.equal(fixture.node()?.engineReady, true)
      await fixture.clock.run(1_000)
    }
    await fixture.assign(other)
    assert.equal(fixture.task(other)?.state, 'running')
    fixture.engine.blocked.clear()
    await fixture.clock.run(2_000)
  }
  await whileBlocked('t2', () => fixture.assign('t1', { DesiredState: 'ready' }))
  assert.equal(fixture.task('t1')?.state, 'ready')
  await whileBlocked('t3', () => fixture.assign('t1'))
  assert.equal(fixture.task('t1')?.state, 'running')
  await whileBlocked('t4', () => fixture.assign('t1', { DesiredState: 'shutdown' }))
  assert.equal(fixture.task('t1')?.state, 'shutdown')
  await whileBlocked('t5', () => fixture.withdraw('t1'))
  const calls = fixture.engine.calls.filter((call) => call.includes('c1'))
  assert.deepEqual(calls, ['start c1', 'stop c1 default 3000', 'remove c1'])
})

test('reports a slow start, and does not start the container twice', async () => {
  const engine = new FakeEngine()
  const mounted = Promise.withResolvers<void>()
  const start = engine.start.bind(engine)
  engine.start = (id) => mounted.promise.then(() => start(id))
  const fixture = await startAgent(engine)
  await fixture.assign('t1')
  await fixture.clock.run(60_000)
  assert.match(fixture.task('t1')?.message ?? '', /a volume may be slow to mount/)
  engine.isUp = false
  await fixture.clock.run(6_000)
  engine.isUp = true
  await fixture.clock.run(6_000)
  mounted.resolve()
  await fixture.flush()
  assert.equal(fixture.task('t1')?.state, 'running')
  assert.deepEqual(engine.calls, ['create t1', 'start c1'])
})

test('an engine whose listing times out stays ready, and runs new tasks', async () => {
  const fixture = await startAgent()
  fixture.engine.list = () => Promise.reject(engineFault('engine/unreachable', 'no response'))
  await fixture.clock.run(60_000)
  await fixture.assign('t1')
  assert.deepEqual([fixture.node()?.engineReady, fixture.task('t1')?.state], [true, 'running'])
})

test('a container that appears after its task was rejected is removed with the task', async () => {
  const fixture = await startAgent()
  await fixture.assign('t1')
  fixture.engine.createFault = 'refused'
  await fixture.assign('t2', { Slot: 2 })
  const { request } = fixture.engine.containers.get('c1') ?? assert.fail()
  fixture.engine.createFault = null
  await fixture.engine.create({ ...request, taskId: 't2' })
  await fixture.clock.run(10_000)
  await fixture.withdraw('t2')
  assert.deepEqual([...fixture.engine.containers.keys()], ['c1'])
})

test('an exit with 0 that the engine caused is a failure, and the engine is checked at once', async () => {
  const fixture = await startAgent()
  await fixture.assign('t1')
  fixture.engine.describe = () => Promise.reject(engineFault('engine/unreachable', 'shutting down'))
  fixture.engine.change('c1', { running: false, exitCode: 0, isInterrupted: true })
  await fixture.flush()
  assert.equal(fixture.task('t1')?.state, 'failed')
  assert.match(fixture.task('t1')?.err ?? '', /stopped by a shutdown of the engine/)
  assert.equal(fixture.task('t1')?.errCode, 'interrupted')
  assert.equal(fixture.node()?.engineReady, false)
})

test('a container that was disconnected while no daemon ran is not adopted', async () => {
  const former = await startAgent()
  await former.assign('t1')
  await former.agent.stop()
  former.engine.change('c1', { isDisconnected: true, address: null })
  const fixture = await startAgent(former.engine)
  await fixture.assign('t1', { Status: { Timestamp: '2026-11-24T00:00:00Z', State: 'running' } })
  assert.equal(fixture.task('t1')?.err, 'its container was disconnected from the task network')
  assert.equal(fixture.task('t1')?.state, 'failed')
})

test('waits for an engine that is down at startup', async () => {
  const fixture = new AgentFixture()
  fixture.engine.isUp = false
  await fixture.start()
  await fixture.assign('t1')
  assert.equal(fixture.node()?.engineReady, false)
  fixture.engine.isUp = true
  await fixture.clock.run(10_000)
  assert.equal(fixture.task('t1')?.state, 'running')
})

test('an unhealthy container is drained and stopped, and its task fails', async () => {
  const fixture = await startAgent()
  await fixture.assign('t1')
  fixture.engine.setHealth('c1', 'healthy')
  await fixture.flush()
  fixture.engine.setHealth('c1', 'unhealthy')
  await fixture.flush()
  fixture.drains[0]?.resolve()
  await fixture.flush()
  assert.equal(fixture.task('t1')?.state, 'failed')
  assert.equal(fixture.task('t1')?.err, 'unhealthy container')
})

test('stop() drains and fails process tasks, and leaves Docker containers running', async () => {
  const process = await startAgent(new FakeEngine('process'))
  await process.assign('t1')
  const stopping = process.agent.stop()
  await process.flush()
  process.drains[0]?.resolve()
  await process.flush()
  await stopping
  assert.equal(process.task('t1')?.state, 'failed')
  assert.deepEqual(process.engine.calls.at(-1), 'stop c1 default 3000')

  const docker = await startAgent()
  await docker.assign('t1')
  await docker.agent.stop()
  assert.equal(docker.task('t1')?.serving, true)
  assert.ok(docker.engine.containers.get('c1')?.state.running)
})

test('a stopping node reports that at once, and accepts no new tasks', async () => {
  const fixture = await startAgent(new FakeEngine('process'))
  await fixture.assign('t1')
  const stopping = fixture.agent.stop()
  await fixture.flush()
  const status = fixture.node()
  assert.deepEqual(
    [status?.engineReady, status?.phase, fixture.task('t1')?.draining],
    [false, 'stopping', true],
  )
  await fixture.assign('t2')
  assert.equal(fixture.task('t2'), null)
  // A later change of the engine or the ingress does not make the node ready again.
  fixture.agent.status.setIngress({
    ingressReady: false,
    ingressEngine: 'epoll',
    portConflicts: {},
  })
  await fixture.clock.run(60_000)
  assert.equal(fixture.node()?.engineReady, false)
  fixture.drains[0]?.resolve()
  await stopping
})

test('a leaving node removes its containers, and keeps their final records', async () => {
  const fixture = await startAgent()
  await fixture.assign('t1')
  const retiring = fixture.agent.retire()
  await fixture.flush()
  assert.equal(fixture.node()?.engineReady, false)
  assert.equal(fixture.task('t1')?.draining, true)
  fixture.drains[0]?.resolve()
  await fixture.flush()
  await retiring
  assert.equal(fixture.engine.containers.size, 0)
  assert.deepEqual([fixture.task('t1')?.state, fixture.task('t1')?.serving], ['shutdown', false])
})

test("the node's record has the port conflicts and the I/O engine of its ingress", async () => {
  const fixture = await startAgent()
  fixture.agent.status.setIngress({
    ingressReady: true,
    ingressEngine: 'epoll',
    portConflicts: { '80': 'in use' },
  })
  assert.equal(fixture.node()?.ingressReady, true)
  assert.equal(fixture.node()?.ingressEngine, 'epoll')
  assert.deepEqual(fixture.node()?.portConflicts, { '80': 'in use' })
})

test('reports pull progress once a second, and cancels the pull on shutdown', async () => {
  const engine = new FakeEngine()
  const asContract: ContainerEngine = engine
  let captured: CreateObserver | undefined
  asContract.create = (_request, observer) => {
    captured = observer
    return new Promise((_resolve, reject) => {
      observer?.signal.addEventListener('abort', () => {
        reject(engineFault('engine/refused', 'cancelled'))
      })
    })
  }
  const fixture = await startAgent(engine)
  await fixture.assign('t1')
  captured?.onProgress('pulling nginx: 1 of 3 layers')
  captured?.onProgress('pulling nginx: 2 of 3 layers')
  assert.equal(fixture.task('t1')?.message, 'pulling nginx: 1 of 3 layers')
  await fixture.clock.run(1_000)
  captured?.onProgress('pulling nginx: 3 of 3 layers')
  assert.equal(fixture.task('t1')?.message, 'pulling nginx: 3 of 3 layers')
  await fixture.assign('t1', { DesiredState: 'shutdown' })
  assert.equal(captured?.signal.aborted, true)
  assert.equal(fixture.task('t1')?.state, 'shutdown')
})

test('the error of a task has the reason of any fault, the node, and then the hint', async () => {
  const engine = new FakeEngine()
  engine.create = () => Promise.reject(copyFault('no space', dataRemedies.freeSpace))
  const fixture = await startAgent(engine)
  await fixture.assign('t1')
  assert.equal(fixture.task('t1')?.err, 'no space (on node host) (try: free some space)')
})

test('retries a pull from an unreachable registry, and reports the wait', async () => {
  const engine = new FakeEngine()
  let isSilent = true
  const create = engine.create.bind(engine)
  engine.create = (request) =>
    isSilent
      ? Promise.reject(engineFault('engine/registry-silent', 'connection refused'))
      : create(request)
  const fixture = await startAgent(engine)
  await fixture.assign('t1')
  const waiting = fixture.task('t1')
  assert.deepEqual(
    [waiting?.state, waiting?.message, waiting?.err],
    ['preparing', 'retrying in 1 s', 'connection refused (on node host)'],
  )
  isSilent = false
  await fixture.clock.run(1_000)
  await fixture.flush()
  assert.deepEqual([fixture.task('t1')?.state, fixture.task('t1')?.err], ['running', ''])
})

/** Calls `onCall` before each call of a method of the engine, with the number of earlier calls. */
function before(
  engine: FakeEngine,
  method: 'start' | 'inspect',
  onCall: (id: string, earlier: number) => void,
): void {
  const original = engine[method].bind(engine)
  let calls = 0
  const wrapped = async (id: string): Promise<unknown> => {
    onCall(id, calls++)
    return original(id)
  }
  Object.assign(engine, { [method]: wrapped })
}

test('a container that is pruned between its creation and its start is created again', async () => {
  for (const method of ['inspect', 'start'] as const) {
    const fixture = await startAgent()
    before(fixture.engine, method, (id) => id === 'c1' && fixture.engine.containers.delete(id))
    await fixture.assign('t1')
    await fixture.clock.run(100)
    assert.deepEqual(fixture.engine.calls, ['create t1', 'create t1', 'start c2'], method)
    assert.equal(fixture.task('t1')?.state, 'running')
    assert.ok(!fixture.states.includes('failed'))
  }
})

test('a task whose container is pruned before every start fails in the end', async () => {
  const fixture = await startAgent()
  before(fixture.engine, 'start', (id) => fixture.engine.removeExternally(id))
  await fixture.assign('t1')
  await fixture.clock.run(1000)
  assert.match(fixture.task('t1')?.err ?? '', /removed outside of meshd/)
  assert.equal(fixture.engine.calls.length, 101)
})

test('a start is repeated if its network was pruned, but not without end', async () => {
  for (const [failures, state] of [
    [2, 'running'],
    [Infinity, 'failed'],
  ] as const) {
    const fixture = await startAgent()
    before(fixture.engine, 'start', (_id, earlier) => {
      if (earlier < failures) throw engineFault('engine/no-such-container', 'network n not found')
    })
    await fixture.assign('t1')
    await fixture.clock.run(100)
    assert.equal(fixture.task('t1')?.state, state)
  }
})

test('a longer mesh.drain of the service applies to a task that was created without it', async () => {
  const fixture = new AgentFixture(undefined, { serviceDrainMs: () => 120_000 })
  await fixture.start()
  await fixture.assign('t1')
  await fixture.assign('t1', { DesiredState: 'shutdown' })
  assert.equal(fixture.drains[0]?.deadlineMs, 120_000)
})
