// What `stack deploy` says about tasks that fit no node, and how many requests that takes.
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { deleteChange, updateChange } from '#model/catalog-object.ts'
import { tasksOf } from '#model/task.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl, type FakeIoOptions } from '#test/support/fakes/fake-io.ts'

const explanation = 'GET /services/{}/explanation'
const unplaceable = { image: 'i', deploy: { placement: { constraints: ['node.role==worker'] } } }

/** Starts a cluster for a stack with the service `web`, which runs, and with the `pending` services. */
async function start(t: TestContext, pending: readonly string[]) {
  const server = await startApi()
  t.after(() => server[Symbol.asyncDispose]())
  for (const name of pending) server.mesh.pendingServices.set(`s_${name}`, 'no suitable node')
  const services = Object.fromEntries(pending.map((name) => [name, unplaceable]))
  const input = JSON.stringify({ services: { web: { image: 'i' }, ...services } })

  const deploy = (flags: readonly string[] = [], options: FakeIoOptions = {}) =>
    meshctl(server.socketPath, ['stack', 'deploy', '--timeout=7s', ...flags, '-c', '-', 's'], {
      input,
      hasVirtualTime: true,
      ...options,
    })
  return { mesh: server.mesh, deploy }
}

test('a deploy says once why a task is pending, and its timeout has the hint', async (t) => {
  const { deploy } = await start(t, ['db'])
  for (const isTerminal of [false, true]) {
    const { code, out, err } = await deploy([], { isTerminal })
    assert.equal(code, 6)
    assert.deepEqual(out.match(/s_\w+: tasks are waiting.*/g), [
      's_db: tasks are waiting for a node:',
    ])
    assert.match(out, / \* 3 nodes: constraint node\.role==worker not satisfied\n/)
    const [, hint] = /hint: (.+)\n/.exec(out) ?? assert.fail(out)
    assert.ok(err.endsWith(`why: 0/1 running: no suitable node\ntry: ${hint}\n`), err)
  }

  const quiet = await deploy(['--quiet'])
  assert.equal(quiet.out, '')
  assert.match(quiet.err, /\ntry: .*constraint/)
})

test('the timeout of a task that has got a node has no hint of the scheduler', async (t) => {
  const { mesh, deploy } = await start(t, ['db'])
  const onOutput = (text: string): void => {
    if (!text.startsWith('hint: ')) return
    const { id, body } = tasksOf(mesh.view().catalog).find((it) => !it.node) ?? assert.fail()
    const Status = { Timestamp: body.Status.Timestamp, State: 'preparing' }
    const object = mesh.view().catalog.get('task', id) ?? assert.fail()
    mesh.apply([updateChange(object, { ...body, NodeID: mesh.self, Status })])
  }
  const { out, err } = await deploy([], { onOutput })
  assert.match(out, /tasks are waiting for a node/)
  assert.match(err, /why: 0\/1 running\ntry: meshctl service ps --no-trunc s_db\n/)
})

test('a deploy says why a global job has no task', async (t) => {
  const { mesh, deploy } = await start(t, ['job'])
  const job = { ...unplaceable, deploy: { ...unplaceable.deploy, mode: 'global-job' } }
  // The orchestrator creates no task for a node that does not fit.
  const onSleep = (): void => {
    const changes = tasksOf(mesh.view().catalog).map(({ id }) => deleteChange('task', id, null))
    if (changes.length > 0) mesh.apply(changes)
  }

  const { code, out, err } = await deploy([], {
    input: JSON.stringify({ services: { job } }),
    onSleep,
  })
  assert.equal(code, 6)
  assert.match(
    out,
    /s_job: tasks are waiting for a node:\n \* 3 nodes: constraint node\.role==worker/,
  )
  assert.match(err, /\ntry: .*constraint/)
})

test('a poll asks about at most one pending service, and about each only once', async (t) => {
  const pending = ['a', 'b', 'c', 'd', 'e', 'f']
  const { deploy } = await start(t, pending)
  const { mock } = t.mock.method(MeshClient.prototype, 'call')
  const polls: unknown[][] = []
  const onSleep = (): void => {
    polls.push(mock.calls.map((call) => call.arguments[0]))
    mock.resetCalls()
  }
  const { out } = await deploy([], { onSleep })
  assert.equal(out.match(/tasks are waiting for a node/g)?.length, pending.length)

  // The first poll also has the requests of the plan and the release.
  const reads = 'GET /mesh/releases/{}/progress,GET /services,GET /tasks,GET /tasks'
  const byRequests = Map.groupBy(polls.slice(1), String)
  assert.deepEqual([...byRequests.keys()], [reads, `${reads},${explanation}`])
  assert.equal(byRequests.get(`${reads},${explanation}`)?.length, pending.length)
})

test('a deploy goes on if the scheduler cannot be asked', async (t) => {
  const { deploy } = await start(t, ['db'])
  const call = Reflect.get(MeshClient.prototype, 'call') as (...args: unknown[]) => unknown
  let asked = 0
  t.mock.method(MeshClient.prototype, 'call', function (this: unknown, ...args: unknown[]) {
    if (args[0] !== explanation) return call.apply(this, args)
    asked++
    return call.call(this, explanation, 'removed')
  })
  const { code, err } = await deploy()
  assert.deepEqual([code, asked], [6, 1])
  assert.match(err, /why: 0\/1 running: no suitable node\ntry: meshctl service ps/)
})

test('while one service is busy, the unchanged ones are read only at the start and at the end', async (t) => {
  const { mesh, deploy } = await start(t, [])
  const idle = Object.fromEntries(['a', 'b', 'c'].map((name) => [name, { image: 'i' }]))
  assert.equal((await deploy([], { input: JSON.stringify({ services: idle }) })).code, 0)

  mesh.pendingServices.set('s_db', 'no suitable node')
  const listing = t.mock.method(MeshClient.prototype, 'services')
  const input = JSON.stringify({ services: { ...idle, db: unplaceable } })
  let polls = 0
  const onSleep = (): void => {
    if (++polls === 250) mesh.leaderAheadMs = 61_000
  }
  assert.equal((await deploy(['--timeout=60s'], { input, onSleep })).code, 6)
  const sizes = await Promise.all(listing.mock.calls.map(async (it) => (await it.result)?.length))
  assert.deepEqual([sizes.at(-2), sizes.at(-1)], [1, 4])
  assert.ok(sizes.filter((size) => size === 1).length > 0.8 * sizes.length, sizes.join())
})
