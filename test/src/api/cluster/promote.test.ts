import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { test } from 'node:test'
import { toJson, typedBody } from '#model/catalog-object.ts'
import { freePort } from '#test/src/ingress/test-tasks.ts'
import { startApi } from '#test/support/api-server.ts'

test('an outbound-only worker is promoted only with a direct tunnel and open ports', async () => {
  await using server = await startApi()
  const { mesh } = server
  const id = mesh.nodeIds[2] ?? assert.fail()
  const port = await freePort()
  const at = `127.0.0.1:${port}`
  const read = () => mesh.view().catalog.get('node', id) ?? assert.fail()
  const node = typedBody('node', read())
  const addresses = { ControlAddress: at, GossipAddress: at, DataPathAddress: at }
  const Mesh = { ...node.Mesh, ...addresses, OutboundOnly: true }
  const body = toJson({ ...node, Spec: { ...node.Spec, Role: 'worker' }, Mesh })
  const object = { kind: 'node', id, claims: read().claims, body }
  mesh.apply([{ kind: 'update', object, ifVersion: null }])
  const promote = async (hasTunnel: boolean) => {
    mesh.dataPath.set(id, hasTunnel)
    const spec = { Role: 'manager', Availability: 'active' }
    return server.call('POST', `/nodes/n3/update?version=${read().version}`, spec)
  }

  assert.match((await promote(true)).text, /n3 can't be promoted.*outbound only.*open 127/s)
  await using listener = createServer((socket) => socket.destroy()).listen(port, '127.0.0.1')
  await once(listener, 'listening')
  assert.equal((await promote(false)).status, 409, 'another machine may have that address')
  assert.equal((await promote(true)).status, 200)
  assert.equal(typedBody('node', read()).Mesh.OutboundOnly, undefined)
})
