import assert from 'node:assert/strict'
import { once } from 'node:events'
import { get, type IncomingMessage } from 'node:http'
import { test } from 'node:test'
import { draftOneOff } from '#api/task-sessions/create-one-off.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { Revision } from '#mesh/base/revision.ts'
import type { MemberState } from '#mesh/membership/types.ts'
import type { ObservedKey } from '#model/observed.ts'
import { oneOffsOf, serviceByName } from '#model/service.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { nextEvent, readWatch } from '#test/support/dashboard-session.ts'
import { waitFor } from '#test/support/eventually.ts'
import { fullSpec, webSpec, type RenderedService } from '../service-spec.ts'

const speedup = 20

/** Starts an API whose observed state has revisions, and whose stream runs 20 times as fast. */
async function startWatchedApi() {
  const state = { revision: new Revision<ObservedKey>(), reads: 0 }
  let server: ApiServer | null = null
  const started = await startApi({
    clock: {
      ...systemClock,
      monotonicMs: () => systemClock.monotonicMs() * speedup,
      after: (ms, action) => systemClock.after(ms === 500 ? ms / speedup : ms, action),
    },
    view() {
      assert.ok(server)
      state.reads++
      const { catalog, observed } = server.mesh.view()
      return { catalog, observed: { ...observed, revision: state.revision } }
    },
  })
  server = started
  return Object.assign(started, {
    state,
    setMember(node: NodeId, to: MemberState): void {
      started.mesh.setMember(node, to)
      state.revision = state.revision.after([{ map: 'members', node }])
    },
    async watch() {
      const req = get({ socketPath: started.socketPath, path: '/mesh/watch', agent: false })
      const [res] = (await once(req, 'response')) as [IncomingMessage]
      return readWatch(res.on('error', () => {}))
    },
    async scale(Replicas: number): Promise<void> {
      const { Version, Spec } = (await started.call('GET', '/services/web')).json as RenderedService
      const spec = { ...Spec, Mode: { Replicated: { Replicas } } }
      const path = `/services/web/update?version=${Version.Index}`
      assert.equal((await started.call('POST', path, spec)).status, 200)
    },
  })
}

test('sends a snapshot, and then only the objects that changed', async () => {
  await using server = await startWatchedApi()
  const stream = await server.watch()
  const { name, data } = await nextEvent(stream)
  assert.equal(name, 'snapshot')
  assert.deepEqual([data.Services, data.Tasks, data.Networks], [[], [], []])
  assert.deepEqual(data.Nodes?.map((node) => `${node.Name} ${node.ManagerStatus}`).toSorted(), [
    'n1 leader',
    'n2 reachable',
    'n3 reachable',
  ])
  await server.call('POST', '/services/create', fullSpec)
  assert.equal((await nextEvent(stream)).data.Tasks?.[0]?.MemoryBytes, 5_242_880)
  await server.call('POST', '/services/create', webSpec)
  const [web] = (await nextEvent(stream)).data.Services ?? []
  assert.deepEqual(web?.Ports, [
    { PublishedPort: 8080, TargetPort: 80, Protocol: 'tcp', Mode: 'tcp' },
  ])

  await server.scale(2)
  const scaled = await nextEvent(stream)
  assert.equal(scaled.name, 'delta')
  assert.deepEqual(Object.keys(scaled.data), ['Tasks', 'Services'])
  const { Tasks = [], Services = [] } = scaled.data
  assert.deepEqual(
    Tasks.map((task) => task.Slot),
    [2],
  )
  assert.deepEqual(
    Services.map((one) => [one.Name, one.RunningTasks, one.UpToDateTasks]),
    [['web', 2, 2]],
  )

  await server.call('DELETE', '/services/web')
  const { Removed = [] } = (await nextEvent(stream)).data
  assert.equal(Removed.length, 3)
  assert.ok(Removed.includes(web?.ID ?? '') && Removed.includes(Tasks[0]?.ID ?? ''))
  assert.equal((await stream.next()).value?.name, ': heartbeat')
})

test('reports a lost node with the counts of its services, and a lost quorum', async () => {
  await using server = await startWatchedApi()
  await server.call('POST', '/services/create', fullSpec)
  const stream = await server.watch()
  assert.equal((await nextEvent(stream)).data.Cluster?.HasQuorum, true)
  server.setMember(server.mesh.nodeIds[1] as NodeId, 'dead')
  const { Nodes, Services } = (await nextEvent(stream)).data
  assert.deepEqual(
    Nodes?.map((node) => [node.Name, node.State]),
    [['n2', 'down']],
  )
  assert.equal(Services?.[0]?.RunningTasks, 1)
  server.mesh.leaderId = null
  assert.equal((await nextEvent(stream)).data.Cluster?.HasQuorum, false)
})

test('a job has the state of its latest run', async () => {
  await using server = await startWatchedApi()
  const job = { TaskTemplate: { ContainerSpec: { Image: 'img:1' } }, Mode: { ReplicatedJob: {} } }
  await server.call('POST', '/services/create', { ...job, Name: 'migrate' })
  const { data } = await nextEvent(await server.watch())
  assert.match(data.Services?.[0]?.Job?.State ?? '', /^(?:running|completed)$/)
})

test('holds no environment value, argument, label or key', async () => {
  await using server = await startWatchedApi()
  const Labels = { password: 'hunter2', 'com.docker.stack.namespace': 'shop' }
  const ContainerSpec = { Image: 'img:1', Env: ['A=hunter2'], Args: ['hunter2'], Labels }
  await server.call('POST', '/networks/create', { Name: 'back', Driver: 'overlay', Labels })
  const TaskTemplate = { ContainerSpec, Networks: [{ Target: 'back' }] }
  await server.call('POST', '/services/create', { ...webSpec, Labels, TaskTemplate })
  await server.scale(2)
  const { data } = await nextEvent(await server.watch())
  const [service] = data.Services ?? []
  const [network] = data.Networks ?? []
  assert.deepEqual([service?.Stack, network?.Stack, data.Tasks?.length], ['shop', 'shop', 2])
  assert.deepEqual(Object.keys(service?.VirtualIPs ?? {}), [network?.ID])
  assert.doesNotMatch(JSON.stringify(data), /hunter2|KEY/)
})

test('a client that does not read gets one merged delta later, and a snapshot if it is too far behind', async () => {
  await using server = await startWatchedApi()
  const Image = 'a'.repeat(200)
  const TaskTemplate = { ContainerSpec: { Image } }
  const Mode = { Replicated: { Replicas: 2000 } }
  await server.call('POST', '/services/create', { ...webSpec, TaskTemplate, Mode })
  // The snapshot is larger than the socket's buffer, so the stream waits inside it.
  const stream = await server.watch()
  for (const count of [2001, 2002, 2003]) await server.scale(count)
  const snapshot = await nextEvent(stream)
  assert.equal(snapshot.data.Tasks?.length, 2000)
  assert.ok(JSON.stringify(snapshot.data).length / 2000 - Image.length < 260)
  assert.equal((await nextEvent(stream)).data.Tasks?.length, 3)
  server.state.revision = new Revision()
  const again = await nextEvent(stream)
  assert.deepEqual([again.name, again.data.Tasks?.length], ['snapshot', 2003])
})

test('ends when the node is demoted, and does no work after a client has left', async () => {
  await using server = await startWatchedApi()
  const left = await server.watch()
  await nextEvent(left)
  await left.return()
  await waitFor(
    'the view is no longer read',
    async () => {
      const { reads } = server.state
      await new Promise((resolve) => setTimeout(resolve, 100))
      return server.state.reads === reads
    },
    20_000,
  )
  const stream = await server.watch()
  server.mesh.role = 'worker'
  assert.equal((await Array.fromAsync(stream))[0]?.name, 'snapshot')
  assert.equal((await server.call('GET', '/mesh/watch')).status, 503)
})

test('sends neither a one-off nor its task', async () => {
  await using server = await startWatchedApi()
  await server.call('POST', '/services/create', webSpec)
  const stream = await server.watch()
  await nextEvent(stream)

  const view = server.mesh.view()
  const web = serviceByName(view.catalog, 'web') ?? assert.fail()
  const draft = draftOneOff({ view, nowMs: Date.now() }, web, { Cmd: ['sh'] }, 'a'.repeat(25))
  server.mesh.apply(draft.changes)
  const [{ id, body } = assert.fail()] = oneOffsOf(server.mesh.view().catalog, web.id)
  server.mesh.putTask('t'.repeat(25), id, { OneOff: body.OneOff ?? assert.fail() })
  await server.scale(2)

  for (const { data } of [await nextEvent(stream), await nextEvent(await server.watch())]) {
    assert.deepEqual(
      data.Services?.map(({ Name }) => Name),
      ['web'],
    )
    assert.ok(data.Tasks?.every(({ ServiceID }) => ServiceID === web.id))
  }
})
