import assert from 'node:assert/strict'
import { request } from 'node:http'
import { test } from 'node:test'
import type { StoredObject } from '#mesh/catalog/types.ts'
import { EventJournal, type ClusterEvent } from '#api/recorders/journal.ts'
import type { Caller } from '#api/server/deps.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { webSpec } from '../service-spec.ts'
import { userCallerOf } from '../user-caller.ts'

interface Stream {
  /** Resolves with the next event. */
  next(): Promise<ClusterEvent>
  close(): void
  readonly closed: Promise<void>
}

/** Opens `/events`, and resolves when the response headers arrive. */
function openEvents(server: ApiServer, query = ''): Promise<Stream> {
  const lines: string[] = []
  const waiting: ((line: string) => void)[] = []
  let rest = ''
  return new Promise((resolve, reject) => {
    const path = `/v1.50/events${query}`
    const req = request({ socketPath: server.socketPath, path, agent: false }, (res) => {
      res.on('data', (chunk: Buffer) => {
        const parts = (rest + chunk.toString()).split('\n')
        rest = parts.pop() ?? ''
        for (const line of parts) {
          const waiter = waiting.shift()
          if (waiter === undefined) lines.push(line)
          else waiter(line)
        }
      })
      resolve({
        next: async () => {
          const line = lines.shift() ?? (await new Promise<string>((take) => waiting.push(take)))
          return JSON.parse(line) as ClusterEvent
        },
        close: () => req.destroy(),
        closed: new Promise((done) => res.once('close', () => done())),
      })
    })
    req.once('error', reject)
    req.end()
  })
}

test('streams the creation, update and removal of a service', async () => {
  await using server = await startApi()
  const stream = await openEvents(server, '?filters={"type":["service"]}')
  const { json } = await server.call('POST', '/services/create', webSpec)
  const { ID } = json as { ID: string }
  const created = await stream.next()
  assert.deepEqual([created.Type, created.Action, created.Actor.ID], ['service', 'create', ID])
  assert.equal(created.Actor.Attributes['name'], 'web')
  const spec = { ...webSpec, Mode: { Replicated: { Replicas: 3 } } }
  const { json: current } = await server.call('GET', '/services/web')
  const version = (current as { Version: { Index: number } }).Version.Index
  await server.call('POST', `/services/web/update?version=${version}`, spec)
  const updated = await stream.next()
  assert.deepEqual(updated.Actor.Attributes, {
    name: 'web',
    'replicas.old': '1',
    'replicas.new': '3',
  })
  await server.call('DELETE', '/services/web')
  assert.equal((await stream.next()).Action, 'remove')
  stream.close()
})

test('ends a stream at until, and unsubscribes when the client disconnects', async () => {
  await using server = await startApi()
  const ended = await openEvents(server, '?until=1')
  await ended.closed
  const abandoned = await openEvents(server)
  assert.equal(server.events.watcherCount, 1)
  abandoned.close()
  await abandoned.closed
  while (server.events.watcherCount > 0) await new Promise((resolve) => setImmediate(resolve))
})

function nodeObject(id: string, availability: string, version: number): StoredObject {
  const Spec = { Role: 'worker', Availability: availability }
  const body = { Spec, Description: { Hostname: id }, Status: { State: 'ready' } }
  return { kind: 'node', id, claims: [], body, version, createdAtMs: 0, updatedAtMs: 5000 }
}

test('a catalog reset produces events only for the differences', () => {
  const journal = new EventJournal()
  const reset = (upserts: StoredObject[]): ClusterEvent[] =>
    journal.read({ index: 1, reset: true, upserts, removals: [] }, 9000)
  const kept = nodeObject('kept', 'active', 1)
  const before = [kept, nodeObject('a', 'active', 1), nodeObject('b', 'active', 1)]
  assert.deepEqual(reset(before), [])
  const events = reset([kept, nodeObject('b', 'drain', 2), nodeObject('c', 'active', 3)])
  assert.deepEqual(
    events.map(({ Action, Actor, time }) => [Action, Actor.ID, time]),
    [
      ['remove', 'a', 9],
      ['update', 'b', 5],
      ['create', 'c', 5],
    ],
  )
})

const eventNames = async (server: ApiServer, query: string): Promise<string[]> => {
  const { text } = await server.call('GET', `/events?${query}`)
  const events = text.split('\n').filter((line) => line !== '')
  return events.map((line) => {
    const { Type, Action, Actor } = JSON.parse(line) as ClusterEvent
    return `${Type} ${Action} ${Actor.Attributes['name']}`
  })
}

test('replays past events, selected by time and filter', async () => {
  await using server = await startApi()
  await server.call('POST', '/services/create', webSpec)
  await server.call('DELETE', '/services/web')
  const now = (Date.now() / 1000 + 0.05).toFixed(3)
  const services = 'filters={"type":["service"]}'
  assert.deepEqual(await eventNames(server, `until=${now}&${services}`), [
    'service create web',
    'service remove web',
  ])
  assert.deepEqual(await eventNames(server, `since=${now}&until=${now}`), [])
  const [id] = server.mesh.view().catalog.list('task')
  assert.equal(id, undefined)
  const tasks = await eventNames(server, `since=1&until=${now}&filters={"service":["web"]}`)
  assert.equal(tasks.length, 4)
  assert.match(tasks[1] ?? '', /^task create web\.1\./)
  assert.match(tasks[3] ?? '', /^task remove web\.1\./)
  assert.equal((await server.call('GET', '/events?since=x')).status, 400)
})

const taskObject = (version: number, State: string, Err: string, ExitCode = 0): StoredObject => ({
  kind: 'task',
  id: 't1',
  claims: [],
  version,
  createdAtMs: 0,
  updatedAtMs: 5000,
  body: {
    ServiceID: 's1',
    ServiceName: 'web',
    Slot: 2,
    DesiredState: 'running',
    Status: { Timestamp: '', State, Err, Message: 'task message', ContainerStatus: { ExitCode } },
  },
})

test('a task event has the old and new state, the reason and the exit code', () => {
  const journal = new EventJournal()
  const read = (upsert: StoredObject, reset = false): ClusterEvent[] =>
    journal.read({ index: upsert.version, reset, upserts: [upsert], removals: [] }, 9000)
  read(taskObject(1, 'running', ''), true)
  assert.deepEqual(read(taskObject(2, 'running', '')), [])
  const [failed] = read(taskObject(3, 'failed', 'task: non-zero exit (3)', 3))
  assert.deepEqual(failed?.Actor.Attributes, {
    name: 'web.2.t1',
    'service.id': 's1',
    'service.name': 'web',
    'state.old': 'running',
    'state.new': 'failed',
    reason: 'task: non-zero exit (3)',
    exitCode: '3',
  })
})

test('emits node events when the leader changes', async () => {
  await using server = await startApi()
  const stream = await openEvents(server, '?filters={"type":["node"]}')
  const [, second] = server.mesh.nodeIds
  server.mesh.leaderId = second ?? null
  const changed = [await stream.next(), await stream.next()].map(({ Actor }) => Actor.Attributes)
  const byName = changed.toSorted((abandoned, right) =>
    (abandoned['name'] ?? '').localeCompare(right['name'] ?? ''),
  )
  assert.deepEqual(byName, [
    { name: 'n1', 'leader.old': 'true', 'leader.new': 'false' },
    { name: 'n2', 'leader.old': 'false', 'leader.new': 'true' },
  ])
  stream.close()
})

test('a reader cannot filter by the command of an exec, in any spelling of the filter', async () => {
  const caller: Caller = { kind: 'local' }
  await using server = await startApi({}, { caller })
  Object.assign(caller, await userCallerOf(server, 'reader'))
  const statusWith = async (event: object): Promise<number> => {
    const filters = encodeURIComponent(JSON.stringify({ event }))
    return (await server.call('GET', `/events?since=1&until=1&filters=${filters}`)).status
  }
  assert.equal(await statusWith(['exec_start']), 200)
  for (const event of [['exec_start: a'], { 'exec_start: a': true }, { 'exec_start: a': false }]) {
    assert.equal(await statusWith(event), 403, JSON.stringify(event))
  }
})
