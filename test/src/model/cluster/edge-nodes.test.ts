// The choice of the edge's nodes: what the others lack, and what still works on them.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import { Projection } from '#mesh/catalog/projection.ts'
import { toJson } from '#model/catalog-object.ts'
import { putOrder } from '#model/certificates/acme-order.ts'
import type { CertifiedKey } from '#model/certificates/certificate.ts'
import { edgeKeysOf, refreshKeys } from '#model/certificates/edge-keys.ts'
import { isSelfReported } from '#model/cluster/edge-nodes.ts'
import { edgeObject, storedEdgeSettings } from '#model/cluster/edge.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import { edgeAddressesOf } from '#node/routing/derive-edge.ts'
import { RouteDeriver } from '#node/routing/derive-routes.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const canaries = ['certificate', 'challenge', 'default', 'file', 'label', 'ticket']
let generated = 0

function refresh(cluster: FakeCluster): readonly string[] {
  const changes = refreshKeys(cluster.catalog, cluster.nowMs, {
    accountKey: () => 'canary-account',
    ticketKey: () => `canary-ticket ${++generated}`,
    defaultCertificate: () => ({ KeyPem: 'canary-default' }) as CertifiedKey,
  })
  if (changes.length > 0) cluster.apply(changes)
  return edgeKeysOf(cluster.catalog)?.TicketKeys ?? []
}

function change(cluster: FakeCluster, settings: Partial<EdgeSettings>): void {
  const object = edgeObject({ ...storedEdgeSettings(cluster.catalog), ...settings })
  cluster.apply([{ kind: 'update', object, ifVersion: null }])
}

/** The manager `m`, the workers `e1` and `e22` that serve the edge, and the worker `plain`. */
function createCluster(): FakeCluster {
  const cluster = new FakeCluster()
  cluster.addNode('m', { role: 'manager' })
  for (const name of ['e1', 'e22']) cluster.addNode(name, { labels: { edge: 'true' } })
  cluster.addNode('plain')
  const Labels = {
    'mesh.route': 'a.test:80',
    'traefik.http.middlewares.auth.basicauth.users': 'user:canary-label',
    'traefik.swarm.network': 'front',
  }
  const Placement = { Constraints: ['node.role==manager'] }
  cluster.addService('web', { Labels, TaskTemplate: { ContainerSpec: { Image: 'a' }, Placement } })
  const Dynamic = { http: { middlewares: { a: { basicAuth: { users: ['user:canary-file'] } } } } }
  const Constraints = ['node.labels.edge==true']
  const body = toJson({ KeyPem: 'canary-certificate', Names: ['a.test'] })
  const Challenge = { Type: 'http-01', Token: 't', KeyAuthorization: 'canary-challenge' } as const
  cluster.apply([
    {
      kind: 'create',
      object: edgeObject({ ...defaultEdgeSettings, Enabled: true, Constraints, Dynamic }),
    },
    { kind: 'create', object: { kind: 'certificate', id: 'c', claims: [], body } },
    putOrder('o', null, { Name: 'a.test', Challenge }),
  ])
  cluster.converge()
  refresh(cluster)
  return cluster
}

/** Follows the feed of a worker, and reports what it has after each change. */
function follow(cluster: FakeCluster, name: string) {
  const self = idOf(name)
  const projection = new Projection(meshPolicy, self)
  const catalog = new CatalogView()
  const deriver = new RouteDeriver()
  return () => {
    const delta = projection.advance(cluster.catalog)
    const { index } = cluster.catalog
    if (delta !== null) catalog.apply({ ...delta, index, upserts: [...delta.upserts] })
    const kinds = new Set(cluster.catalog.all().map(({ kind }) => kind))
    const text = JSON.stringify([...kinds].map((kind) => catalog.list(kind)))
    const input = { view: { ...cluster.view, catalog }, self, version: 1 }
    return {
      text,
      canaries: [...new Set(text.match(/(?<=canary-)[a-z]+/g))].sort(),
      ports: deriver.derive(input).listeners.map(({ port }) => port),
      addresses: edgeAddressesOf(input),
    }
  }
}

test('a worker has the keys, routes and ports of the edge only while it serves it', () => {
  const cluster = createCluster()
  const read = follow(cluster, 'plain')
  const serving = { canaries, ports: [80, 443] }
  const leftOut = { canaries: [], ports: [] }
  const expect = (expected: object): void => {
    const found = read()
    assert.deepEqual({ canaries: found.canaries, ports: found.ports }, expected)
  }
  expect(leftOut)
  assert.match(read().text, /traefik.swarm.network/)
  assert.doesNotMatch(read().text, /mesh\.route/)
  cluster.setLabels('plain', { edge: 'true' })
  expect(serving)
  cluster.setLabels('plain', {})
  expect(leftOut)
  change(cluster, { Constraints: [] })
  expect(serving)
  change(cluster, { Enabled: false })
  expect(leftOut)
})

test('a manager that does not meet the constraints opens no entry point', () => {
  const input = { view: createCluster().view, self: idOf('m'), version: 1 }
  const { listeners, edge } = new RouteDeriver().derive(input)
  assert.deepEqual([listeners, edge], [[], undefined])
})

test("on other nodes, the edge's name leads to its healthiest nodes", () => {
  const cluster = createCluster()
  const read = follow(cluster, 'plain')
  assert.equal(follow(cluster, 'e1')().addresses, undefined)
  assert.deepEqual(read().addresses, ['10.0.0.2', '10.0.0.3'])
  cluster.setMember('e1', 'dead')
  assert.deepEqual(read().addresses, ['10.0.0.3'])
  cluster.setLabels('e22', {})
  assert.deepEqual(read().addresses, ['10.0.0.2'])
  change(cluster, { Constraints: ['node.role==manager'] })
  assert.deepEqual(read().addresses, ['10.0.0.1'])
})

test('all ticket keys are replaced when a node that had them is removed or leaves the edge', () => {
  const cluster = createCluster()
  const keptBy = (action: () => void): number => {
    const before = refresh(cluster)
    action()
    return refresh(cluster).filter((key) => before.includes(key)).length
  }
  assert.deepEqual(
    [
      keptBy(() => cluster.remove('node', idOf('plain'))),
      keptBy(() => cluster.addNode('joined', { labels: { edge: 'true' } })),
      keptBy(() => cluster.remove('node', idOf('joined'))),
      keptBy(() => cluster.setLabels('e1', {})),
      keptBy(() => cluster.remove('node', idOf('m'))),
    ],
    [2, 2, 0, 0, 0],
  )
})

test('only the id, role, labels and name of a node are beyond its own control', () => {
  const safe = ['node.id==a', 'node.role!=worker', 'node.labels.edge==true', 'node.hostname==a']
  const unsafe = ['node.hostname!=a', 'engine.labels.edge==true', 'node.ip==10.0.0.1']
  assert.deepEqual([...safe, ...unsafe].filter(isSelfReported), unsafe)
})
