// `edge update --entrypoint-opt` and `--default-rule` against the API of a fake cluster.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Viewer } from '#mesh/catalog/policy.ts'
import { toJson, typedBody } from '#model/catalog-object.ts'
import { edgeId, storedEdgeSettings } from '#model/cluster/edge.ts'
import { reduceEdge, reduceService, scopeOf } from '#model/cluster/projection.ts'
import { edgeSettingRows } from '#model/edge/setting-rows.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { htpasswd } from '../../model/edge/label-cases.ts'

const run = (api: ApiServer, line: string, input = '') =>
  meshctl(api.socketPath, line.split(' '), { input })
const file = JSON.stringify({
  http: { middlewares: { login: { basicAuth: { users: [htpasswd] } } } },
})
const guard = 'edge update --entrypoint-opt https.middlewares=login@file'

test('a guard of an entry point outlives other changes, and its removal is reported', async () => {
  await using api = await startApi()
  const defaults = () => storedEdgeSettings(api.mesh.view().catalog).EntryPointDefaults
  assert.match((await run(api, guard)).err, /login@file, which does not exist/)
  await succeeded(run(api, 'edge apply -', file))
  await succeeded(run(api, guard))
  await succeeded(run(api, 'edge update --entrypoint-add websecure=8443'))
  await succeeded(run(api, 'edge update --entrypoint-opt websecure.tls=true'))
  assert.match((await run(api, 'edge apply -', '{}')).err, /needs the middleware login@file/)
  assert.deepEqual(defaults(), { websecure: { Middlewares: ['login@file'], Tls: true } })
  const line = 'edge update --entrypoint-opt https.middlewares= --entrypoint-opt https.tls=false'
  assert.match((await succeeded(run(api, line))).err, /no longer has the middleware login@file/)
  assert.equal(defaults(), undefined)
  assert.match(
    (await run(api, 'edge update --entrypoint-opt db.tls=true')).err,
    /no entry point db/,
  )
  assert.equal((await run(api, 'edge update --entrypoint-opt web.tls=yes')).code, 2)
})

test('a new setting is refused while a node is too old for it, and such a node that comes later serves no edge', async (t) => {
  t.mock.property(edgeSettingRows.EntryPointDefaults, 'since', '0.9')
  await using api = await startApi()
  const catalog = () => api.mesh.view().catalog
  const [node] = catalog().list('node')
  assert.ok(node)
  const setVersion = (MeshVersion: string) => {
    const body = typedBody('node', node)
    const changed = toJson({ ...body, Description: { ...body.Description, MeshVersion } })
    api.mesh.apply([{ kind: 'update', object: { ...node, body: changed }, ifVersion: null }])
  }
  const viewer = () => ({ catalog: catalog(), worker: node.id, isGranted: false }) as Viewer
  const isServed = () => {
    const object = catalog().get('edge', edgeId)
    return object && typedBody('edge', reduceEdge(object, viewer())).Enabled
  }
  await succeeded(run(api, 'edge apply -', file))
  await succeeded(run(api, 'edge enable'))
  setVersion('0.8.0')
  const refused = await run(api, guard)
  assert.match(refused.err, /the edge's setting --entrypoint-opt needs meshd 0\.9 on every node/)
  assert.deepEqual([refused.code, isServed()], [4, true])
  setVersion('0.9.0')
  await succeeded(run(api, guard))
  assert.equal(isServed(), true)
  const scope = scopeOf(catalog(), viewer().worker)
  setVersion('0.8.0')
  assert.equal(isServed(), false)
  assert.notEqual(scopeOf(catalog(), viewer().worker), scope, 'the edge is projected again')
  assert.match((await run(api, 'route ls')).out, /node \S+ .* it does not serve the edge, because/)

  // The old node blocks neither another setting nor the removal of the new setting.
  await succeeded(run(api, 'edge update --redirect-https'))
  await succeeded(run(api, 'edge update --entrypoint-opt https.middlewares='))
  assert.equal(isServed(), true)

  setVersion('0.9.0')
  await succeeded(run(api, 'edge update --default-rule Host(`{{.Labels.sub}}.test`)'))
  await succeeded(run(api, 'service create -d --name a --label sub=a --label other=b x'))
  const [service] = catalog().list('service')
  assert.ok(service)
  assert.deepEqual(typedBody('service', reduceService(service, viewer())).Spec.Labels, { sub: 'a' })
})
