import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { applyTransaction } from '#mesh/catalog/apply-transaction.ts'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import { Catalog } from '#mesh/catalog/catalog.ts'
import type { ClusterSecrets, JoiningNode } from '#mesh/catalog/policy.ts'
import type { CatalogDelta, CatalogReader, Change } from '#mesh/catalog/types.ts'
import { CatalogFeed } from '#mesh/node/replica/catalog-feed.ts'
import type { FrameStream, Transport } from '#mesh/transport/transport.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { feedProtocol } from '#mesh/wire/catalog-feed-message.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { nodesOf } from '#model/node.ts'
import { serviceByName } from '#model/service.ts'
import { tasksOf } from '#model/task.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const atMs = 1_700_000_000_000
const secrets: ClusterSecrets = {
  clusterId: 'cluster'.padEnd(25, '0'),
  caCertificatePem: 'the certificate of the authority',
  caKeyPem: 'planted-ca-key',
  joinSecrets: { manager: 'planted-manager-secret', worker: 'planted-worker-secret' },
  gossipKeys: ['planted-gossip-key'],
}

/** A join request with valid defaults. */
function joiningNode(name: string, patch: Partial<JoiningNode> = {}): JoiningNode {
  return {
    node: nodeId(name.padEnd(25, '0')),
    role: 'manager',
    name,
    peerId: `peer of ${name}`,
    keyDigest: 'digest',
    keyType: 'ML-DSA-65',
    raftId: name.length,
    gossipAddress: '10.0.0.1:7946',
    controlAddress: '10.0.0.1:2377',
    dataPathAddress: '10.0.0.1:4789',
    availability: 'active',
    description: {
      Hostname: 'host',
      Platform: { Architecture: 'x86_64', OS: 'linux' },
      Resources: { NanoCPUs: 1e9, MemoryBytes: 1 },
      Engine: { EngineVersion: '28' },
      Runtime: 'docker',
    },
    ...patch,
  }
}

/** Applies a transaction that must succeed. */
function write(catalog: Catalog, changes: readonly Change[]): Catalog {
  const transaction = { request: `at ${catalog.index}`, atMs, changes }
  const applied = applyTransaction(catalog, transaction, catalog.index + 1)
  assert.equal(applied.result.kind, 'applied')
  return applied.catalog
}

const bootstrapped = (): Catalog =>
  write(Catalog.empty, meshPolicy.bootstrap(secrets, joiningNode('initial'), atMs))

test("bootstrap creates the CA, the first manager and Docker's default settings", () => {
  const catalog = bootstrapped()
  const pem = secrets.caCertificatePem
  const present = {
    signerPem: pem,
    trustedPem: [pem],
    chainPem: [],
    lifetimeMs: 90 * 24 * 3600 * 1000,
    servers: [],
  }
  assert.deepEqual(meshPolicy.clusterCa(catalog), { ...secrets, ...present })
  assert.equal(meshPolicy.roleOf(catalog, joiningNode('initial').node), 'manager')
  assert.deepEqual(meshPolicy.members(catalog), [
    {
      node: joiningNode('initial').node,
      name: 'initial',
      role: 'manager',
      peerId: 'peer of initial',
      gossipAddress: '10.0.0.1:7946',
      controlAddress: '10.0.0.1:2377',
      dataPathAddress: '10.0.0.1:4789',
      raftId: joiningNode('initial').raftId,
      keyDigest: joiningNode('initial').keyDigest,
    },
  ])
  assert.equal(clusterOf(catalog)?.taskHistoryLimit, 5)
  assert.equal(clusterOf(catalog)?.body.CreatedAt, '2023-11-14T22:13:20.000Z')
  const [node] = nodesOf(catalog)
  assert.equal(node?.address, '10.0.0.1')
  assert.equal(node?.body.ManagerStatus?.Addr, '10.0.0.1:2377')
  assert.equal(node?.state, 'unknown')
})

test('rejects a second cluster object and a duplicate Raft id', () => {
  const catalog = bootstrapped()
  const again = meshPolicy.bootstrap(
    { ...secrets, clusterId: 'other' },
    joiningNode('second'),
    atMs,
  )
  const twice = meshPolicy.admit(
    joiningNode('third', { raftId: joiningNode('initial').raftId }),
    atMs,
  )
  for (const changes of [again, twice]) {
    const { result } = applyTransaction(catalog, { request: 'r', atMs, changes }, 2)
    assert.equal(result.kind === 'refused' && result.refusal.code, 'catalog/claim-taken')
  }
})

test('two nodes may have the same name, and each has the role it was admitted with', () => {
  const worker = joiningNode('worker-one', { name: 'host', role: 'worker', availability: 'drain' })
  const other = joiningNode('worker-number-two', { name: 'host', role: 'worker' })
  const one = write(bootstrapped(), meshPolicy.admit(worker, atMs))
  const catalog = write(one, meshPolicy.admit(other, atMs))
  assert.equal(meshPolicy.roleOf(catalog, worker.node), 'worker')
  assert.equal(nodesOf(catalog).filter((node) => node.name === 'host').length, 2)
  assert.ok(nodesOf(catalog).some((node) => node.availability === 'drain'))
  assert.equal(meshPolicy.roleOf(catalog, idOf('unknown')), null)
})

const plantedSecret = {
  Spec: { Name: 'key', Data: 'planted-secret-data' },
  NameID: 'key',
  Revision: 1,
}

/** A cluster with a marker string in every place that a worker must not see. */
function createCluster(): { readonly cluster: FakeCluster; readonly catalog: CatalogReader } {
  const cluster = new FakeCluster()
  cluster.catalog = Catalog.empty
  cluster.apply(meshPolicy.bootstrap(secrets, joiningNode('initial'), atMs))
  cluster.addNode('n1', { labels: { note: 'planted-node-label' } })
  cluster.addNode('n2', { labels: { note: 'planted-own-label' } })
  cluster.addService('web', {
    Labels: { 'mesh.drain': '3s', owner: 'planted-service-label' },
    Mode: { Global: {} },
    TaskTemplate: { ContainerSpec: { Image: 'planted-image', Env: ['KEY=planted-env'] } },
    EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] },
  })
  const hidden = { kind: 'secret', id: 's1', claims: [], body: plantedSecret }
  cluster.apply([{ kind: 'create', object: hidden }])
  cluster.converge()
  cluster.addService('waiting', {
    TaskTemplate: {
      ContainerSpec: { Image: 'planted-image' },
      Placement: { Constraints: ['node.labels.x==y'] },
    },
  })
  cluster.pass()
  return { cluster, catalog: cluster.catalog }
}

const planted = [
  'planted-ca-key',
  'planted-manager-secret',
  'planted-worker-secret',
  'planted-secret-data',
  'planted-node-label',
  'planted-service-label',
]

test('a worker never sees keys, tokens, secrets, or labels that are not for it', () => {
  const { catalog } = createCluster()
  const full = JSON.stringify(
    ['cluster', 'node', 'service', 'secret'].map((kind) => catalog.list(kind)),
  )
  for (const marker of planted) assert.ok(full.includes(marker), `${marker} is in the full catalog`)
  const seen = JSON.stringify(meshPolicy.project(catalog, idOf('n2')))
  for (const marker of planted) assert.ok(!seen.includes(marker), `${marker} leaked`)
  // Workers gossip too, so they need the keyring.
  assert.ok(seen.includes('planted-gossip-key'))
})

test('the catalog feed sends no secret to a worker, in the snapshot or in deltas', () => {
  const { cluster } = createCluster()
  const clock = new FakeClock()
  const frames: Uint8Array[] = []
  const openers: ((stream: FrameStream) => void)[] = []
  const watchers: ((delta: CatalogDelta) => void)[] = []
  const feed = new CatalogFeed({
    transport: {
      onStream: (protocol, listener) => protocol === feedProtocol && openers.push(listener),
      onRequest: () => {},
    } as Partial<Transport> as Transport,
    policy: meshPolicy,
    clock,
    log: silentLog,
    catalog: () => cluster.catalog,
    watchCatalog(listener) {
      watchers.push(listener)
      return () => {}
    },
    isCurrent: () => true,
    barrier: () => Promise.reject(new Error('no manager follows this feed')),
  })
  const send = (frame: Uint8Array): boolean => frames.push(frame) > 0
  openers[0]?.({ peer: idOf('n2'), send, onFrame() {}, onClose() {}, close() {} })
  const first = frames.length
  assert.ok(Buffer.concat(frames).includes('planted-own-label'), 'the node of the worker is sent')

  const { index } = cluster.catalog
  const hidden = { kind: 'secret', id: 's2', claims: [], body: plantedSecret }
  cluster.apply([{ kind: 'create', object: hidden }])
  cluster.addNode('n3', { labels: { note: 'planted-node-label' } })
  watchers[0]?.({
    index: index + 1,
    reset: false,
    upserts: cluster.catalog.list('node'),
    removals: [],
  })
  clock.advance(1000)
  assert.ok(frames.length > first, 'the change is sent')
  const sent = Buffer.concat(frames)
  for (const marker of planted) assert.ok(!sent.includes(marker), `${marker} was sent`)
  feed.stop()
})

test('a worker sees its own tasks in full, and only the placement of other tasks', () => {
  const { catalog } = createCluster()
  const tasks = meshPolicy.project(catalog, idOf('n2')).filter((object) => object.kind === 'task')
  assert.equal(tasks.length, 2, 'unassigned tasks are omitted')
  for (const task of tasks) {
    const text = JSON.stringify(task)
    const isOwn = text.includes(idOf('n2'))
    assert.equal(text.includes('planted-env'), isOwn)
    assert.equal(text.includes('planted-image'), isOwn)
  }
  const idle = JSON.stringify(meshPolicy.project(catalog, idOf('unknown')))
  assert.ok(!idle.includes('planted-env') && !idle.includes('planted-image'))
})

test('views and the policy work on a projection as on the full catalog', () => {
  const { catalog } = createCluster()
  const projection = new CatalogView()
  const upserts = meshPolicy.project(catalog, idOf('n2'))
  projection.apply({ index: catalog.index, reset: true, upserts, removals: [] })
  assert.equal(meshPolicy.clusterCa(projection), null)
  assert.equal(clusterOf(projection)?.body.CaCertificatePem, secrets.caCertificatePem)
  assert.deepEqual(meshPolicy.members(projection), meshPolicy.members(catalog))
  const web = serviceByName(projection, 'web')
  assert.deepEqual(web?.ports, serviceByName(catalog, 'web')?.ports)
  assert.deepEqual([web?.mesh.drainMs, web?.mode.kind], [3000, 'global'])
  const placed = tasksOf(projection).map(
    ({ id, node, generation, isRunnable, state, serviceId }) => [
      id,
      node,
      generation,
      isRunnable,
      state,
      serviceId,
    ],
  )
  assert.equal(placed.length, 2)
  for (const [id, node] of placed) {
    assert.equal(tasksOf(catalog).find((task) => task.id === id)?.node, node)
  }
})

test('forcing a new cluster demotes the other managers and leaves the cluster object alone', () => {
  const change = meshPolicy.admit(joiningNode('other'), atMs)
  const worker = meshPolicy.admit(joiningNode('worker', { role: 'worker', raftId: 99 }), atMs)
  const before = write(bootstrapped(), [...change, ...worker])
  const [first, ...others] = nodesOf(before)
  assert.ok(first !== undefined)
  const survivor = { node: nodeId(first.id), raftId: 1234 }
  const after = write(before, meshPolicy.forceNewCluster(before, survivor))
  assert.deepEqual(
    nodesOf(after).map(({ id, role, mesh }) => [id, role, mesh.RaftId]),
    [[first.id, 'manager', 1234], ...others.map(({ id, mesh }) => [id, 'worker', mesh.RaftId])],
  )
  assert.equal(after.holder('raft/1234')?.id, first.id)
  assert.deepEqual(clusterOf(after), clusterOf(before))
})

test('detects a node that became a worker after its certificate was issued', () => {
  const manager = joiningNode('boss')
  const worker = joiningNode('helper', { role: 'worker' })
  const catalog = write(write(Catalog.empty, meshPolicy.bootstrap(secrets, manager, atMs)), [
    ...meshPolicy.admit(worker, atMs),
  ])
  assert.ok(meshPolicy.wasWorkerSince(catalog, worker.node, atMs - 1))
  assert.ok(!meshPolicy.wasWorkerSince(catalog, worker.node, atMs))
  assert.ok(!meshPolicy.wasWorkerSince(catalog, manager.node, atMs - 1))
  assert.ok(!meshPolicy.wasWorkerSince(catalog, joiningNode('unknown').node, atMs - 1))
})

test('treats a node as removed if the catalog lacks it and is newer than its certificate', () => {
  const catalog = bootstrapped()
  const manager = joiningNode('initial').node
  const removed = joiningNode('gone').node
  assert.ok(meshPolicy.wasRemovedSince(catalog, removed, atMs - 1))
  assert.ok(!meshPolicy.wasRemovedSince(catalog, removed, atMs), 'it may have joined since')
  assert.ok(!meshPolicy.wasRemovedSince(catalog, manager, atMs - 1))
})
