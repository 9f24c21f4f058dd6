// Which tasks a node uses when it cannot reach a peer, and when a service prefers a site.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DnsZone } from '#ingress/dns/dns-zone.ts'
import { trafficFindings } from '#manager/health/traffic-control-rules.ts'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import { scopeOf } from '#model/cluster/projection.ts'
import { project } from '#model/kinds.ts'
import type { ClusterView } from '#model/observed.ts'
import { overlayRules } from '#node/network/overlay-rules.ts'
import { NetworkDeriver } from '#node/routing/derive-networks.ts'
import { RouteDeriver } from '#node/routing/derive-routes.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { networkTableSchema } from '#wire/network-table-schema.ts'

const self = idOf('n1')
const names = ['n1', 'n2', 'n3', 'n4']

/** Four nodes, of which n1 and n2 are at home. `vip` and `rr` run on all but n1, which has a client. */
function createCluster(Labels: Record<string, string> = {}) {
  const cluster = new FakeCluster()
  for (const name of names) {
    const labels = { site: name < 'n3' ? 'home' : 'cloud', owner: name }
    cluster.addNode(name, { role: 'worker', labels })
  }
  const Networks = [{ Target: cluster.addNetwork('net', '10.0.1.0/24') }]
  const on = (constraint: string) => ({
    Mode: { Global: {} },
    TaskTemplate: {
      ContainerSpec: { Image: 'web' },
      Networks,
      Placement: { Constraints: [constraint] },
    },
  })
  cluster.addService('client', on('node.hostname==n1'))
  const Ports = [{ TargetPort: 80, PublishedPort: 8080 }]
  cluster.addService('vip', { ...on('node.hostname!=n1'), Labels, EndpointSpec: { Ports } })
  cluster.addService('rr', { ...on('node.hostname!=n1'), Labels, EndpointSpec: { Mode: 'dnsrr' } })
  cluster.converge()
  const derivers = { networks: new NetworkDeriver(), routes: new RouteDeriver() }

  /** Returns the names of the nodes that each way of balancing uses on n1. */
  const targets = (view: ClusterView = cluster.view) => {
    const input = { view, self, version: 1 }
    const table = networkTableSchema.parse(derivers.networks.derive(input))
    const { endpoints = [], services = [] } = table.networks[0] ?? {}
    const nodesAt = (addresses: readonly string[]): string =>
      names
        .filter((name) =>
          endpoints.some((it) => it.node === idOf(name) && addresses.includes(it.address)),
        )
        .join()
    const zone = new DnsZone(table)
    const client = zone.clientAt(endpoints.find(({ node }) => node === self)?.address ?? '')
    const resolve = (name: string): string => {
      const found = zone.resolve(client ?? assert.fail('no client'), name, 'A')
      return found.kind === 'records' ? nodesAt(found.data) : found.kind
    }
    const vip = services.find(({ name }) => name === 'vip')?.vip ?? assert.fail('no virtual IP')
    const rules = overlayRules({ self, networks: table.networks, members: [], nameServers: [] })
    const chain = rules['ip mesh']?.chains[`vip_${vip.replaceAll('.', '_')}`]?.rules.join()
    const published = derivers.routes.derive(input).listeners[0]?.endpoints ?? []
    return {
      vip: nodesAt(chain?.match(/10\.0\.1\.\d+/g) ?? []),
      dnsrr: resolve('rr'),
      tasks: resolve('tasks.rr'),
      offSite: names
        .filter((name) => published.some((it) => it.node === idOf(name) && it.isOffSite))
        .join(),
    }
  }
  return { cluster, targets }
}

const all = 'n2,n3,n4'
const using = (nodes: string, offSite = '') => ({ vip: nodes, dnsrr: nodes, tasks: all, offSite })
const bySite = { 'mesh.prefer': 'node.labels.site' }

const setSite = (cluster: FakeCluster, name: string, Labels: Record<string, string>): void =>
  cluster.patchNode(name, (node) => ({ ...node, Spec: { ...node.Spec, Labels } }))

test('a virtual IP and dnsrr skip a live peer that this node cannot reach, while others remain', () => {
  const { cluster, targets } = createCluster()
  assert.deepEqual(targets(), using(all))
  cluster.dataPath.set(idOf('n3'), false)
  assert.deepEqual(targets(), using('n2,n4'))
  for (const name of ['n2', 'n4']) cluster.dataPath.set(idOf(name), false)
  assert.deepEqual(targets(), using(all))
  cluster.dataPath.set(idOf('n3'), true)
  assert.deepEqual(targets(), using('n3'))
})

test("traffic stays at the caller's site while that has a task that it reaches", () => {
  const { cluster, targets } = createCluster(bySite)
  assert.deepEqual(targets(), using('n2', 'n3,n4'))
  cluster.dataPath.set(idOf('n2'), false)
  assert.deepEqual(targets(), using('n3,n4', 'n3,n4'))
})

test('a site follows the labels of the caller and of its peers', () => {
  const { cluster, targets } = createCluster(bySite)
  targets()
  setSite(cluster, 'n3', { site: 'home' })
  assert.deepEqual(targets(), using('n2,n3', 'n4'))
  setSite(cluster, 'n1', { site: 'cloud' })
  assert.deepEqual(targets(), using('n4', 'n2,n3'))
  setSite(cluster, 'n1', { site: 'office' })
  assert.deepEqual(targets(), using(all, all))
  for (const name of ['n1', 'n2']) setSite(cluster, name, {})
  assert.deepEqual(targets(), using(all))
})

test('a worker knows its site, and no label of a peer that it does not have itself', () => {
  const { cluster, targets } = createCluster(bySite)
  const upserts = project(cluster.catalog, self)
  const catalog = new CatalogView()
  catalog.apply({ index: 1, reset: true, upserts, removals: [] })
  assert.deepEqual(targets({ ...cluster.view, catalog }), using('n2', 'n3,n4'))
  const peers = JSON.stringify(upserts.filter(({ kind, id }) => kind === 'node' && id !== self))
  assert.doesNotMatch(peers, /cloud|owner/)
  const scope = scopeOf(cluster.catalog, self)
  setSite(cluster, 'n1', { site: 'cloud' })
  assert.notEqual(scopeOf(cluster.catalog, self), scope, 'its peers are projected again')
})

const problemsWith = (label: string): string[] => {
  const { cluster } = createCluster({ 'mesh.prefer': `node.labels.${label}` })
  return trafficFindings(cluster.view, cluster.service('vip'), 0).map(({ what }) => what)
}

test('the doctor warns of a preferred label that no node has', () => {
  assert.deepEqual(problemsWith('site'), [])
  assert.match(problemsWith('constructor').join(), /constructor, but no node has that label/)
})
