import assert from 'node:assert/strict'
import { request } from 'node:http'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { startApi, type ApiReply, type ApiServer } from '#test/support/api-server.ts'
import { dockerAt, startEngine } from '../fake-engine-api.ts'
import { webSpec } from '../service-spec.ts'
import { addNetwork, assertError, postService, serviceOf, specOn } from './network-calls.ts'

async function update(server: ApiServer, spec: { Name: string }, query = ''): Promise<ApiReply> {
  const { Version } = await serviceOf(server, spec.Name)
  return server.call('POST', `/services/${spec.Name}/update?version=${Version.Index}${query}`, spec)
}

const vipsOf = async (server: ApiServer, name: string): Promise<string[]> =>
  ((await serviceOf(server, name)).Endpoint.VirtualIPs ?? []).map(({ Addr }) => Addr)

const replicas = (Replicas: number) => ({ Mode: { Replicated: { Replicas } } })

test('stores networks by id in the task template, also from the top level of an old client', async () => {
  await using server = await startApi()
  const id = await addNetwork(server, 'back', '10.7.0.0/24')
  await postService(server, 'web', [], { Networks: [{ Target: 'back', Aliases: ['www'] }] })
  const { Spec, Endpoint } = await serviceOf(server, 'web')
  assert.deepEqual(Spec.TaskTemplate.Networks, [{ Target: id, Aliases: ['www'] }])
  assert.equal('Networks' in Spec, false)
  assert.deepEqual(Endpoint.VirtualIPs, [{ NetworkID: id, Addr: '10.7.0.168/24' }])
})

test('keeps a virtual IP through updates, and has none in mode dnsrr', async () => {
  await using server = await startApi()
  await addNetwork(server, 'back', '10.7.0.0/24')
  await addNetwork(server, 'front', '10.8.0.0/24')
  await postService(server, 'web', ['back'])
  await update(server, specOn('web', ['front', 'back']))
  assert.deepEqual(await vipsOf(server, 'web'), ['10.7.0.168/24', '10.8.0.168/24'])
  await update(server, specOn('web', ['back'], { EndpointSpec: { Mode: 'dnsrr' } }))
  assert.deepEqual(await vipsOf(server, 'web'), [])
  await update(server, { Name: 'web' }, '&rollback=previous')
  assert.deepEqual(await vipsOf(server, 'web'), ['10.8.0.168/24', '10.7.0.168/24'])
})

test('refuses a rollback to a network that was removed', async () => {
  await using server = await startApi()
  await addNetwork(server, 'back')
  await postService(server, 'web', ['back'])
  await update(server, specOn('web', [], replicas(0)))
  await server.call('DELETE', '/networks/back')
  assertError(await update(server, { Name: 'web' }, '&rollback=previous'), 409, /was removed/)
})

test('stores node-local networks by name', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  engine.responses.set('GET /networks', [{ Id: 'a'.repeat(64), Name: 'lan', Driver: 'macvlan' }])
  for (const name of ['host', 'bridge', 'lan']) {
    const { Id } = (await server.call('GET', `/networks/${name}?scope=swarm`)).json as {
      Id: string
    }
    const { text } = await postService(server, name, [Id])
    assert.equal(text.includes('is node-local'), name === 'lan')
    assert.deepEqual((await serviceOf(server, name)).Spec.TaskTemplate.Networks, [{ Target: name }])
  }
  engine.responses.set('GET /networks', [])
  assert.equal((await update(server, specOn('lan', ['lan'], replicas(2)))).status, 200)
})

test('stores a swarm-scoped network of another driver without a subnet, and shows its id in specs', async () => {
  await using server = await startApi()
  const fields = { Driver: 'macvlan', Scope: 'swarm', ConfigFrom: { Network: 'lan-config' } }
  const id = await addNetwork(server, 'lan', undefined, fields)
  assert.partialDeepStrictEqual((await server.call('GET', '/networks/lan')).json, fields)
  await postService(server, 'web', [id])
  const { Spec, Endpoint } = await serviceOf(server, 'web')
  assert.deepEqual([Spec.TaskTemplate.Networks, Endpoint.VirtualIPs], [[{ Target: id }], undefined])
  assertError(await server.call('DELETE', `/networks/${id}`), 400, /in use by service web/)
})

test('rejects networks that a service cannot have, and writes nothing', async () => {
  await using server = await startApi()
  const id = await addNetwork(server, 'back', '10.7.0.0/29')
  const { index } = server.mesh.view().catalog
  const EndpointSpec = { ...webSpec.EndpointSpec, Mode: 'dnsrr' }
  for (const [targets, fields, status, pattern] of [
    [['missing'], {}, 404, /network missing not found/],
    [['ingress'], {}, 400, /cannot be explicitly attached to the ingress network/],
    [[id, 'back'], {}, 400, /network back is attached twice/],
    [['host', 'back'], {}, 400, /host cannot be combined/],
    [['back'], { EndpointSpec }, 400, /can't be used with dnsrr mode/],
    [['back'], replicas(5), 409, /back \(10.7.0.0\/29\) has too few.* needs 6, and 5 of 5/],
  ] as const) {
    assertError(await postService(server, 'web', targets, fields), status, pattern)
  }
  assert.equal(server.mesh.view().catalog.index, index)
})

test("a UDP port on the host's network must choose to hide its clients", async () => {
  await using server = await startApi()
  const EndpointSpec = { Ports: [{ Protocol: 'udp', PublishedPort: 53, TargetPort: 5353 }] }
  const refusal = /port 53\/udp would appear as 127.0.0.1/
  assertError(await postService(server, 'web', ['host'], { EndpointSpec }), 400, refusal)

  const Labels = { 'mesh.ingress.53.client-address': 'hide' }
  assert.equal((await postService(server, 'web', ['host'], { EndpointSpec, Labels })).status, 201)
  assertError(await update(server, specOn('web', ['host'], { EndpointSpec })), 400, refusal)
})

test('warns when a network is nearly full, and refuses to scale beyond it', async () => {
  await using server = await startApi()
  await addNetwork(server, 'back', '10.7.0.0/28')
  assert.doesNotMatch((await postService(server, 'db', ['back'], replicas(4))).text, /nearly full/)
  assert.match((await postService(server, 'web', ['back'], replicas(5))).text, /11 of 13 addresses/)
  assertError(await update(server, specOn('web', ['back'], replicas(8))), 409, /needs 9, and 8 of/)
  assert.equal((await update(server, specOn('web', ['back'], replicas(7)))).status, 200)
})

test('a service with a published port and its tasks have stable, distinct ingress addresses', async () => {
  await using server = await startApi()
  const { Id } = (await server.call('GET', '/networks/ingress')).json as { Id: string }
  await server.call('POST', '/services/create', { ...webSpec, ...replicas(600) })
  type Attached = { NetworksAttachments: [{ Network: object; Addresses: [string] }] }
  const attachments = async () =>
    ((await server.call('GET', '/tasks')).json as Attached[]).map(
      (task) => task.NetworksAttachments[0],
    )
  const before = await attachments()
  assert.partialDeepStrictEqual(before[0]?.Network, {
    ID: Id,
    Spec: { Name: 'ingress', Ingress: true },
  })
  const addresses = [
    ...before.map(({ Addresses }) => Addresses[0]),
    ...(await vipsOf(server, 'web')),
  ]
  assert.equal(new Set(addresses).size, 601)
  await addNetwork(server, 'back')
  assert.deepEqual(await attachments(), before)
})

test('a restore brings networks back, and takes no virtual IP from its current holder', async () => {
  await using server = await startApi()
  await addNetwork(server, 'back', '10.7.0.0/30')
  await addNetwork(server, 'front')
  await postService(server, 'old', ['back'], replicas(0))
  const snapshot = await new Promise<Buffer>((resolve) => {
    const { socketPath } = server
    request({ socketPath, path: '/mesh/snapshot' }, (res) => resolve(buffer(res))).end()
  })
  const { claims } = server.mesh.view().catalog.list('service')[0]!
  await server.call('DELETE', '/services/old')
  await server.call('DELETE', '/networks/front')
  const body = { ServiceID: 'other', Status: { State: 'running' } }
  server.mesh.apply([
    { kind: 'create', object: { kind: 'task', id: 't', claims: claims.slice(1), body } },
  ])
  const { json } = await server.call('POST', '/mesh/snapshot', snapshot)
  assert.partialDeepStrictEqual(json, {
    Created: ['network front', 'service old'],
    Updated: [],
    Removed: [],
  })
  assert.equal((await server.call('GET', '/networks/front')).status, 200)
  assert.deepEqual(await vipsOf(server, 'old'), [])
})
