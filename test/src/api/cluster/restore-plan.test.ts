import assert from 'node:assert/strict'
import { test } from 'node:test'
import { getBody } from '#model/catalog-object.ts'
import { applyTransaction } from '#mesh/catalog/apply-transaction.ts'
import { Catalog } from '#mesh/catalog/catalog.ts'
import type { Change, NewObject } from '#mesh/catalog/types.ts'
import { planRestore } from '#api/cluster/restore-plan.ts'
import { decodeSnapshot, encodeSnapshot, takeSnapshot } from '#api/cluster/snapshot-file.ts'

const clusterId = 'c1'
const target = { clusterId, nowMs: Date.parse('2025-06-10T12:00:00Z') }

const service = (id: string, name: string, size = 0): NewObject => ({
  kind: 'service',
  id,
  claims: [`name/service/${name}`],
  body: {
    Spec: { Name: name, Labels: { padding: 'x'.repeat(size) } },
    Endpoint: {},
    SpecVersion: { Index: 1 },
  },
})

function write(catalog: Catalog, changes: readonly Change[]): Catalog {
  const index = catalog.index + 1
  const applied = applyTransaction(catalog, { request: `r${index}`, atMs: 1, changes }, index)
  assert.equal(applied.result.kind, 'applied', JSON.stringify(applied.result))
  return applied.catalog
}

const catalogWith = (...objects: NewObject[]): Catalog =>
  write(
    Catalog.empty,
    objects.map((object) => ({ kind: 'create', object })),
  )

const fileOf = async (catalog: Catalog): Promise<Buffer> =>
  Buffer.concat(await encodeSnapshot(takeSnapshot(catalog, { clusterId, takenAtMs: 1 })))

const snapshotOf = async (catalog: Catalog) => decodeSnapshot(await fileOf(catalog))

const namesIn = (catalog: Catalog): string[] =>
  catalog.list('service').map(({ id, claims }) => `${id} ${claims[0]}`)

test('restores the names of two services that have swapped them', async () => {
  const before = catalogWith(service('a', 'one'), service('b', 'two'))
  const swapped: Change[] = [service('a', 'two'), service('b', 'one')].map((object) => ({
    kind: 'update',
    object,
    ifVersion: null,
  }))
  const now = write(before, swapped)
  const { batches, updated } = planRestore(now, await snapshotOf(before), target)
  assert.equal(updated.length, 2)
  assert.deepEqual(namesIn(batches.reduce(write, now)), namesIn(before))
})

test('plans no change for an unchanged catalog', async () => {
  const catalog = catalogWith(service('a', 'one'))
  assert.deepEqual(planRestore(catalog, await snapshotOf(catalog), target).batches, [])
})

test('splits a large restore into bounded transactions', async () => {
  const many = Array.from({ length: 600 }, (_, at) => service(`s${at}`, `n${at}`, 5000))
  const { batches, created } = planRestore(
    Catalog.empty,
    await snapshotOf(catalogWith(...many)),
    target,
  )
  assert.equal(created.length, 600)
  for (const batch of batches) {
    assert.ok(batch.length <= 256)
    assert.ok(JSON.stringify(batch).length <= 600 * 1024)
  }
  assert.equal(batches.reduce(write, Catalog.empty).list('service').length, 600)
})

test('rejects a snapshot with a flipped bit or a truncation at any offset', async () => {
  const file = await fileOf(catalogWith(service('a', 'one')))
  for (let at = 0; at < file.length; at++) {
    const damaged = Buffer.from(file)
    damaged[at] = (damaged[at] ?? 0) ^ 1
    assert.throws(() => decodeSnapshot(damaged), { name: 'ApiError' })
    assert.throws(() => decodeSnapshot(file.subarray(0, at)), { name: 'ApiError' })
  }
})

const job = (schedule: string, Index: number): NewObject => ({
  ...service('a', 'backup'),
  body: {
    Spec: { Name: 'backup', Labels: { 'mesh.job.schedule': schedule } },
    Endpoint: {},
    SpecVersion: { Index: 1 },
    JobStatus: {
      JobIteration: { Index },
      State: 'completed',
      NextExecution: '2025-01-01T00:00:00Z',
    },
  },
})

test('a restored job repeats no run, and its schedule continues from now', async () => {
  const snapshot = await snapshotOf(catalogWith(job('@daily', 3)))
  for (const [before, index] of [
    [Catalog.empty, 3],
    [catalogWith(job('@yearly', 7)), 7],
  ] as const) {
    const after = planRestore(before, snapshot, target).batches.reduce(write, before)
    const {
      JobIteration,
      State,
      NextExecution = '',
    } = getBody(after, 'service', 'a')?.JobStatus ?? {}
    assert.deepEqual(
      [JobIteration?.Index, State, NextExecution.slice(0, 13)],
      [index, 'completed', '2025-06-11T00'],
    )
  }
})

const volume = (id: string, Name: string, Home: string, more = {}): NewObject => ({
  kind: 'volume',
  id,
  claims: [],
  body: { Name, Home, Epoch: 1, Services: ['db'], ...more },
})

test('adds missing homes before the services, and sets none back', async () => {
  const before = catalogWith(
    service('a', 'db'),
    volume('v1', 'moved', 'n1'),
    volume('v2', 'recreated', 'n1'),
    volume('v3', 'missing', 'n1', { Transfer: { To: 'n2' } }),
  )
  const current = [
    volume('v1', 'moved', 'n2', { Epoch: 2 }),
    volume('v4', 'recreated', 'n2'),
    volume('v5', 'newer', 'n2'),
  ]
  const { batches } = planRestore(catalogWith(...current), await snapshotOf(before), target)
  const [first, second, ...more] = batches
  assert.deepEqual(first, [
    { kind: 'create', object: volume('v3', 'missing', 'n1', { IsRestored: true }) },
  ])
  assert.deepEqual([second?.map(({ kind }) => kind), more], [['create'], []])
})

test('a volume whose home is no node of this cluster keeps the name of that node', async () => {
  const node = { Spec: {}, Description: { Hostname: 'n2' } }
  const volume = { Name: 'data', Home: 'old', Epoch: 1, Services: [] }
  const saved = catalogWith(
    { kind: 'node', id: 'old', claims: [], body: node },
    { kind: 'volume', id: 'v', claims: [], body: volume },
  )
  const { batches } = planRestore(Catalog.empty, await snapshotOf(saved), target)
  const restored = write(Catalog.empty, batches.flat())
  assert.deepEqual(getBody(restored, 'volume', 'v')?.RemovedHome, { ID: 'old', Name: 'n2' })
})
