import assert from 'node:assert/strict'
import { test } from 'node:test'
import { capacityOf } from '#manager/allocator/address-space.ts'
import { getBody } from '#model/catalog-object.ts'
import type { NetworkSpec, ServiceSpec, TaskSpec } from '#model/docker.ts'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

function clusterWith(subnet: string, spec: Partial<NetworkSpec> = {}, nodes = ['n1', 'n2']) {
  const cluster = new FakeCluster()
  for (const name of nodes) cluster.addNode(name)
  const id = cluster.addNetwork('back', subnet, spec)
  return { cluster, id, network: () => getBody(cluster.catalog, 'network', id)! }
}

const templateOn = (...ids: string[]): TaskSpec => ({
  ContainerSpec: { Image: 'nginx' },
  Networks: ids.map((Target) => ({ Target })),
})

const specOn = (id: string, Replicas: number): Partial<ServiceSpec> => ({
  TaskTemplate: templateOn(id),
  Mode: { Replicated: { Replicas } },
})

/** The last bytes of the addresses that tasks hold, in ascending order. */
const hostsOf = (cluster: FakeCluster): number[] =>
  cluster.tasks
    .flatMap(({ body }) => body.Addresses ?? [])
    .map(({ Addr }) => Number(/(\d+)\//.exec(Addr)?.[1]))
    .toSorted((left, right) => left - right)

const vipsOf = (cluster: FakeCluster, name: string): string[] =>
  (cluster.service(name).body.Endpoint.VirtualIPs ?? []).map(({ Addr }) => Addr)

const pendingErrorOf = (cluster: FakeCluster): string | undefined =>
  cluster.tasks.find(({ state }) => state === 'pending')?.body.Status.Err

test('gives a task one address on each overlay network, together with its node', () => {
  const { cluster, id } = clusterWith('10.9.0.0/24')
  const front = cluster.addNetwork('front', '10.8.0.0/20')
  cluster.addService('web', { TaskTemplate: templateOn(front, 'bridge', id), Mode: { Global: {} } })
  cluster.pass()
  assert.deepEqual(
    cluster.tasks.map(({ body }) => body.Addresses?.map(({ Addr }) => Addr).join() ?? '').sort(),
    ['10.8.0.2/20,10.9.0.2/24', '10.8.0.3/20,10.9.0.3/24'],
  )
  assert.deepEqual(vipsOf(cluster, 'web'), ['10.8.12.40/20', '10.9.0.168/24'])
})

test('keeps to the IP range, and skips the gateway and auxiliary addresses', () => {
  const Config = [{ IPRange: '10.9.0.0/29', AuxiliaryAddresses: { router: '10.9.0.3' } }]
  const { cluster, id, network } = clusterWith('10.9.0.0/24', { IPAM: { Config } })
  cluster.addService('web', { ...specOn(id, 5), EndpointSpec: { Mode: 'dnsrr' } })
  cluster.converge()
  assert.deepEqual(hostsOf(cluster), [2, 4, 5, 6, 7])
  assert.equal(capacityOf(network()), 5)
  assert.deepEqual(vipsOf(cluster, 'web'), [])
})

test('rotates through the subnet before it reuses an address, also under a new leader', () => {
  const { cluster, id } = clusterWith('10.9.0.0/29')
  cluster.addService('web', specOn(id, 1))
  const seen = [1, 2, 3, 4, 5, 6].flatMap((round) => {
    cluster.setImage('web', `image-${round}`)
    if (round === 3) cluster.leaderState = initialLeaderState
    cluster.converge()
    cluster.advance(10_000)
    return hostsOf(cluster)
  })
  assert.deepEqual(vipsOf(cluster, 'web'), ['10.9.0.4/29'])
  assert.deepEqual(seen, [2, 3, 5, 6, 2, 3])
})

test('does not give the addresses of a removed service to the next one', () => {
  const { cluster, id } = clusterWith('10.9.0.0/24')
  const old = cluster.addService('old', specOn(id, 2))
  cluster.converge()
  cluster.remove('service', old)
  cluster.converge()
  cluster.addService('new', specOn(id, 2))
  cluster.converge()
  assert.deepEqual([hostsOf(cluster), vipsOf(cluster, 'new')], [[4, 5], ['10.9.0.244/24']])
})

test('a service that is created again gets its former virtual IP, whatever came between', () => {
  const { cluster, id } = clusterWith('10.9.0.0/24')
  const old = cluster.addService('api', specOn(id, 1))
  cluster.converge()
  const before = vipsOf(cluster, 'api')
  cluster.remove('service', old)
  for (const name of ['db', 'web', 'api']) cluster.addService(name, specOn(id, 1))
  cluster.converge()
  assert.deepEqual([before.length, vipsOf(cluster, 'api')], [1, before])
})

test('services whose names lead to the same virtual IP get the other free addresses', () => {
  const { cluster, id } = clusterWith('10.9.0.0/29')
  const names = ['a', 'b', 'c', 'd', 'e']
  for (const name of names) cluster.addService(name, specOn(id, 0))
  cluster.converge()
  assert.equal(new Set(names.flatMap((name) => vipsOf(cluster, name))).size, 5)
})

test('a task on a full network is pending with the reason, until an address is released', () => {
  const { cluster, id } = clusterWith('10.9.0.0/29')
  cluster.addService('first', specOn(id, 4))
  cluster.converge()
  cluster.scale('first', 2)
  cluster.addService('second', specOn(id, 1))
  // The API counts the new replicas, but a task that is still stopping keeps its address.
  cluster.pass()
  cluster.pass()
  assert.match(pendingErrorOf(cluster) ?? '', /network back has no free address/)
  cluster.converge()
  assert.equal(cluster.running.length, 3)
  assert.equal(vipsOf(cluster, 'second').length, 1)
})

test('releases the address of a task on a dead node only once it is replaced', () => {
  const { cluster, id } = clusterWith('10.9.0.0/24')
  cluster.addService('web', specOn(id, 2))
  cluster.converge()
  const lost = cluster.tasks.find(({ node }) => node === idOf('n2'))!
  cluster.setMember('n2', 'dead')
  cluster.converge()
  assert.deepEqual(hostsOf(cluster), [2, 3])
  cluster.advance(15_000)
  cluster.converge()
  assert.equal(cluster.task(lost.id)?.body.Addresses, undefined)
  assert.deepEqual(cluster.catalog.get('task', lost.id)?.claims, [])
  assert.equal(hostsOf(cluster).length, 2)
})

test('a change of networks replaces the tasks, and the old virtual IP outlasts them', () => {
  const { cluster, id } = clusterWith('10.9.0.0/24')
  const front = cluster.addNetwork('front', '10.8.0.0/24')
  cluster.addService('web', specOn(id, 1))
  cluster.converge()
  cluster.patchSpec('web', { TaskTemplate: templateOn(front) })
  cluster.pass()
  assert.deepEqual(vipsOf(cluster, 'web'), ['10.9.0.168/24', '10.8.0.168/24'])
  cluster.converge()
  assert.deepEqual(vipsOf(cluster, 'web'), ['10.8.0.168/24'])
  assert.deepEqual(
    cluster.running.map(({ body }) => body.Addresses?.[0]?.NetworkID),
    [front],
  )
})

for (const [fields, reason] of [
  [{ networkError: 'nft is missing' }, 'no overlay networks ("nft is missing")'],
  [{ networkError: 'no bridge', usableNetworks: ['other'] }, 'no overlay networks ("no bridge")'],
  [{}, 'still starting'],
  [{ localSubnets: ['10.9.0.128/25'] }, 'network back overlaps the local subnet 10.9.0.128/25'],
] as const) {
  test(`a node takes only tasks without networks, for the reason "${reason}"`, () => {
    const { cluster, id } = clusterWith('10.9.0.0/24', {}, ['n1'])
    const { localSubnets: _none, ...record } = cluster.nodeRecords.get(idOf('n1'))!
    cluster.nodeRecords.set(idOf('n1'), { ...record, ...fields })
    cluster.addService('web', specOn(id, 1))
    cluster.addService('plain')
    cluster.converge()
    assert.equal(pendingErrorOf(cluster), `no suitable node (${reason} on 1 node)`)
    assert.deepEqual([cluster.running.length, hostsOf(cluster)], [1, []])
  })
}

test('a route rules out no network, and an address of the node does', () => {
  for (const [reserved, running] of [
    ['10.8.0.1/32', 1],
    ['10.9.0.7/32', 0],
  ] as const) {
    const { cluster, id } = clusterWith('10.9.0.0/24', {}, ['n1'])
    const subnets = { localSubnets: ['10.0.0.0/8'], reservedSubnets: [reserved] }
    cluster.nodeRecords.set(idOf('n1'), { ...cluster.nodeRecords.get(idOf('n1'))!, ...subnets })
    cluster.addService('web', specOn(id, 1))
    cluster.converge()
    assert.equal(cluster.running.length, running)
  }
})

test('a node whose engine creates no bridge takes tasks on the networks that it has', () => {
  const { cluster, id } = clusterWith('10.9.0.0/24', {}, ['n1'])
  const fault = { networkError: 'no bridge', usableNetworks: [id] }
  cluster.nodeRecords.set(idOf('n1'), { ...cluster.nodeRecords.get(idOf('n1'))!, ...fault })
  cluster.addService('web', specOn(id, 1))
  cluster.converge()
  assert.equal(cluster.running.length, 1)
})

test('gives each engine a range, keeps it, and releases it with its node', () => {
  const { cluster, network } = clusterWith('10.9.0.0/20', { Attachable: true })
  cluster.addNode('n3', { runtime: 'process' })
  cluster.converge()
  assert.deepEqual(Object.values(network().NodeRanges ?? {}), ['10.9.15.128/25', '10.9.15.64/26'])
  cluster.remove('node', idOf('n1'))
  cluster.addNode('n4')
  cluster.converge()
  const expected = { [idOf('n2')]: '10.9.15.64/26', [idOf('n4')]: '10.9.15.0/26' }
  assert.deepEqual(network().NodeRanges, expected)
})

test('tasks use the part of a /24 that no node has, and a later range avoids them', () => {
  const { cluster, id, network } = clusterWith('10.9.0.0/24', { Attachable: true })
  cluster.addService('web', specOn(id, 210))
  cluster.converge()
  assert.equal(cluster.running.length, 210)
  cluster.addNode('n3')
  cluster.converge()
  const ranges = ['10.9.0.240/28', '10.9.0.224/28', '10.9.0.216/29']
  assert.deepEqual(Object.values(network().NodeRanges ?? {}), ranges)
  assert.throws(() => cluster.scale('web', 214), /too few free addresses/)
  cluster.scale('web', 213)
  cluster.converge()
  assert.equal(cluster.running.length + 1, capacityOf(network()))
  assert.equal(hostsOf(cluster).at(-1), 215)
})

test('a /20 has ranges for 90 nodes that join one by one', () => {
  const { cluster, network } = clusterWith('10.9.0.0/20', { Attachable: true }, [])
  for (let at = 100; at < 190; at++) {
    cluster.addNode(`n${at}`)
    cluster.pass()
  }
  assert.equal(new Set(Object.values(network().NodeRanges ?? {})).size, 90)
})

test('allocates with a few look-ups for each task, also beyond the lower half', (context) => {
  const { cluster, id } = clusterWith('10.9.0.0/21', { Attachable: true })
  const holder = context.mock.method(Object.getPrototypeOf(cluster.catalog), 'holder')
  cluster.addService('web', specOn(id, 1500))
  while (cluster.pass().changes.length > 0);
  assert.equal(new Set(cluster.tasks.map(({ body }) => body.Addresses?.[0]?.Addr)).size, 1500)
  assert.ok(holder.mock.callCount() < 5 * 1500, `${holder.mock.callCount()} look-ups`)
})
