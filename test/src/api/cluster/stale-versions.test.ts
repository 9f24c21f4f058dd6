// A client reads an object, meshd writes to it, and the client's update must still succeed.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import { toJson } from '#model/catalog-object.ts'
import { beginKeyChange } from '#model/cluster/keyring.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { reconcile } from '#test/support/full-pass.ts'
import { webSpec } from '../service-spec.ts'

interface Read {
  readonly ID: string
  readonly Version: { readonly Index: number }
  readonly Spec: object
}

const read = async (server: ApiServer, path: string): Promise<Read> =>
  (await server.call('GET', path)).json as Read

/** Asserts that `interfere` moves the version, and that only another client's update conflicts. */
async function assertOnlySpecsConflict(
  server: ApiServer,
  path: string,
  interfere: () => unknown,
): Promise<void> {
  const { Version, Spec } = await read(server, path)
  const update = async (version: number): Promise<number> => {
    const spec = { ...Spec, Labels: { version: String(version) } }
    return (await server.call('POST', `${path}/update?version=${version}`, spec)).status
  }
  await interfere()
  const moved = await read(server, path)
  assert.ok(moved.Version.Index > Version.Index)
  assert.deepEqual([await update(0), await update(moved.Version.Index + 1)], [500, 500])
  assert.equal(await update(Version.Index), 200)
  await interfere()
  assert.deepEqual([await update(Version.Index), await update(moved.Version.Index)], [500, 500])
}

test("the status of a service's update does not make a version stale", async () => {
  await using server = await startApi()
  const { ID } = (await server.call('POST', '/services/create', webSpec)).json as Read
  await assertOnlySpecsConflict(server, '/services/web', () => {
    const object = server.mesh.view().catalog.get('service', ID) ?? assert.fail()
    const UpdateStatus = { State: 'completed', StartedAt: '', Message: '' }
    const body = toJson({ ...(object.body as object), UpdateStatus })
    server.mesh.apply([{ kind: 'update', object: { ...object, body }, ifVersion: null }])
  })
})

test("a node's status does not make a version stale", async () => {
  await using server = await startApi()
  const id = server.mesh.nodeIds[1] ?? assert.fail()
  const states = ['dead', 'alive'] as const
  let at = 0
  await assertOnlySpecsConflict(server, `/nodes/${id}`, () => {
    server.mesh.setMember(id, states[at++] ?? assert.fail())
    const input = { nowMs: Date.now(), random: new SeededRandom(at) }
    const state = new FakeCluster().leaderState
    server.mesh.apply(reconcile({ ...input, view: server.mesh.view(), state }).changes)
  })
  assert.ok(!('SpecVersion' in (await read(server, `/nodes/${id}`))))
})

test('a demotion does not make the version of the swarm stale', async () => {
  await using server = await startApi()
  const others = server.mesh.nodeIds.slice(1)
  await assertOnlySpecsConflict(server, '/swarm', async () => {
    const { ID, Version, Spec } = await read(server, `/nodes/${others.pop()}`)
    const path = `/nodes/${ID}/update?version=${Version.Index}`
    await server.call('POST', path, { ...Spec, Role: 'worker' })
  })
})

test('a rotation of the gossip key does not make the version of the swarm stale', async () => {
  await using server = await startApi()
  await assertOnlySpecsConflict(server, '/swarm', () =>
    server.mesh.apply(beginKeyChange(server.mesh.view().catalog, 'a new key', 0)),
  )
})

for (const kind of ['Secret', 'Config']) {
  test(`a service that begins to use a ${kind.toLowerCase()} does not move its version`, async () => {
    await using server = await startApi()
    const path = `/${kind.toLowerCase()}s`
    await server.call('POST', `${path}/create`, { Name: 'data', Data: 'eA==' })
    const before = await read(server, `${path}/data`)
    const reference = { [`${kind}ID`]: before.ID, [`${kind}Name`]: 'data', File: { Name: 'data' } }
    const TaskTemplate = { ContainerSpec: { Image: 'web', [`${kind}s`]: [reference] } }
    const created = await server.call('POST', '/services/create', { Name: 'web', TaskTemplate })
    assert.equal(created.status, 201)
    assert.deepEqual((await read(server, `${path}/data`)).Version, before.Version)
  })
}

test('a recovery applies the autolock and the settings of its request, and never unlocks', async () => {
  await using server = await startApi()
  const Spec = { Orchestration: { TaskHistoryRetentionLimit: 9 } }
  await server.api.applyInitSettings({ AutoLockManagers: true, Spec })
  await server.api.applyInitSettings({ AutoLockManagers: false })
  assert.partialDeepStrictEqual((await read(server, '/swarm')).Spec, {
    ...Spec,
    EncryptionConfig: { AutoLockManagers: true },
  })
})
