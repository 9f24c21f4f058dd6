import assert from 'node:assert/strict'
import { test } from 'node:test'
import { requireVersion } from '#api/server/version-guards.ts'
import { isTooFarApart } from '#mesh/base/version-skew.ts'
import { encodeSnapshot, takeSnapshot } from '#api/cluster/snapshot-file.ts'
import { toJson, typedBody } from '#model/catalog-object.ts'
import { explainJoinSkew } from '#model/cluster/node-versions.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'

/** Sets the versions of n1 to n3, and makes n3 a worker. */
function setVersions({ mesh }: ApiServer, ...versions: string[]): void {
  for (const [at, id] of mesh.nodeIds.entries()) {
    const stored = mesh.view().catalog.get('node', id) ?? assert.fail()
    const node = typedBody('node', stored)
    const body = toJson({
      ...node,
      Spec: { ...node.Spec, Role: at === 2 ? 'worker' : 'manager' },
      Description: { ...node.Description, MeshVersion: versions[at] ?? '' },
    })
    const object = { kind: 'node', id, claims: stored.claims, body }
    mesh.apply([{ kind: 'update', object, ifVersion: null }])
  }
}

test('versions work together if at most one minor release separates them', () => {
  const pairs = [
    ['1.4.0', '1.4.9', false],
    ['1.2.0-rc.1', '1.2.0', false],
    ['1.2.0-rc.1', '1.1', false],
    ['1.9.0', '1.10.0', false],
    ['1.9.0', '2.0.2', false],
    ['1.4.0', '', false],
    ['1.0.9', '1.2.0-rc.1', true],
    ['1.9.0', '2.1.0', true],
    ['1.9.0', '3.0.0', true],
  ] as const
  for (const [left, right, expected] of pairs) {
    assert.deepEqual([isTooFarApart(left, right), isTooFarApart(right, left)], [expected, expected])
  }
})

test('a joining node must fit every node, and a manager must not be behind all others', async () => {
  await using server = await startApi()
  setVersions(server, '1.8.0', '1.8.1', '1.7.0')
  const explain = (role: 'manager' | 'worker', MeshVersion: string) =>
    explainJoinSkew(server.mesh.view().catalog, role, { MeshVersion })
  assert.deepEqual([explain('manager', '1.8.2'), explain('worker', '1.7.0')], [null, null])
  assert.match(explain('worker', '1.6.0') ?? '', /runs meshd 1.6.0, but n[12] runs 1.8.*one minor/)
  assert.match(explain('worker', '1.9.0') ?? '', /runs meshd 1.9.0, but n3 runs 1.7.0;/)
  assert.match(explain('manager', '1.7.0') ?? '', /every manager a newer .* as a worker/)
})

test('a node that is older than every manager is not promoted', async () => {
  await using server = await startApi()
  const promote = async () => {
    const { Version } = (await server.call('GET', '/nodes/n3')).json as { Version: { Index: 0 } }
    const spec = { Role: 'manager', Availability: 'active' }
    return server.call('POST', `/nodes/n3/update?version=${Version.Index}`, spec)
  }
  setVersions(server, '1.8.0', '1.8.0', '1.7.0')
  const { status, text } = await promote()
  assert.equal(status, 409)
  assert.match(text, /n3 can't be promoted.*runs meshd 1.7.*upgrade it first/s)
  setVersions(server, '1.8.0', '1.7.0', '1.7.0')
  assert.equal((await promote()).status, 200)
})

test('a snapshot is restored only when every manager has the version that took it', async () => {
  await using server = await startApi()
  setVersions(server, '1.9.0', '1.8.0', '1.8.0')
  const metadata = { clusterId: server.mesh.clusterId, takenAtMs: 0 }
  const snapshot = takeSnapshot(server.mesh.view().catalog, metadata, '1.9.1')
  const file = Buffer.concat(await encodeSnapshot(snapshot))
  const { status, text } = await server.call('POST', '/mesh/snapshot', file)
  assert.equal(status, 409)
  assert.match(text, /meshd 1.9.1 took it, but n2 runs 1.8.0/)
  setVersions(server, '1.9.0', '1.9.0', '1.8.0')
  assert.equal((await server.call('POST', '/mesh/snapshot', file)).status, 200)
})

test('a feature is refused while a node of the required role lacks its version', async () => {
  await using server = await startApi()
  const catalog = () => server.mesh.view().catalog
  setVersions(server, '1.8.0', '1.8.1', '1.7.0')
  assert.throws(
    () => requireVersion(catalog(), 'a feature', { version: '1.8' }),
    /a feature needs meshd 1.8 on every node/,
  )
  const ofManagers = { version: '1.8', role: 'manager' } as const
  requireVersion(catalog(), 'a feature', ofManagers)
  setVersions(server, '1.8.0', '1.7.0', '1.8.0')
  assert.throws(() => requireVersion(catalog(), 'a feature', ofManagers), /on every manager/)
})
