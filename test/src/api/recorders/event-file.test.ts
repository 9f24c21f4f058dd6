import assert from 'node:assert/strict'
import { appendFileSync, mkdtempSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { EventLog, type StoredEvent } from '#api/recorders/event-log.ts'
import { EventFile } from '#api/recorders/event-file.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'

function tempDir(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'meshd-events-'))
  t.after(() => rmSync(directory, { recursive: true }))
  return directory
}

const stored = (index: number, padding = ''): StoredEvent => ({
  index,
  event: {
    Type: 'service',
    Action: 'update',
    Actor: { ID: `s${index}`, Attributes: { padding } },
    scope: 'swarm',
    time: index,
    timeNano: index * 1e9,
  },
})

test('reloads events after a restart, skipping a partial line', async (t) => {
  const directory = tempDir(t)
  {
    await using file = await EventFile.open(directory, silentLog)
    file.append([stored(1), stored(2)])
  }
  appendFileSync(join(directory, 'events/new.jsonl'), '{"index":3,"eve')
  {
    await using file = await EventFile.open(directory, silentLog)
    file.append([stored(4)])
  }
  await using file = await EventFile.open(directory, silentLog)
  assert.deepEqual(await file.read(), [stored(1), stored(2), stored(4)])
})

test('rotates the files, so that their size stays bounded', async (t) => {
  const directory = tempDir(t)
  {
    await using file = await EventFile.open(directory, silentLog)
    for (let index = 0; index < 15; index++) {
      file.append([stored(index, 'x'.repeat(1024 * 1024))])
      await new Promise((resolve) => setTimeout(resolve, 5))
    }
  }
  await using file = await EventFile.open(directory, silentLog)
  assert.equal((await file.read()).at(-1)?.index, 14)
  const bytes = ['old', 'new'].map((name) => statSync(join(directory, `events/${name}.jsonl`)).size)
  assert.ok(Math.max(...bytes) < 16 * 1024 * 1024)
})

test('a restarted manager continues its event history without duplicates', async (t) => {
  const directory = tempDir(t)
  const mesh = new FakeMesh(systemClock)
  const watchView = (listener: () => void): (() => void) => mesh.watchCatalog(() => listener())
  const open = async (): Promise<AsyncDisposable & { names: () => string[] }> => {
    const store = await EventFile.open(directory, silentLog)
    const deps = { node: mesh, view: mesh.view, watchView, clock: systemClock, store }
    const log = new EventLog(await store.read(), deps)
    const names = (): string[] =>
      Array.from({ length: log.next }, (_, at) => log.at(at)?.Actor.Attributes['name'] ?? '')
    return {
      names,
      async [Symbol.asyncDispose]() {
        log[Symbol.dispose]()
        await store[Symbol.asyncDispose]()
      },
    }
  }
  const create = (id: string): void => {
    const object = { kind: 'secret', id, claims: [], body: { Spec: { Name: id } } }
    mesh.apply([{ kind: 'create', object }])
  }
  {
    await using first = await open()
    create('one')
    assert.deepEqual(first.names(), ['one'])
  }
  await using second = await open()
  create('two')
  assert.deepEqual(second.names(), ['one', 'two'])
})

test('the log keeps the latest 10,000 events, by their sequence numbers', () => {
  const mesh = new FakeMesh(systemClock, ['n1'])
  const deps = { node: mesh, view: mesh.view, watchView: () => () => {}, clock: systemClock }
  using log = new EventLog([], { ...deps, store: { append() {} } })
  const ids = Array.from({ length: 10_005 }, (_, at) => `net${at}`)
  const body = { Spec: { Name: 'front' } }
  mesh.apply(
    ids.map((id) => ({ kind: 'create', object: { kind: 'network', id, claims: [], body } })),
  )
  assert.deepEqual([log.first, log.next], [5, 10_005])
  assert.deepEqual(
    [4, 5, 10_004, 10_005].map((sequence) => log.at(sequence)?.Actor.ID),
    [undefined, 'net5', 'net10004', undefined],
  )
})
