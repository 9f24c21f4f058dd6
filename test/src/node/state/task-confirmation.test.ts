import assert from 'node:assert/strict'
import { beforeEach, test } from 'node:test'
import type { Json } from '#mesh/base/json.ts'
import type { DiscoveryRecord } from '#mesh/discovery/types.ts'
import type { Member, MemberState } from '#mesh/membership/types.ts'
import { toJson } from '#model/catalog-object.ts'
import { ClusterStore } from '#node/state/cluster-store.ts'
import { TaskConfirmation } from '#node/state/task-confirmation.ts'
import { deriveRoutes } from '#test/support/derive-tables.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const self = idOf('self')
const peer = idOf('peer')

const watch =
  <Listener>(listeners: Listener[]) =>
  (listener: Listener) => {
    listeners.push(listener)
    return () => {}
  }

/** One node's store, which watches a peer with one published task. */
class Observer {
  readonly clock = new FakeClock()
  readonly published: Json[] = []
  readonly store: ClusterStore
  readonly confirmation: TaskConfirmation
  readonly #cluster = new FakeCluster()
  readonly #onMembers: ((members: readonly Member[]) => void)[] = []
  readonly #onRecords: ((records: readonly DiscoveryRecord[]) => void)[] = []

  constructor() {
    this.#cluster.addNode('peer')
    const Ports = [{ TargetPort: 80, PublishedPort: 8080 }]
    this.#cluster.addService('web', { EndpointSpec: { Ports } })
    this.#cluster.converge()
    const node = {
      self,
      publish: (_key: string, value: Json) => {
        this.published.push(value)
        return null
      },
      watchCatalog: watch([] as unknown[]),
      watchMembers: watch(this.#onMembers),
      watchRecords: watch(this.#onRecords),
    }
    this.store = new ClusterStore(node)
    this.confirmation = new TaskConfirmation({ node, store: this.store, clock: this.clock })
  }

  get isRouted(): boolean {
    const view = { catalog: this.#cluster.catalog, observed: this.store.view.observed }
    return deriveRoutes({ view, self, version: 1 }).listeners[0]?.endpoints.length === 1
  }

  setMember(state: MemberState, incarnation: number, id = peer): void {
    const member = { ...(this.#cluster.members.get(peer) ?? assert.fail()), id, state, incarnation }
    for (const listener of this.#onMembers) listener([member])
  }

  receive(epoch: number, key: string, value: Json): void {
    for (const listener of this.#onRecords) {
      listener([{ node: peer, epoch, version: 1, key, value }])
    }
  }

  receiveTask(epoch: number): void {
    for (const [id, { record }] of this.#cluster.records) {
      this.receive(epoch, `task/${id}`, toJson(record))
    }
  }
}

let observer: Observer

beforeEach(() => {
  observer = new Observer()
  observer.setMember('alive', 1)
  observer.receive(1, 'node/incarnation', 1)
  observer.receiveTask(1)
  observer.store.setDataPath(peer, true)
  observer.setMember('dead', 1)
})

function silenceAndReturn(): void {
  observer.store.setDataPath(peer, false)
  observer.store.setDataPath(peer, true)
}

test('after a reboot, a task gets traffic only once the new daemon has reported it', () => {
  silenceAndReturn()
  assert.equal(observer.isRouted, false, 'its ingress answers')
  observer.setMember('alive', 9)
  assert.equal(observer.isRouted, false, 'its daemon answers')
  observer.receive(9, 'node/incarnation', 9)
  observer.clock.advance(60_000)
  assert.equal(observer.isRouted, false, 'its gossip arrives')
  observer.receiveTask(9)
  assert.equal(observer.isRouted, true)
})

test('after a partition, the records count again once gossip arrives', () => {
  silenceAndReturn()
  observer.setMember('alive', 2)
  assert.equal(observer.isRouted, false)
  observer.receive(1, 'node/incarnation', 2)
  assert.equal(observer.isRouted, true)
})

test('a restart of the daemon alone interrupts nothing', () => {
  assert.equal(observer.isRouted, true)
  observer.setMember('alive', 9)
  observer.receive(9, 'node/incarnation', 9)
  assert.equal(observer.isRouted, true)
})

test('a node without a daemon is trusted again once its ingress has answered for a while', () => {
  silenceAndReturn()
  observer.clock.advance(9000)
  silenceAndReturn()
  observer.clock.advance(9000)
  assert.equal(observer.isRouted, false)
  observer.clock.advance(1000)
  assert.equal(observer.isRouted, true)
})

test('a node publishes each of its own incarnations once', () => {
  for (const incarnation of [5, 5, 6]) observer.setMember('alive', incarnation, self)
  assert.deepEqual(observer.published, [5, 6])
})

test('a node that refutes many suspicions publishes few incarnations, and the last one', () => {
  for (let incarnation = 1; incarnation <= 50; incarnation++) {
    observer.setMember('alive', incarnation, self)
  }
  observer.clock.advance(10_000)
  assert.deepEqual(observer.published, [1, 2, 3, 4, 50])
})
