// The options of `mesh.route`, on services of a fake cluster and on containers.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { compileReplacement } from '#ingress/middleware/replacement.ts'
import { typedBody } from '#model/catalog-object.ts'
import { containerServiceOf } from '#model/cluster/container-services.ts'
import { compiledEdgeOf } from '#model/cluster/edge.ts'
import { reduceService } from '#model/cluster/projection.ts'
import { compileEdge, type CompiledEdge } from '#model/edge/compile.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { readDynamicFile } from '#model/edge/read/traefik/dynamic-file.ts'
import { listSpecFields } from '#model/spec-changes.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'

const hash = '{SHA}GpHWL3ymc5liWkNopqtdSjuqYHM='
const password = `mesh.route.password=ann:${hash}`
const run = (api: ApiServer, line: string) => meshctl(api.socketPath, line.split(' '))
const catalogOf = (api: ApiServer) => api.mesh.view().catalog
const edgeOf = (api: ApiServer) => compiledEdgeOf(catalogOf(api)) ?? assert.fail()
const create = (api: ApiServer, name: string, ...labels: string[]) =>
  run(
    api,
    [`service create -d --name ${name} --route ${name}.test:80`, ...labels].join(' --label ') +
      ' x',
  )

/** Describes each route by its name, its steps and its action. */
const summaryOf = ({ routes }: CompiledEdge): string[] =>
  routes.http.map(({ name, middlewares, action }) =>
    [
      name,
      ...middlewares.map(({ kind }) => kind),
      'status' in action ? action.status : action.kind,
    ].join(' '),
  )

function compileContainer(labels: Record<string, string>, settings = defaultEdgeSettings) {
  const container = containerServiceOf({
    shortId: 'c',
    name: 'c',
    node: idOf('n1'),
    nodeName: 'n1',
    createdAt: 1,
    access: { published: [], networks: [], openWays: [] },
    isOnHostNetwork: false,
    ports: [{ protocol: 'tcp', targetPort: 80 }],
    labels,
  })
  const file = readDynamicFile({})
  return compileEdge(settings, file, [container], new Map())
}

const site = { 'mesh.route': 'a.test:80' }
const closed = ['a.test@mesh 503', 'a.test@mesh-redirect redirect-scheme 503']
const ownMiddleware = { 'traefik.http.middlewares.m.ipallowlist.sourcerange': '::1' }

test('the guards of mesh.route stand before HTTP and HTTPS, and belong to one service', async () => {
  await using api = await startApi()
  await run(api, 'edge enable')
  const named = ['mesh.route.middlewares=zip', 'traefik.http.middlewares.zip.compress=true']
  await succeeded(create(api, 'a', password, 'mesh.route.allow=10.0.0.0/8,::1', ...named))
  assert.deepEqual(summaryOf(edgeOf(api)), [
    'a.test@mesh ip-allow-list basic-auth compress forward',
    'a.test@mesh-redirect redirect-scheme ip-allow-list basic-auth compress forward',
  ])

  await succeeded(create(api, 'b', password.replace('ann', 'bob')))
  await succeeded(create(api, 'c', 'mesh.route.middlewares=password@mesh'))
  const users = edgeOf(api).routers.map(({ middlewares }) =>
    middlewares.flatMap((step) => (step.kind === 'basic-auth' ? step.users.flat() : [])),
  )
  assert.deepEqual(users, [['ann', hash], ['bob', hash], []])
  assert.ok(summaryOf(edgeOf(api)).includes('c.test@mesh 503'))
})

test('a redirect has a certificate, and keeps the target', async () => {
  await using api = await startApi()
  await run(api, 'edge enable')
  await succeeded(create(api, 'a', 'mesh.route.redirect-from=WWW.a.test,old.test'))
  const edge = edgeOf(api)
  assert.deepEqual(edge.certificateNames, ['a.test', 'old.test', 'www.a.test'])

  const step = edge.routes.http.find(({ name }) => name === 'www.a.test@mesh')?.middlewares[0]
  assert.ok(step?.kind === 'redirect-regex')
  const redirect = compileReplacement(step.pattern, step.replacement)
  assert.equal(redirect('https://www.a.test:8443/x?y=1'), 'https://a.test:8443/x?y=1')
  assert.equal(redirect('http://www.a.test:@evil.test/'), 'https://a.test/')
})

test('a wrong option is refused, and no password or hash is shown', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  await run(api, 'edge enable')
  for (const [label, error] of [
    ['mesh.route.password=ann:hunter2', /password: must be NAME:HASH/],
    ['mesh.route.allow=', /must be addresses/],
    ['mesh.route.redirect-from=a.test', /list it once/],
    [`x=y --container-label ${password}`, /is a label of the containers/],
  ] as const) {
    assert.match((await create(api, 'a', label)).err, error)
  }
  const alone = await run(api, `service create -d --name a --label ${password} x`)
  assert.match(alone.err, /password: has no effect without mesh.route/)

  await succeeded(create(api, 'a', password))
  for (const line of ['route ls', 'access', 'cluster settings']) {
    const { out } = await succeeded(run(api, line))
    assert.ok(out.includes('password') && !out.includes(hash), line)
  }
  await run(api, 'edge disable')
  const service = catalogOf(api).list('service')[0] ?? assert.fail()
  const viewer = { catalog: catalogOf(api), worker: idOf('n9'), isGranted: false }
  const shown = [listSpecFields(typedBody('service', service).Spec), reduceService(service, viewer)]
  assert.ok(!JSON.stringify(shown).includes(hash))
})

test('a wrong guard closes the site of a container', () => {
  for (const option of [
    'password=ann:hunter2',
    'password=',
    'pasword=hunter2',
    'allow=::1,x',
    'middlewares=',
    'middlewares=gone',
  ]) {
    const [label = '', value = ''] = `mesh.route.${option}`.split('=')
    const edge = compileContainer({ ...site, [label]: value })
    assert.deepEqual(summaryOf(edge), closed, option)
    assert.doesNotMatch(edge.routers.flatMap(({ problems }) => problems).join(), /hunter2|^$/)
  }
  const withoutSite = { 'traefik.http.routers.r.rule': 'Host(`a.test`)', 'mesh.route.allow': '::1' }
  assert.deepEqual(summaryOf(compileContainer(withoutSite)), ['r@docker 503'])
})

test('no default router leads past the guard of a container', () => {
  const labels = { ...site, ...ownMiddleware, 'mesh.route.middlewares': 'm' }
  assert.deepEqual(summaryOf(compileContainer(labels)), [
    'a.test@mesh ip-allow-list forward',
    'a.test@mesh-redirect redirect-scheme ip-allow-list forward',
  ])
})

test('mesh.route has both entry points, whichever is the default', () => {
  const settings = { ...defaultEdgeSettings, EntryPointDefaults: { web: { AsDefault: true } } }
  assert.deepEqual(compileContainer(site, settings).routers[0]?.entryPoints, ['web', 'websecure'])
})
