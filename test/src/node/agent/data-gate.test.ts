import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Mount } from '#model/container-spec.ts'
import type { Task } from '#model/docker.ts'
import type { Volume } from '#model/volumes/volume.ts'
import { nodeId } from '#mesh/base/ids.ts'
import { startAgent, type AgentFixture } from './agent-fixture.ts'

const dataMount: Mount = { Type: 'volume', Source: 'data', Target: '/data' }
const writer = (fields: Partial<Task> = {}, mount = dataMount): Partial<Task> => ({
  Spec: { ContainerSpec: { Image: 'db', Mounts: [mount] } },
  ...fields,
})
const kept = (fields: Partial<Task> = {}): Partial<Task> =>
  writer({ KeptVolumes: ['v1'], ...fields })
const volume: Volume = { Name: 'data', Home: nodeId('n1'), Epoch: 2, Services: ['web'] }
const marker = { id: 'v1', epoch: 2 }
/** What the fake disk derives from the first secret that a home adds to a marker. */
const proof = { key: '1'.padStart(43, '0'), signature: '' }

async function atHome(data = 'rows'): Promise<AgentFixture> {
  const fixture = await startAgent()
  fixture.engine.disk.volumes.set('data', { data, marker, proof })
  await fixture.setVolume('v1', volume)
  return fixture
}

async function finishDrains(fixture: AgentFixture): Promise<void> {
  for (const { resolve } of fixture.drains) resolve()
  await fixture.clock.run(3000)
}

const verbs = ({ engine }: AgentFixture): string[] =>
  engine.calls.map((call) => call.split(' ', 2).join(' '))

test('a new home creates and marks the volume, and starts the task once the leader knows', async () => {
  const fixture = await startAgent()
  await fixture.setVolume('v1', { ...volume, Setup: 'as-is' })
  await fixture.assign('t1', kept())
  assert.deepEqual(fixture.records.get('volume/data'), {
    exists: true,
    hasData: false,
    marker,
    proof,
  })
  assert.deepEqual(verbs(fixture), [])
  await fixture.setVolume('v1', volume)
  assert.equal(fixture.task('t1')?.state, 'running')
})

test('a task waits for the disk of its volume, and starts once that is mounted', async () => {
  const fixture = await atHome()
  fixture.engine.disk.unmount('data')
  await fixture.assign('t1', kept())
  await fixture.clock.run(60_000)
  assert.deepEqual(verbs(fixture), [])
  assert.match(
    fixture.task('t1')?.err ?? '',
    /volume data is empty.*mount its disk.*volume inspect data/,
  )
  fixture.engine.disk.mount('data')
  await fixture.clock.run(3000)
  assert.equal(fixture.task('t1')?.state, 'running')
})

test('a survey is answered from a new look at the disk', async () => {
  const fixture = await startAgent()
  fixture.engine.disk.volumes.set('data', { data: 'rows' })
  await fixture.setVolume('v1', { ...volume, Home: null })
  const expected = { exists: true, hasData: true, surveys: ['v1'], writtenAtMs: {} }
  assert.deepEqual(fixture.records.get('volume/data'), expected)
})

for (const [state, content, text] of [
  ['deleted', undefined, /volume data was deleted \(try: /],
  ['created again', { data: '' }, /volume data was deleted and created again/],
  ['of an earlier epoch', { data: 'old', marker: { id: 'v1', epoch: 1 } }, /has older data/],
] as const) {
  test(`no container is created on a volume that is ${state}`, async () => {
    const fixture = await atHome()
    fixture.engine.disk.remove('data')
    if (content !== undefined) fixture.engine.disk.volumes.set('data', content)
    await fixture.assign('t1', kept())
    await fixture.clock.run(60_000)
    assert.deepEqual(verbs(fixture), [])
    assert.match(fixture.task('t1')?.err ?? '', text)
    await fixture.assign('t1', kept({ DesiredState: 'shutdown' }))
    assert.equal(fixture.task('t1')?.state, 'shutdown')
  })
}

test('a volume that is deleted during the image pull starts no container', async () => {
  const fixture = await atHome()
  const create = fixture.engine.create.bind(fixture.engine)
  fixture.engine.create = (request) => {
    fixture.engine.disk.remove('data')
    return create(request)
  }
  await fixture.assign('t1', kept())
  await fixture.clock.run(10_000)
  assert.deepEqual(verbs(fixture), ['create t1'])
  assert.match(fixture.task('t1')?.err ?? '', /deleted and created again/)
  await fixture.assign('t1', kept({ DesiredState: 'shutdown' }))
  await fixture.clock.run(3000)
  assert.deepEqual([verbs(fixture), fixture.task('t1')?.state], [['create t1'], 'shutdown'])
})

test('a task starts only when the earlier container of its slot has stopped', async () => {
  const fixture = await startAgent()
  const bind: Mount = { Type: 'bind', Source: '/srv', Target: '/data' }
  await fixture.assign('t1', writer({}, bind))
  await fixture.assign('t1', writer({ DesiredState: 'shutdown' }, bind))
  await fixture.assign('t2', writer({}, bind))
  await fixture.assign('t3', writer({ Slot: 2 }, bind))
  assert.deepEqual([fixture.task('t2')?.state, fixture.task('t3')?.state], ['ready', 'running'])
  assert.match(fixture.task('t2')?.err ?? '', /waiting until task t1 has stopped: it uses \/srv/)
  await finishDrains(fixture)
  assert.deepEqual(verbs(fixture).slice(-2), ['stop c1', 'start c2'])
  assert.deepEqual([fixture.task('t2')?.state, fixture.task('t2')?.err], ['running', ''])
})

test('a start-first successor runs beside a task that is not asked to stop', async () => {
  const fixture = await atHome()
  await fixture.assign('t1', kept())
  await fixture.assign('t2', kept())
  assert.deepEqual([fixture.task('t1')?.state, fixture.task('t2')?.state], ['running', 'running'])
})

test('an empty volume gets no copy-up while the container of a removed service runs', async () => {
  const fixture = await atHome('')
  await fixture.assign('t1', kept())
  await fixture.withdraw('t1')
  await fixture.assign('t2', kept({ ServiceID: 's2' }))
  await finishDrains(fixture)
  const calls = verbs(fixture).filter((call) => call !== 'remove c1')
  assert.deepEqual(calls, ['create t1', 'start c1', 'stop c1', 'create t2', 'start c2'])
})

test('after a restart of the daemon, a task waits for an orphan on its volume', async () => {
  const before = await atHome()
  await before.assign('t1', kept())
  await before.agent.stop()
  before.engine.blocked.add('c1')
  const fixture = await startAgent(before.engine)
  await fixture.setVolume('v1', volume)
  await fixture.assign('t2', kept({ ServiceID: 's2' }))
  await fixture.clock.run(30_000)
  assert.equal(fixture.task('t2')?.state, 'ready')
  fixture.engine.blocked.clear()
  await fixture.clock.run(11_000)
  const calls = verbs(fixture).filter((call) => call !== 'remove c1')
  assert.deepEqual(calls.slice(-2), ['stop c1', 'start c2'])
})

test('a node that sees another home stops its task without a drain, and keeps its copy', async () => {
  const fixture = await atHome()
  await fixture.assign('t1', kept())
  await fixture.setVolume('v1', { ...volume, Home: nodeId('n2'), Epoch: 3 })
  assert.equal(fixture.task('t1')?.state, 'shutdown')
  assert.deepEqual(fixture.engine.disk.volumes.get('data'), { data: 'rows', marker, proof })
})

for (const [state, stop] of Object.entries({
  'is to shut down': (it: AgentFixture) => it.assign('t1', kept({ DesiredState: 'shutdown' })),
  'was deleted': (it: AgentFixture) => it.withdraw('t1'),
})) {
  test(`a task that ${state} drains only while its node is the home`, async () => {
    const fixture = await atHome()
    await fixture.assign('t1', kept())
    await stop(fixture)
    assert.deepEqual([fixture.drains.length, verbs(fixture).includes('stop c1')], [1, false])
    await fixture.setVolume('v1', { ...volume, Home: nodeId('n2'), Epoch: 3 })
    assert.ok(verbs(fixture).includes('stop c1'))
  })
}

test('an empty start sets the data aside once, when no container uses it', async () => {
  const fixture = await atHome()
  const { disk } = fixture.engine
  await fixture.assign('t1', kept())
  await fixture.setVolume('v1', { ...volume, Epoch: 3, Setup: 'empty' })
  await fixture.assign('t1', kept({ DesiredState: 'shutdown' }))
  assert.deepEqual(disk.replaced, [])
  await finishDrains(fixture)
  disk.ensure('data').data = 'new rows'
  await fixture.clock.run(60_000)
  assert.deepEqual([disk.replaced, disk.ensure('data').marker?.epoch], [['rows'], 3])
})

for (const [owner, step] of [
  ['swarm', 'meshctl swarm import'],
  ['compose', 'docker compose down'],
  [undefined, 'docker stop old-db'],
] as const) {
  test(`a first task waits for another writer, and names ${step}`, async () => {
    const fixture = await atHome()
    await fixture.setVolume('v1', { ...volume, StartedServices: [] })
    fixture.engine.disk.foreignWriters.set('data', [{ name: 'old-db', owner }])
    await fixture.assign('t1', kept())
    await fixture.clock.run(60_000)
    assert.deepEqual(verbs(fixture), [])
    assert.match(
      fixture.task('t1')?.err ?? '',
      new RegExp(`^container old-db writes to data .*${step}.*--accept writer:old-db`),
    )
    fixture.engine.disk.foreignWriters.clear()
    await fixture.clock.run(3000)
    assert.equal(fixture.task('t1')?.state, 'running')
  })
}

test('a restart does not wait for another writer', async () => {
  const fixture = await atHome()
  await fixture.setVolume('v1', { ...volume, StartedServices: ['web'] })
  fixture.engine.disk.foreignWriters.set('data', [{ name: 'helper' }])
  await fixture.assign('t1', kept({ ServiceID: 'web' }))
  assert.equal(fixture.task('t1')?.state, 'running')
})
