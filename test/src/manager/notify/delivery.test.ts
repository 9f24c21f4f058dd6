// Ids, grouping, flapping, retries, leader changes and the loss of the quorum.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkReceiver } from '#manager/health/notify-rules.ts'
import { silentLog } from '#mesh/base/log.ts'
import { toApiFinding } from '#model/diagnosis/report.ts'
import { alertStateOf, noAlerts } from '#model/notify/alert.ts'
import { maxAttempts } from '#model/notify/delivery.ts'
import { Controller } from '#platform/runtime/controller.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { NotifiedCluster } from './notified-cluster.ts'

const down = 'Node w1 is down'
const resolved = `Resolved: ${down}`

/** The worker w1 has just stopped to respond. */
async function withLostWorker(): Promise<NotifiedCluster> {
  const cluster = new NotifiedCluster()
  cluster.addNode('w1')
  await cluster.run(4)
  cluster.setMember('w1', 'dead')
  return cluster
}

const idsOf = ({ messages }: NotifiedCluster): string[] =>
  messages.flatMap(({ events }) => events.map(({ id }) => id))

test('an event is sent once for the cluster, and a new leader resolves it', async () => {
  const cluster = await withLostWorker()
  await cluster.run(100)
  cluster.leader = 'n2'
  await cluster.run(200)
  assert.deepEqual(cluster.take(), [[down]])
  cluster.setMember('w1', 'alive')
  await cluster.run(200)
  assert.deepEqual(cluster.take(), [[resolved]])
  const [fired, ended] = cluster.messages.map(({ events: [event] }) => event)
  assert.deepEqual([ended?.key, ended?.since], [fired?.key, fired?.time])
  assert.notEqual(ended?.id, fired?.id)
})

test('a leader that is lost during the send is followed by one repetition, with the same id', async () => {
  const cluster = await withLostWorker()
  const response = Promise.withResolvers<null>()
  cluster.respond = () => response.promise
  await cluster.run(100)
  cluster.leader = 'n2'
  response.resolve(null)
  await cluster.run(100)
  cluster.leader = 'n1'
  await cluster.run(100)
  assert.deepEqual(
    cluster.messages.map(({ sender }) => sender),
    ['n1', 'n2'],
  )
  assert.equal(new Set(idsOf(cluster)).size, 1)
})

test('nothing is sent before it is stored, or again because its result cannot be stored', async () => {
  const cluster = await withLostWorker()
  cluster.rejectsWrites = true
  await cluster.run(100)
  assert.deepEqual(cluster.take(), [])
  cluster.rejectsWrites = false
  cluster.respond = () => {
    cluster.rejectsWrites = true
    return null
  }
  await cluster.run(100)
  cluster.rejectsWrites = false
  await cluster.run(100)
  assert.deepEqual(cluster.take(), [[down]])
  assert.equal(cluster.receivers[0]?.Pending, 0)
})

test('a burst is one message, and a steady stream at most two a minute', async () => {
  const cluster = new NotifiedCluster()
  const names = Array.from({ length: 40 }, (_, at) => `w${at}x`)
  for (const name of names) cluster.addNode(name)
  await cluster.run(4)
  for (const name of names.slice(0, 10)) cluster.setMember(name, 'dead')
  await cluster.run(4)
  cluster.setMember('w10x', 'dead')
  await cluster.run(100)
  assert.deepEqual(
    cluster.take().map(({ length }) => length),
    [11],
  )
  for (const name of names.slice(11)) {
    cluster.setMember(name, 'dead')
    await cluster.run(4)
  }
  await cluster.run(120)
  const stream = cluster.take()
  assert.equal(stream.flat().length, 29)
  assert.ok(stream.length <= 5, `${stream.length} messages`)
})

test('a node that flaps for an hour causes a few messages, and the last is true', async () => {
  const cluster = await withLostWorker()
  for (let cycle = 0; cycle < 12; cycle++) {
    cluster.setMember('w1', 'dead')
    await cluster.run(90, 30)
    cluster.setMember('w1', 'alive')
    await cluster.run(210, 30)
  }
  assert.deepEqual(cluster.take().flat(), [down, resolved, down, resolved, down])
  await cluster.run(600, 60)
  assert.deepEqual(cluster.take(), [[resolved]])
})

test('outages that are each too short add up', async () => {
  const cluster = await withLostWorker()
  for (let cycle = 0; cycle < 10; cycle++) {
    cluster.setMember('w1', 'dead')
    await cluster.run(20)
    cluster.setMember('w1', 'alive')
    await cluster.run(20)
  }
  assert.deepEqual(cluster.take(), [[down]])
})

test('a receiver that hangs delays no other, and gets all that it missed', async () => {
  const cluster = await withLostWorker()
  cluster.addReceiver('slow')
  const response = Promise.withResolvers<string>()
  cluster.respond = (receiver) => (receiver === 'slow' ? response.promise : null)
  await cluster.run(100)
  cluster.setMember('w1', 'alive')
  await cluster.run(100)
  assert.deepEqual(cluster.take(), [[down], [down], [resolved]])
  cluster.respond = () => null
  response.resolve('no response in 15 s')
  await cluster.run(100)
  assert.deepEqual(cluster.take(), [[down, resolved]])
  assert.equal(new Set(idsOf(cluster)).size, 2)
})

test('a dead receiver is retried within a bound, shows in the doctor, and resumes with the next event', async () => {
  const cluster = await withLostWorker()
  cluster.respond = () => 'the request failed with ECONNREFUSED'
  const findings = () =>
    cluster.receivers.flatMap((it) => checkReceiver(it, cluster.nowMs)).map(toApiFinding)
  await cluster.run(300)
  assert.equal(cluster.messages.length, 5)
  assert.partialDeepStrictEqual(findings(), [{ Severity: 'warning' }])
  for (let step = 0; step < 26 * 6; step++) await cluster.jump(600)
  assert.equal(cluster.take().length, maxAttempts)
  assert.equal(findings()[0]?.Severity, 'error')
  assert.match(findings()[0]?.Problem ?? '', /ECONNREFUSED; it has missed 1 event, and is not/)
  cluster.respond = () => null
  cluster.setMember('w1', 'alive')
  await cluster.run(100)
  assert.deepEqual([cluster.take(), findings()], [[[down, resolved]], []])
})

test('the other receivers learn of a dead one', async () => {
  const cluster = await withLostWorker()
  cluster.addReceiver('dead')
  cluster.respond = (receiver) => (receiver === 'dead' ? 'the response was 404 Not Found' : null)
  await cluster.run(3000, 20)
  const delivered = cluster.messages.filter(({ receiver }) => receiver === 'hook')
  assert.deepEqual(
    delivered.flatMap(({ events }) => events.map(({ title }) => title)),
    [down, 'Receiver dead gets no notifications'],
  )
})

test('a new receiver gets what is firing and nothing that is over; a foreign one gets nothing', async () => {
  const cluster = await withLostWorker()
  await cluster.run(100)
  cluster.setMember('w1', 'alive')
  cluster.setDiskFault('n2', 'full')
  await cluster.run(100)
  cluster.take()
  cluster.addReceiver('new')
  cluster.addReceiver('foreign', 'another cluster')
  await cluster.run(100)
  assert.deepEqual(cluster.take(), [['The disk of node n2 is full']])
  for (const name of ['hook', 'new']) cluster.remove('receiver', name)
  await cluster.run(100)
  assert.deepEqual([alertStateOf(cluster.catalog), cluster.take()], [noAlerts, []])
})

test('a manager reports the loss of its quorum by itself, and the end even after a restart', async () => {
  const cluster = new NotifiedCluster()
  await cluster.run(10)
  cluster.stopDaemon('n1')
  cluster.stopDaemon('n2')
  cluster.leader = null
  await cluster.run(100)
  cluster.stopDaemon('n3')
  cluster.hasCatalog = false
  cluster.startDaemon('n3')
  await cluster.run(10)
  cluster.hasCatalog = true
  await cluster.run(100)
  assert.deepEqual(cluster.take(), [['Manager n3 has lost its quorum']])
  assert.match(cluster.messages[0]?.events[0]?.detail ?? '', /2 of 3 managers \(missing: n1 and n2/)
  cluster.stopDaemon('n3')
  for (const name of ['n1', 'n2', 'n3']) cluster.startDaemon(name)
  cluster.leader = 'n1'
  await cluster.run(100)
  assert.deepEqual(cluster.take(), [['Resolved: Manager n3 has lost its quorum']])
})

test('a leader that cannot write its log reports that without Raft', async () => {
  const cluster = new NotifiedCluster()
  cluster.isLeaderStalled = true
  await cluster.run(100)
  assert.deepEqual(cluster.take(), [['Manager n1 cannot write to its disk']])
})

test('a manager reports a controller whose bug recurs, and the end of that', async () => {
  const cluster = new NotifiedCluster()
  const clock = new FakeClock()
  const spec = { name: 'tasks', kinds: [], resyncMs: 1000, pass: () => assert.fail() }
  using broken = new Controller(spec, {
    node: { watchCatalog: () => () => {} },
    clock,
    log: silentLog,
  })
  await clock.run(10_000)
  await cluster.run(100)
  assert.ok(cluster.take().flat().includes('Manager n1 cannot reconcile tasks'))
  broken[Symbol.dispose]()
  await cluster.run(600)
  assert.ok(cluster.take().flat().includes('Resolved: Manager n1 cannot reconcile tasks'))
})
