import assert from 'node:assert/strict'
import { once } from 'node:events'
import { get, type IncomingMessage } from 'node:http'
import { json } from 'node:stream/consumers'
import { test } from 'node:test'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { toJson } from '#model/catalog-object.ts'
import { networksOf } from '#model/network.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { waitFor } from '#test/support/eventually.ts'
import { dockerAt, startEngine } from '../fake-engine-api.ts'
import { webSpec } from '../service-spec.ts'
import { addNetwork, assertError, postNetwork, postService } from './network-calls.ts'

const query = (filters: object): string => `filters=${encodeURIComponent(JSON.stringify(filters))}`

async function namesOf(server: ApiServer, filters = {}): Promise<string[]> {
  const { json } = await server.call('GET', `/networks?${query(filters)}`)
  return (json as { Name: string }[]).map(({ Name }) => Name).sort()
}

const subnetsOf = (server: ApiServer): string[] =>
  networksOf(server.mesh.view().catalog)
    .map(({ subnet }) => subnet)
    .sort()

test("creates a network and returns it in Docker's form, by name, id and id prefix", async () => {
  await using server = await startApi()
  const Config = [{ Subnet: '10.7.0.9/24', Gateway: '10.7.0.254', IPRange: '10.7.0.0/25' }]
  const fields = { Internal: true, Labels: { a: 'b' }, Options: { encrypted: '' } }
  const Id = await addNetwork(server, 'back', undefined, { ...fields, IPAM: { Config } })
  for (const reference of ['back', Id, Id.slice(0, 12)]) {
    assert.partialDeepStrictEqual((await server.call('GET', `/networks/${reference}`)).json, {
      ...fields,
      Id,
      Name: 'back',
      Scope: 'swarm',
      Driver: 'overlay',
      Attachable: false,
      IPAM: { Driver: 'default', Config: [{ ...Config[0], Subnet: '10.7.0.0/24' }] },
      Status: { IPAM: { Subnets: { '10.7.0.0/24': { IPsInUse: 0, DynamicIPsAvailable: 127 } } } },
    })
  }
  assertError(await server.call('GET', '/networks/back?scope=local'), 404, /network back not found/)
})

test('stores no address that the docker CLI 29 cannot parse', async () => {
  await using server = await startApi()
  const Subnet = '10.7.0.0/24'
  const ipam = (fields: object) => ({ IPAM: { Config: [{ Subnet, ...fields }] } })
  const withPrefix = { AuxiliaryAddresses: { router: '10.7.0.3/24' } }
  await addNetwork(server, 'back', undefined, ipam(withPrefix))
  const { json } = await server.call('GET', '/networks/back')
  assert.partialDeepStrictEqual(json, ipam({ AuxiliaryAddresses: { router: '10.7.0.3' } }))

  const scoped = (fields: object) => ({ Driver: 'macvlan', Scope: 'swarm', ...ipam(fields) })
  const malformed = [{ Subnet: '10.7.0.0' }, { IPRange: 'a/25' }, { Gateway: '10.7.0.1/24' }]
  for (const fields of [...malformed, withPrefix]) {
    assertError(await postNetwork(server, 'lan', undefined, scoped(fields)), 400, /invalid /)
  }
  const valid = { Subnet: 'fd00::/64', IPRange: '', Gateway: 'fd00::1' }
  await addNetwork(server, 'lan', undefined, scoped(valid))
})

test("chooses /20s that avoid other networks and the nodes' own", async () => {
  await using server = await startApi()
  server.mesh.localSubnets = ['0.0.0.0/1', '10.232.200.0/24']
  await addNetwork(server, 'a', '10.233.16.0/24')
  for (const name of ['b', 'c']) await addNetwork(server, name)
  server.mesh.localSubnets = ['10.0.0.0/8']
  await addNetwork(server, 'd')
  assert.deepEqual(subnetsOf(server), [
    '10.233.0.0/20',
    '10.233.16.0/24',
    '10.233.32.0/20',
    '198.18.0.0/20',
  ])
  server.mesh.localSubnets = ['10.0.0.0/8', '198.18.0.0/15']
  assertError(await postNetwork(server, 'e'), 403, /no subnet is free/)
})

const ipam = (config: object) => ({ IPAM: { Config: [{ Subnet: '10.8.0.0/24', ...config }] } })

test('rejects an invalid network with a clear message, and writes nothing', async () => {
  await using server = await startApi()
  server.mesh.localSubnets = ['192.168.1.0/24']
  await addNetwork(server, 'back', '10.7.0.0/24')
  const { index } = server.mesh.view().catalog
  for (const [fields, status, pattern] of [
    [{ Name: 'BACK' }, 500, /network with name BACK already exists/],
    [{ Name: 'ingress' }, 409, /already exists/],
    [{ Name: 'host' }, 409, /pre-defined/],
    [{ Name: 'none' }, 403, /pre-defined/],
    [{ Name: 'a b' }, 400, /must be letters and digits/],
    [{ Ingress: true }, 409, /ingress network .* is already present/],
    [{ EnableIPv4: false }, 501, /without IPv4/],
    [ipam({ Subnet: '10.0.0.0/8' }), 403, /overlaps 10.7.0.0\/24 of network back/],
    [ipam({ Subnet: '192.168.0.0/16' }), 403, /overlaps 192.168.1.0\/24 of node n\d/],
    [ipam({ Subnet: '10.8.0.0/31' }), 400, /prefix length from 8 to 30/],
    [ipam({ Subnet: '', Gateway: '10.8.0.1' }), 400, /invalid subnet/],
    [ipam({ Subnet: '224.0.0.0/24' }), 400, /cannot be given to containers/],
    [ipam({ Gateway: '10.9.0.1' }), 400, /invalid gateway/],
    [ipam({ Gateway: '10.8.0.255' }), 400, /broadcast/],
    [ipam({ IPRange: '10.8.0.0/23' }), 400, /invalid IP range/],
  ] as const) {
    assertError(await postNetwork(server, 'new', undefined, fields), status, pattern)
  }
  assert.equal(server.mesh.view().catalog.index, index)
})

test('accepts IPv6 and further subnets with a warning', async () => {
  await using server = await startApi()
  const Config = ['fd00::/64', '10.7.0.0/24', '10.8.0.0/24'].map((Subnet) => ({ Subnet }))
  const { text } = await postNetwork(server, 'dual', undefined, {
    EnableIPv6: true,
    IPAM: { Config },
  })
  assert.match(text, /subnet 10.8.0.0\/24 is not used.*only IPv4/)
  assert.deepEqual(subnetsOf(server), ['10.7.0.0/24'])
})

/** Makes the next `count` proposals wait for each other, so that all are based on the same view. */
function holdProposals({ mesh }: ApiServer, count: number): void {
  const propose = mesh.propose.bind(mesh)
  const { promise, resolve } = Promise.withResolvers<void>()
  let arrived = 0
  mesh.propose = async (changes, options) => {
    if (++arrived === count) resolve()
    await promise
    return propose(changes, options)
  }
}

test('concurrent creates get different subnets, and only one of two that overlap succeeds', async () => {
  await using server = await startApi()
  holdProposals(server, 8)
  await Promise.all('abcdefgh'.split('').map((name) => addNetwork(server, name)))
  assert.equal(new Set(subnetsOf(server)).size, 8)
  holdProposals(server, 2)
  const replies = await Promise.all([
    postNetwork(server, 'wide', '10.7.0.0/16'),
    postNetwork(server, 'narrow', '10.7.1.0/24'),
  ])
  assert.deepEqual(new Set(replies.map(({ status }) => status)), new Set([201, 403]))
})

test('concurrent services get different virtual IPs', async () => {
  await using server = await startApi()
  await addNetwork(server, 'back')
  // Writes of services take turns, and each that is held delays the next by seconds.
  holdProposals(server, 3)
  const names = Array.from({ length: 20 }, (_, at) => `s${at}`)
  await Promise.all(names.map((name) => postService(server, name, ['back'])))
  const { text } = await server.call('GET', '/services')
  assert.equal(new Set(text.match(/10\.232\.\d+\.\d+/g)).size, 20)
})

for (const [first, statuses] of [
  ['create', [201, 400]],
  ['remove', [404, 204]],
] as const) {
  test(`of a concurrent attach and removal only one succeeds, if the ${first} commits first`, async () => {
    await using server = await startApi()
    await addNetwork(server, 'back')
    const { mesh } = server
    const propose = mesh.propose.bind(mesh)
    const create = () => postService(server, 'web', ['back'], { EndpointSpec: { Mode: 'dnsrr' } })
    const remove = () => server.call('DELETE', '/networks/back')
    const [winner, loser] = first === 'create' ? [create, remove] : [remove, create]
    let won = 0
    mesh.propose = async (changes, options) => {
      mesh.propose = propose
      won = (await winner()).status
      return propose(changes, options)
    }
    const lost = (await loser()).status
    assert.deepEqual(first === 'create' ? [won, lost] : [lost, won], statuses)
  })
}

test('refuses to remove a network that a service or a container uses', async () => {
  await using server = await startApi()
  const networkId = await addNetwork(server, 'back', undefined, { Attachable: true })
  await postService(server, 'web', ['back'])
  assertError(await server.call('DELETE', '/networks/back'), 400, /in use by service web/)
  await server.call('DELETE', '/services/web')
  const attachments = [{ networkId, address: '10.232.15.200', aliases: [] }]
  const record = { name: 'debug', hostname: 'debug', attachments }
  server.mesh.containers.set(server.mesh.self, new Map([['c1', record]]))
  assertError(await server.call('DELETE', '/networks/back'), 400, /container debug on node n1/)
  server.mesh.containers.clear()
  assert.equal((await server.call('DELETE', '/networks/back')).status, 204)
  assertError(await server.call('DELETE', '/networks/back'), 404, /not found/)
})

test('a removal waits for the tasks of a removed service', async () => {
  await using server = await startApi()
  const { mesh } = server
  const NetworkID = await addNetwork(server, 'back')
  const Addresses = [{ NetworkID, Addr: '10.232.0.2/20' }]
  const Status = { State: 'running' }
  const body = toJson({ ServiceID: 'removed', DesiredState: 'running', Status, Addresses })
  const ref = { kind: 'task', id: 'stopping' }
  mesh.apply([{ kind: 'create', object: { ...ref, claims: [], body } }])
  const watchers = mesh.watcherCount
  const removal = server.call('DELETE', '/networks/back')
  await waitFor('the removal waits', () => mesh.watcherCount > watchers)
  assert.equal(subnetsOf(server).length, 1)
  mesh.apply([{ kind: 'delete', ref, ifVersion: null }])
  assert.equal((await removal).status, 204)
  assert.equal(mesh.watcherCount, watchers)
})

test("filters the list, and prunes unused networks by Docker's filters", async () => {
  await using server = await startApi()
  await addNetwork(server, 'app_front', undefined, { Labels: { stack: 'app' } })
  await addNetwork(server, 'app_back', undefined, { Labels: { stack: 'app' } })
  await addNetwork(server, 'back')
  await postService(server, 'web', ['app_front'])
  for (const [filters, names] of [
    [{ name: ['back'] }, ['app_back', 'back']],
    [{ name: ['^back$'] }, ['back']],
    [{ name: ['^app.*t$|gress'] }, ['app_front', 'ingress']],
    [{ label: ['stack=app'], driver: ['overlay'], scope: ['swarm'] }, ['app_back', 'app_front']],
    [{ dangling: ['true'] }, ['app_back', 'back']],
    [{ type: ['builtin'] }, []],
  ] as const) {
    assert.deepEqual(await namesOf(server, filters), names, JSON.stringify(filters))
  }
  const prune = async (filters: object) =>
    (await server.call('POST', `/networks/prune?${query(filters)}`)).json
  assert.deepEqual(await prune({ until: ['1h'] }), { NetworksDeleted: [] })
  assert.deepEqual(await prune({ 'label!': ['stack'] }), { NetworksDeleted: ['back'] })
  assert.deepEqual(await prune({}), { NetworksDeleted: ['app_back'] })
})

test("merges the engine's networks, hides its overlay bridges and a Swarm's networks, and spares them in a prune", async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const id = await addNetwork(server, 'back')
  const bridge = { Id: 'b'.repeat(64), Name: 'back', Labels: { 'mesh.network': id } }
  const ofSwarm = ['back', 'ingress', 'old'].map((Name) => ({ Id: Name, Name, Scope: 'swarm' }))
  const lan = { Id: 'a'.repeat(64), Name: 'lan', Labels: null }
  engine.responses.set('GET /networks', [bridge, ...ofSwarm, lan])
  assert.deepEqual(await namesOf(server), ['back', 'ingress', 'lan'])
  for (const method of ['GET', 'DELETE']) {
    assert.match((await server.call(method, '/networks/lan')).text, /^response to/)
  }
  assertError(await postNetwork(server, 'lan'), 409, /already exists/)
  assertError(await postNetwork(server, 'back', undefined, { Driver: 'bridge' }), 409, /exists/)
  assertError(await server.call('DELETE', '/networks/old'), 404, /not found/)
  const seen = engine.requests.length
  await server.call('POST', '/networks/prune')
  const writes = engine.requests.slice(seen).filter(({ req }) => req.method !== 'GET')
  assert.deepEqual(
    writes.map(({ req }) => `${req.method} ${req.url}`),
    [`DELETE /networks/${lan.Id}`],
  )
  assertError(await server.call('GET', '/networks/back'), 404, /not found/)
})

test('reads work without a quorum and on a worker, and writes do not', async () => {
  await using server = await startApi()
  await addNetwork(server, 'back')
  await addNetwork(server, 'open', undefined, { Attachable: true })
  server.mesh.fault = new MeshError({ code: 'raft/no-leader', unreachable: [] })
  assert.deepEqual(await namesOf(server), ['back', 'ingress', 'open'])
  assertError(await server.call('DELETE', '/networks/back'), 503, /no leader/)
  server.mesh.role = 'worker'
  assert.deepEqual(await namesOf(server), ['ingress', 'open'])
  assertError(await postNetwork(server, 'new'), 503, /not a swarm manager/)
  assertError(await server.call('DELETE', '/networks/open'), 503, /not a swarm manager/)
})

test('the ingress network can be replaced while no service publishes a port', async () => {
  await using server = await startApi()
  await server.call('POST', '/services/create', webSpec)
  assertError(await server.call('DELETE', '/networks/ingress'), 400, /service web depends on it/)
  await server.call('DELETE', '/services/web')
  assert.equal((await server.call('DELETE', '/networks/ingress')).status, 204)
  assert.deepEqual(await namesOf(server), [])
  await addNetwork(server, 'ingress', '10.11.0.0/24', { Ingress: true })
  await server.call('POST', '/services/create', webSpec)
  assert.match((await server.call('GET', '/services/web')).text, /"Addr":"10\.11\.0\.\d+\/24"/)
})

test('reports the creation and removal of a network as events, and its usage as a metric', async () => {
  await using server = await startApi()
  await addNetwork(server, 'back', '10.7.0.0/24')
  await postService(server, 'web', ['back'])
  const { text: metrics } = await server.call('GET', '/metrics')
  assert.match(metrics, /^meshd_network_addresses_used{network="back"} 2$/m, 'a VIP and a task')
  assert.match(metrics, /^meshd_network_addresses_capacity{network="back"} 253$/m)
  await server.call('DELETE', '/services/web')
  await server.call('DELETE', '/networks/back')
  const until = (Date.now() + 1) / 1000
  const path = `/events?since=1&until=${until}&${query({ type: ['network'] })}`
  const { text } = await server.call('GET', path)
  assert.deepEqual(text.match(/(?<="Action":")\w+/g), ['create', 'remove'])
})

test('Traefik is not shown the ingress network, on which no task responds', async () => {
  await using server = await startApi()
  await server.call('POST', '/networks/create', { Name: 'proxy', Driver: 'overlay' })
  const headers = { 'user-agent': 'Traefik 3.7.1' }
  const call = get({ socketPath: server.socketPath, path: '/networks', headers, agent: false })
  const [response] = (await once(call, 'response')) as [IncomingMessage]
  const names = ((await json(response)) as { Name: string }[]).map(({ Name }) => Name)
  assert.deepEqual(names, ['proxy'])
})

test('a node shows why it takes no tasks with overlay networks', async () => {
  await using server = await startApi()
  server.mesh.networkError = 'nft is not installed'
  const { json } = await server.call('GET', '/nodes')
  assert.partialDeepStrictEqual(json, [{ Mesh: { NetworkError: 'nft is not installed' } }])
})

test('an isolation keeps its callers until they are replaced, and refuses a malformed name', async () => {
  await using server = await startApi({}, { nodes: ['n1'] })
  await addNetwork(server, 'proxy')
  const isolate = (body: object) =>
    server.call('POST', '/mesh/networks/proxy/isolation', { IsIsolated: true, ...body })
  assert.match((await isolate({ Allow: ['mon:9100'] })).text, /mon is no service yet/)
  assertError(await isolate({ Allow: ['a b'] }), 400, /did you mean a,b/)
  await isolate({})
  assert.partialDeepStrictEqual((await server.call('GET', '/networks/proxy')).json, {
    Isolation: { Allow: ['mon:9100'] },
  })
  await isolate({ IsIsolated: false })
  assert.doesNotMatch((await server.call('GET', '/networks/proxy')).text, /Isolation/)
})

test('settings that would isolate nothing are refused', async () => {
  await using server = await startApi()
  const Options = { 'com.docker.network.bridge.enable_icc': 'false' }
  assertError(await postNetwork(server, 'a', undefined, { Options }), 501, /network isolate a/)
  const TaskTemplate = { ContainerSpec: { Image: 'a', Labels: { 'mesh.callers': 'web' } } }
  assertError(await postService(server, 'db', [], { TaskTemplate }), 400, /deploy\.labels/)
})
