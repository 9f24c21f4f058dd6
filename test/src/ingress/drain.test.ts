import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { DrainTracker } from '#ingress/process/drain-tracker.ts'
import { frameType } from '#ingress/tunnel/tunnel-frame.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { RawPeer } from '#test/support/io/raw-peer.ts'
import { TestNode } from './test-node.ts'
import { endpointOf, taskAt } from './test-routes.ts'
import { roundTrip, TestTasks } from './test-tasks.ts'
import { openTwoNodes, waitForTunnels } from './two-nodes.ts'

const cluster = new TestCluster()
const addresses = ['127.0.0.1', '127.0.0.2'] as const
const [entry, remote] = addresses
let tasks: TestTasks
let first: TestNode
let second: TestNode
let port: number

beforeEach(async () => {
  tasks = new TestTasks()
  ;({ first, second, port } = await openTwoNodes(cluster, addresses))
})

afterEach(() => {
  tasks.close()
  first.worker.stop()
  second.worker.stop()
})

/** Task `a` runs on the first node, `b` on the second. */
async function routeToBoth(): Promise<void> {
  const [a, b] = await Promise.all([tasks.named('a'), tasks.named('b')])
  const endpoints = [endpointOf('a', first.id), endpointOf('b', second.id)]
  first.route({ port, endpoints, peers: [second.peer], localTasks: [taskAt('a', a)] })
  second.route({ port, endpoints, peers: [first.peer], localTasks: [taskAt('b', b)] })
  await waitForTunnels({ first, second })
}

test('all nodes stop using a task as soon as its node drains it, before their tables change', async () => {
  await routeToBoth()
  const seen = new Set<string>()
  for (let at = 0; at < 30; at++) seen.add(await roundTrip(tasks.client(entry, port), ''))
  assert.deepEqual([...seen].sort(), ['a', 'b'])
  second.worker.receive({ kind: 'drain', task: 'b' })
  await eventually(() => assert.equal(second.openConnections('b'), 0))
  for (let at = 0; at < 10; at++) {
    assert.equal(await roundTrip(tasks.client(entry, port), ''), 'a')
    assert.equal(await roundTrip(tasks.client(remote, port), ''), 'a')
  }
})

test('ignores a peer that drains a task of another node', async () => {
  await routeToBoth()
  first.worker.receive({ kind: 'drain', task: 'b' })
  await eventually(() => assert.equal(first.openConnections('b'), 0))
  const seen = new Set<string>()
  for (let at = 0; at < 30; at++) seen.add(await roundTrip(tasks.client(remote, port), ''))
  assert.deepEqual([...seen].sort(), ['a', 'b'])
})

test('does not report a draining task until every peer has acknowledged the drain', async () => {
  second.route({ port, peers: [first.peer], localTasks: [taskAt('b', await tasks.echo())] })
  const peer = await RawPeer.dial(first, second)
  second.worker.receive({ kind: 'drain', task: 'b' })
  await eventually(() => assert.deepEqual(peer.frameTypes, [frameType.drain]))
  await new Promise((resolve) => setTimeout(resolve, 100))
  assert.equal(second.openConnections('b'), undefined)
  peer.sendTaskFrame(frameType.dropped, 'b')
  await eventually(() => assert.equal(second.openConnections('b'), 0))
})

test('does not wait for a peer that has disconnected', async () => {
  second.route({ port, peers: [first.peer], localTasks: [taskAt('b', await tasks.echo())] })
  const peer = await RawPeer.dial(first, second)
  second.worker.receive({ kind: 'drain', task: 'b' })
  await eventually(() => assert.deepEqual(peer.frameTypes, [frameType.drain]))
  assert.equal(second.openConnections('b'), undefined)
  peer.close()
  await eventually(() => assert.equal(second.openConnections('b'), 0))
})

test('waits two seconds for a peer that does not acknowledge the drain', async () => {
  const clock = new FakeClock()
  const reports: [string, number][] = []
  const tracker = new DrainTracker({
    clock,
    isDropped: () => false,
    countOpen: () => 3,
    report: (task, open) => reports.push([task, open]),
  })
  tracker.watch('b')
  clock.advance(1900)
  assert.deepEqual(reports, [])
  clock.advance(200)
  assert.deepEqual(reports, [['b', 3]])
  tracker.stop()
})

test('finds the live task however many others are gone', async () => {
  await routeToBoth()
  const gone = Array.from({ length: 12 }, (_, at) => endpointOf(`gone${at}`, second.id))
  const a = await tasks.named('a')
  const localTasks = [taskAt('a', a)]
  const endpoints = [...gone, endpointOf('a', first.id)]
  first.route({ port, endpoints, peers: [second.peer], localTasks })
  for (let at = 0; at < 10; at++) assert.equal(await roundTrip(tasks.client(entry, port), ''), 'a')
})

test('makes a client wait for a new task if all tasks are draining', async () => {
  await routeToBoth()
  first.worker.receive({ kind: 'drain', task: 'a' })
  second.worker.receive({ kind: 'drain', task: 'b' })
  await eventually(() => assert.equal(second.openConnections('b'), 0))
  const response = roundTrip(tasks.client(entry, port), '')
  await new Promise((resolve) => setTimeout(resolve, 50))
  const endpoints = [endpointOf('c', first.id)]
  const localTasks = [taskAt('c', await tasks.named('c'))]
  first.route({ port, endpoints, peers: [second.peer], localTasks })
  assert.equal(await response, 'c')
})
