import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { PortConfig } from '#model/docker.ts'
import { validatePublishedPort, publishPorts } from '#model/published-ports.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

/** Returns the published ports, or the error message. */
function publish(
  catalog: CatalogReader,
  wanted: readonly PortConfig[],
  { current = [], seed = 1 }: { current?: readonly PortConfig[]; seed?: number } = {},
): readonly PortConfig[] | string {
  const random = new SeededRandom(seed)
  const result = publishPorts({ catalog, wanted, current, random })
  return result.kind === 'published' ? result.ports : result.problem
}

function createCluster(): FakeCluster {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  return cluster
}

test('fills in defaults, and allocates a dynamic port if none is requested', () => {
  for (let seed = 1; seed <= 50; seed++) {
    const ports = publish(createCluster().catalog, [{ TargetPort: 80 }], { seed })
    assert.ok(typeof ports !== 'string')
    const published = ports[0]?.PublishedPort ?? 0
    assert.deepEqual(ports, [
      { TargetPort: 80, Protocol: 'tcp', PublishMode: 'ingress', PublishedPort: published },
    ])
    assert.ok(published >= 30_000 && published <= 32_767)
  }
})

test('never allocates a port that is claimed or that a later entry requests', () => {
  const cluster = createCluster()
  const all = Array.from({ length: 2768 }, (_, at) => 30_000 + at)
  const taken = all.filter((port) => port !== 30_007 && port !== 31_000)
  const Ports = taken.map((port) => ({ TargetPort: port, PublishedPort: port }))
  cluster.addService('other', { EndpointSpec: { Ports } })
  const wanted = [{ TargetPort: 80 }, { TargetPort: 81, PublishedPort: 31_000 }]
  const ports = publish(cluster.catalog, wanted)
  assert.ok(typeof ports !== 'string')
  assert.deepEqual(
    ports.map((port) => port.PublishedPort),
    [30_007, 31_000],
  )
  const udp = publish(cluster.catalog, [{ TargetPort: 80, Protocol: 'udp' }])
  assert.ok(typeof udp !== 'string', 'another protocol has ports of its own')
  const tooMany = publish(cluster.catalog, [
    { TargetPort: 1 },
    { TargetPort: 2 },
    { TargetPort: 3 },
  ])
  assert.equal(tooMany, 'every port from 30000 to 32767 is taken')
})

test('an update keeps the dynamic port of the service', () => {
  const { catalog } = createCluster()
  const current = [{ TargetPort: 80, PublishedPort: 30_123, Protocol: 'tcp' as const }]
  const ports = publish(catalog, [{ TargetPort: 81 }, { TargetPort: 80 }], { current })
  assert.ok(typeof ports !== 'string')
  assert.equal(ports[1]?.PublishedPort, 30_123)
})

test('rejects a port that is published twice', () => {
  const twice = [
    { TargetPort: 80, PublishedPort: 8080 },
    { TargetPort: 81, PublishedPort: 8080 },
  ]
  assert.equal(publish(createCluster().catalog, twice), 'port 8080/tcp is published twice')
})

test('does not allocate dynamic host-mode ports', () => {
  const host: PortConfig = { TargetPort: 80, PublishMode: 'host' }
  assert.deepEqual(publish(createCluster().catalog, [host, { ...host, TargetPort: 81 }]), [
    { ...host, Protocol: 'tcp' },
    { ...host, TargetPort: 81, Protocol: 'tcp' },
  ])
})

for (const port of [2377, 7946, 4789, 0, -1, 65_536, 1.5]) {
  test(`port ${port} cannot be published`, () => {
    assert.notEqual(validatePublishedPort(createCluster().catalog, port), null)
  })
}

test('reserves the ports that the nodes are configured with, not the default ones', () => {
  const cluster = createCluster()
  cluster.patchNode('n1', (node) => ({
    ...node,
    Mesh: { ...node.Mesh, DataPathAddress: '10.0.0.1:5000' },
  }))
  assert.equal(validatePublishedPort(cluster.catalog, 4789), null)
  assert.match(validatePublishedPort(cluster.catalog, 5000) ?? '', /data path port of node n1/)
})

test('reserves only the gossip port for UDP', () => {
  const { catalog } = createCluster()
  assert.match(validatePublishedPort(catalog, 7946, 'udp') ?? '', /gossip port/)
  for (const port of [2377, 4789, 53]) {
    assert.equal(validatePublishedPort(catalog, port, 'udp'), null)
  }
})

test("reserves the DNS server's own port for both protocols", () => {
  const { catalog } = createCluster()
  for (const protocol of ['tcp', 'udp']) {
    assert.match(validatePublishedPort(catalog, 7953, protocol) ?? '', /DNS server/)
  }
})

test('rejects a port in both ingress and host mode', () => {
  const cluster = createCluster()
  const host = { TargetPort: 80, PublishedPort: 8080, PublishMode: 'host' } as const
  const ingress = { TargetPort: 80, PublishedPort: 9090 }
  cluster.addService('one', { EndpointSpec: { Ports: [host] } })
  cluster.addService('two', { EndpointSpec: { Ports: [ingress] } })
  const { catalog } = cluster
  assert.ok(typeof publish(catalog, [host]) !== 'string', 'two services may share it')
  assert.equal(
    publish(catalog, [{ ...ingress, PublishedPort: 8080 }]),
    'port 8080/tcp is published in mode host by service one',
  )
  assert.equal(
    publish(catalog, [{ ...host, PublishedPort: 9090 }]),
    'port 9090/tcp is published on every node by service two',
  )
  assert.equal(publish(catalog, [host, host]), 'port 8080/tcp is published twice')
  assert.equal(
    publish(catalog, [{ ...host, PublishedPort: 2377 }]),
    'port 2377 is the API and join port of node n1 itself',
  )
  const other = { ...host, PublishedPort: 9090, Protocol: 'udp' } as const
  assert.ok(typeof publish(catalog, [other]) !== 'string', 'another protocol is another port')
})

test('an update may move a port between the modes', () => {
  const cluster = createCluster()
  const host = { TargetPort: 80, PublishedPort: 8080, PublishMode: 'host' } as const
  const ingress = { ...host, PublishMode: 'ingress' } as const
  cluster.addService('one', { EndpointSpec: { Ports: [host] } })
  cluster.addService('two', { EndpointSpec: { Ports: [{ ...ingress, PublishedPort: 9090 }] } })
  assert.ok(typeof publish(cluster.catalog, [ingress], { current: [host] }) !== 'string')
  const back = { ...host, PublishedPort: 9090 }
  const current = [{ ...back, PublishMode: 'ingress' }] as const
  assert.ok(typeof publish(cluster.catalog, [back], { current }) !== 'string')
})
