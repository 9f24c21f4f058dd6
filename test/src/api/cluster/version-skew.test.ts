import assert from 'node:assert/strict'
import { test } from 'node:test'
import { examineRoutes } from '#api/edge/route-list.ts'
import { isTooFarApart } from '#mesh/base/version-skew.ts'
import { encodeSnapshot, takeSnapshot } from '#api/cluster/snapshot-file.ts'
import { toJson, typedBody } from '#model/catalog-object.ts'
import { explainJoinSkew } from '#model/cluster/node-versions.ts'
import { reduceEdge } from '#model/cluster/projection.ts'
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
    ['0.4.0', '0.4.9', false],
    ['0.3', '0.4.1-rc.1', false],
    ['0.9.0', '0.10.0', false],
    ['0.9.0', '1.0.2', false],
    ['0.4.0', '', false],
    ['0.3.9', '0.5.0', true],
    ['0.9.0', '1.1.0', true],
    ['0.9.0', '2.0.0', true],
  ] as const
  for (const [left, right, expected] of pairs) {
    assert.deepEqual([isTooFarApart(left, right), isTooFarApart(right, left)], [expected, expected])
  }
})

test('a joining node must fit every node, and a manager must not be behind all others', async () => {
  await using server = await startApi()
  setVersions(server, '0.8.0', '0.8.1', '0.7.0')
  const explain = (role: 'manager' | 'worker', MeshVersion: string) =>
    explainJoinSkew(server.mesh.view().catalog, role, { MeshVersion })
  assert.deepEqual([explain('manager', '0.8.2'), explain('worker', '0.7.0')], [null, null])
  assert.match(explain('worker', '0.6.0') ?? '', /runs meshd 0.6.0, but n[12] runs 0.8.*one minor/)
  assert.match(explain('worker', '0.9.0') ?? '', /runs meshd 0.9.0, but n3 runs 0.7.0;/)
  assert.match(explain('manager', '0.7.0') ?? '', /every manager a newer .* as a worker/)
})

test('a node that is older than every manager is not promoted', async () => {
  await using server = await startApi()
  const promote = async () => {
    const { Version } = (await server.call('GET', '/nodes/n3')).json as { Version: { Index: 0 } }
    const spec = { Role: 'manager', Availability: 'active' }
    return server.call('POST', `/nodes/n3/update?version=${Version.Index}`, spec)
  }
  setVersions(server, '0.8.0', '0.8.0', '0.7.0')
  const { status, text } = await promote()
  assert.equal(status, 409)
  assert.match(text, /n3 can't be promoted.*runs meshd 0.7.*upgrade it first/s)
  setVersions(server, '0.8.0', '0.7.0', '0.7.0')
  assert.equal((await promote()).status, 200)
})

test('a snapshot is restored only when every manager has the version that took it', async () => {
  await using server = await startApi()
  setVersions(server, '0.9.0', '0.8.0', '0.8.0')
  const metadata = { clusterId: server.mesh.clusterId, takenAtMs: 0 }
  const snapshot = takeSnapshot(server.mesh.view().catalog, metadata, '0.9.1')
  const file = Buffer.concat(await encodeSnapshot(snapshot))
  const { status, text } = await server.call('POST', '/mesh/snapshot', file)
  assert.equal(status, 409)
  assert.match(text, /meshd 0.9.1 took it, but n2 runs 0.8.0/)
  setVersions(server, '0.9.0', '0.9.0', '0.8.0')
  assert.equal((await server.call('POST', '/mesh/snapshot', file)).status, 200)
})

test('outage-timeout is refused while a node of 0.6 would close the port', async () => {
  await using server = await startApi()
  const create = () =>
    server.call('POST', '/services/create', {
      Name: 'web',
      Labels: { 'mesh.ingress.8000.outage-timeout': '1h' },
      TaskTemplate: { ContainerSpec: { Image: 'x' } },
      EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8000 }] },
    })
  setVersions(server, '0.7.0', '0.7.0', '0.6.0')
  assert.match((await create()).text, /outage-timeout needs meshd 0.7 on every node/)
  setVersions(server, '0.7.0', '0.7.0', '0.7.0')
  assert.equal((await create()).status, 201)
})

test('days that 0.6 cannot read are refused while any node runs it', async () => {
  await using server = await startApi()
  let count = 0
  const create = (Labels: Record<string, string>) =>
    server.call('POST', '/services/create', {
      Name: `web${++count}`,
      Labels,
      TaskTemplate: { ContainerSpec: { Image: 'x' } },
      EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8000 + count }] },
    })
  const limitEdge = (value: string) =>
    server.call('POST', '/mesh/edge', { Limits: { 'idle-timeout': value } })
  const useDays = async () => [
    await create({ 'mesh.reschedule': '1d' }),
    await create({ [`mesh.ingress.${8001 + count}.idle-timeout`]: '1h1.5d' }),
    await limitEdge('1d'),
  ]
  setVersions(server, '0.7.0', '0.7.0', '0.6.0')
  for (const { status, text } of await useDays()) {
    assert.equal(status, 409)
    assert.match(text, /d needs meshd 0.7 on every node.*n3 runs 0.6.0.*in hours/s)
  }
  const known = { 'mesh.drain': '24h', 'mesh.sleep': '1d', 'mesh.sleep.timeout': '1d' }
  assert.equal((await create({ ...known, 'app-timeout': '1d' })).status, 201)
  assert.equal((await limitEdge('default')).status, 200)
  setVersions(server, '0.7.0', '0.7.0', '0.7.0')
  assert.deepEqual(
    (await useDays()).map(({ status }) => status),
    [201, 201, 200],
  )
})

test('a site in mesh.prefer is refused while any node runs 0.6', async () => {
  await using server = await startApi()
  const create = (Name: string, prefer: string) =>
    server.call('POST', '/services/create', {
      Name,
      Labels: { 'mesh.prefer': prefer },
      TaskTemplate: { ContainerSpec: { Image: 'x' } },
    })
  setVersions(server, '0.7.0', '0.7.0', '0.6.0')
  assert.match((await create('web', 'node.labels.site')).text, /needs meshd 0.7.*n3 runs 0.6.0/s)
  assert.equal((await create('local', 'local')).status, 201)
  setVersions(server, '0.7.0', '0.7.0', '0.7.0')
  assert.equal((await create('web', 'node.labels.site')).status, 201)
})

test('a schedule with an interval or a time zone is refused while any node runs 0.6', async () => {
  await using server = await startApi()
  const create = (Name: string, Labels: object) =>
    server.call('POST', '/services/create', {
      Name,
      Labels,
      Mode: { ReplicatedJob: {} },
      TaskTemplate: { ContainerSpec: { Image: 'x' } },
    })
  setVersions(server, '0.7.0', '0.7.0', '0.6.0')
  const target = { Name: 'far', Address: 'node:n1:/backups', Schedule: '@every 6h' }
  for (const { text } of [
    await create('job', { 'mesh.schedule': '@every 1h' }),
    await create('job', { 'mesh.backup': 'CRON_TZ=Asia/Tokyo @daily' }),
    await server.call('POST', '/mesh/backup-targets', target),
  ])
    assert.match(text, /schedule .* needs meshd 0.7.*n3 runs 0.6.0/s)
  assert.equal((await create('daily', { 'mesh.schedule': '@daily' })).status, 201)
  setVersions(server, '0.7.0', '0.7.0', '0.7.0')
  assert.equal((await create('job', { 'mesh.schedule': '@every 1h' })).status, 201)
})

test('the spellings of 0.7 are refused while any node runs 0.6, and those of 0.6 then work', async () => {
  await using server = await startApi()
  let count = 0
  const create = (label: string) =>
    server.call('POST', '/services/create', {
      Name: `web${++count}`,
      Labels: Object.fromEntries([label.replace('PORT', `${8000 + count}`).split('=')]) as object,
      TaskTemplate: { ContainerSpec: { Image: 'x' } },
      EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8000 + count }] },
    })
  const spellings = {
    'mesh.backup=none': 'mesh.backup=off',
    'mesh.reschedule=none': 'mesh.reschedule=never',
    'mesh.ingress.PORT.idle-timeout=none': 'mesh.ingress.PORT.idle-timeout=0',
    'mesh.route.share-with=a': 'mesh.edge.share-with=a',
    'mesh.route.escaped-separators=allow': 'mesh.edge.escaped-separators=allow',
  }
  setVersions(server, '0.7.0', '0.7.0', '0.6.0')
  for (const [current, former] of Object.entries(spellings)) {
    assert.match((await create(current)).text, /n3 runs 0.6.0.*until then write mesh/s)
    assert.match((await create(former)).text, /is deprecated; use mesh.* once every node runs/)
  }
  assert.match((await create('mesh.ingress.PORT.trust=none')).text, /until then leave it out/)
  const Limits = { 'idle-timeout': 'none' }
  assert.match((await server.call('POST', '/mesh/edge', { Limits })).text, /write idle-timeout=0/)
  setVersions(server, '0.7.0', '0.7.0', '0.7.0')
  for (const current of Object.keys(spellings))
    assert.partialDeepStrictEqual(await create(current), { status: 201, json: { Warnings: null } })
})

test('unsanitised paths are refused while any node runs 0.6', async () => {
  await using server = await startApi()
  const create = () =>
    server.call('POST', '/services/create', {
      Name: 's3',
      Labels: { 'mesh.route.sanitize-path': 'false' },
      TaskTemplate: { ContainerSpec: { Image: 'x' } },
    })
  setVersions(server, '0.7.0', '0.7.0', '0.6.0')
  assert.match((await create()).text, /needs meshd 0.7.*n3 runs 0.6.0/s)
  setVersions(server, '0.7.0', '0.7.0', '0.7.0')
  assert.equal((await create()).status, 201)
})

test('no node of 0.6 serves an edge that asks for client certificates', async () => {
  await using server = await startApi()
  const clientAuth = { clientAuthType: 'RequireAnyClientCert' }
  const change = { Enabled: true, Dynamic: { tls: { options: { staff: { clientAuth } } } } }
  const isEnabledOnWorker = (): boolean => {
    const { catalog } = server.mesh.view()
    const viewer = { catalog, worker: server.mesh.nodeIds[2] ?? assert.fail(), isGranted: false }
    return typedBody('edge', reduceEdge(catalog.get('edge', 'default') ?? assert.fail(), viewer))
      .Enabled
  }
  setVersions(server, '0.7.0', '0.7.0', '0.6.0')
  assert.match(
    (await server.call('POST', '/mesh/edge', change)).text,
    /needs meshd 0.7.*n3 runs 0.6.0/s,
  )
  setVersions(server, '0.7.0', '0.7.0', '0.7.0')
  assert.equal((await server.call('POST', '/mesh/edge', change)).status, 200)
  assert.equal(isEnabledOnWorker(), true)
  const refusal = explainJoinSkew(server.mesh.view().catalog, 'worker', { MeshVersion: '0.6.0' })
  assert.match(refusal ?? '', /cannot check the edge's client certificates/)
  setVersions(server, '0.7.0', '0.7.0', '0.6.0')
  assert.equal(isEnabledOnWorker(), false)
  const routes = examineRoutes(
    server.mesh.view(),
    new Map(),
    server.mesh.nodeIds[0] ?? assert.fail(),
  )
  assert.match(JSON.stringify(routes?.withoutClientAuth), /n3 runs 0.6.0/)
})

test('a floating address is refused while a node runs 0.6', async () => {
  await using server = await startApi()
  // No node meets the constraint, which is checked after the versions.
  const body = { Address: '192.0.2.50', Constraints: ['node.labels.edge==true'] }
  const add = () => server.call('POST', '/mesh/addresses', body)
  for (const versions of [
    ['0.7.0', '0.7.0', '0.6.0'],
    ['0.7.0', '0.6.0', '0.7.0'],
  ]) {
    setVersions(server, ...versions)
    const { status, text } = await add()
    assert.equal(status, 409)
    assert.match(text, /a floating address needs meshd 0.7 on every node.*node n[23] runs/s)
  }
  assert.deepEqual(server.mesh.view().catalog.list('address'), [])
  setVersions(server, '0.7.0', '0.7.0', '0.7.0')
  assert.match((await add()).text, /no node meets node.labels.edge==true/)
})
