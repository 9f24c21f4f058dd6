import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import type { DiscoveryRecord } from '#mesh/discovery/types.ts'
import { ClusterStore } from '#node/state/cluster-store.ts'
import { taskRecordOf, type ClusterView } from '#model/observed.ts'
import { deriveRoutes } from '#test/support/derive-tables.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

for (const order of ['before', 'after'] as const) {
  test(`a task record that another node publishes ${order} the owner's has no effect`, () => {
    const cluster = new FakeCluster()
    cluster.addNode('owner')
    cluster.addService('web', {
      EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] },
    })
    cluster.converge()
    cluster.addNode('other')
    const [task] = cluster.tasks
    const real = cluster.records.get(task?.id ?? '')?.record
    assert.ok(task !== undefined && real !== undefined)

    let receive: ((records: readonly DiscoveryRecord[]) => void) | undefined
    using store = new ClusterStore({
      watchCatalog: () => () => {},
      watchMembers: () => () => {},
      watchRecords: (listener) => {
        receive = listener
        return () => {}
      },
    })
    const publish = (node: NodeId, value: unknown): void =>
      receive?.([{ node, epoch: 1, version: 1, key: `task/${task.id}`, value: value as Json }])
    const assertOwnerRecordInUse = (): void => {
      const observed = { ...cluster.view.observed, tasks: store.view.observed.tasks }
      const view: ClusterView = { catalog: cluster.view.catalog, observed }
      const table = deriveRoutes({ view, self: idOf('owner'), version: 1 })
      assert.deepEqual(
        table.listeners[0]?.endpoints.map(({ node }) => node),
        [idOf('owner')],
      )
      assert.deepEqual(
        table.localTasks.map((local) => local.task),
        [task.id],
      )
      assert.deepEqual(taskRecordOf(observed, task), real)
    }

    if (order === 'after') publish(idOf('owner'), real)
    publish(idOf('other'), { ...real, state: 'failed', serving: false })
    if (order === 'before') publish(idOf('owner'), real)
    assertOwnerRecordInUse()
    publish(idOf('other'), null)
    assertOwnerRecordInUse()
    publish(idOf('owner'), null)
    assert.equal(store.view.observed.tasks.size, 0)
  })
}

test('a container record counts only with a container id and a valid value', () => {
  let receive: ((records: readonly DiscoveryRecord[]) => void) | undefined
  using store = new ClusterStore({
    watchCatalog: () => () => {},
    watchMembers: () => () => {},
    watchRecords: (listener) => {
      receive = listener
      return () => {}
    },
  })
  const node = idOf('owner')
  const containerId = 'a'.repeat(64)
  const publish = (id: string, address: string): string[] => {
    const attachments = [{ networkId: 'net', address, aliases: [] }]
    const value = { name: 'tool', hostname: '', attachments }
    receive?.([{ node, epoch: 1, version: 1, key: `container/${id}`, value }])
    return [...(store.view.observed.containers.get(node)?.keys() ?? [])]
  }
  assert.deepEqual(publish(idOf('task'), '10.0.1.2'), [])
  assert.deepEqual(publish(containerId, '10.0.1.2'), [containerId])
  assert.deepEqual(publish(containerId, '10.0.1.2; flush ruleset'), [])
})
