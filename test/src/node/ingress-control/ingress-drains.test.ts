import assert from 'node:assert/strict'
import { beforeEach, test } from 'node:test'
import { silentLog, type LogFields } from '#mesh/base/log.ts'
import { IngressDrains, maxReportDelayMs } from '#node/ingress-control/ingress-drains.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const active = {}
let clock: FakeClock
let drains: IngressDrains
let ended: string[]
let warnings: LogFields[]

beforeEach(() => {
  clock = new FakeClock()
  warnings = []
  const log = { ...silentLog, warn: (fields: LogFields) => void warnings.push(fields) }
  drains = new IngressDrains({ clock, log })
  drains.addSource(active)
  ended = []
})

function begin(task: string, deadlineMs: number): void {
  void drains.begin({ task, serviceId: `of ${task}` }, deadlineMs).then(() => ended.push(task))
}

const flushPromises = (): Promise<void> => new Promise((resolve) => void setImmediate(resolve))

/** Asserts that exactly these drains have ended, in this order. */
async function assertEnded(...tasks: string[]): Promise<void> {
  await flushPromises()
  assert.deepEqual(ended, tasks)
}

test('a drain ends with the last connection of its own task', async () => {
  begin('a', 10_000)
  begin('b', 10_000)
  drains.reportOpenConnections(active, 'a', 2)
  await assertEnded()
  drains.reportOpenConnections(active, 'b', 0)
  await assertEnded('b')
  drains.reportOpenConnections(active, 'a', 0)
  await assertEnded('b', 'a')
  assert.deepEqual(drains.tasks, [])
})

test('an ingress that never reports delays a task only for a limited time', async () => {
  begin('a', 10_000)
  clock.advance(10_000 + maxReportDelayMs - 1)
  await assertEnded()
  clock.advance(1)
  await assertEnded('a')
})

test('waits for open connections until the deadline and no longer', async () => {
  begin('a', 10_000)
  drains.reportOpenConnections(active, 'a', 2)
  clock.advance(9999)
  await assertEnded()
  clock.advance(1)
  await assertEnded('a')
})

test('waits for every node to drop the task, even with a deadline of zero', async () => {
  begin('a', 0)
  clock.advance(1000)
  await assertEnded()
  drains.reportOpenConnections(active, 'a', 2)
  await assertEnded('a')
})

test('ends all drains when the ingress is gone', async () => {
  begin('a', 10_000)
  begin('b', 10_000)
  drains.endAll()
  await assertEnded('a', 'b')
})

test('counts started and overdue drains by service', () => {
  begin('a', 10_000)
  begin('b', 10_000)
  begin('c', 0)
  assert.equal(drains.counts.inProgress, 3)
  drains.reportOpenConnections(active, 'a', 2)
  drains.reportOpenConnections(active, 'b', 0)
  clock.advance(10_000)
  drains.reportOpenConnections(active, 'c', 0)
  assert.equal(drains.counts.inProgress, 0)
  assert.deepEqual(
    [...drains.counts.byService],
    [
      ['of a', { started: 1, overdue: 1 }],
      ['of b', { started: 1, overdue: 0 }],
      ['of c', { started: 1, overdue: 0 }],
    ],
  )
})

test('counts services beyond the cardinality limit together', () => {
  for (let at = 0; at < 300; at++) begin(`task-${at}`, 0)
  assert.equal(drains.counts.byService.size, 257)
  assert.equal(drains.counts.byService.get('others')?.started, 44)
})

test('a drain waits for every ingress process, until it reports or exits', async () => {
  const retired = {}
  drains.addSource(retired)
  for (const task of ['a', 'b']) {
    begin(task, 10_000)
    drains.reportOpenConnections(active, task, 0)
  }
  drains.reportOpenConnections(retired, 'a', 1)
  await assertEnded()
  drains.reportOpenConnections(retired, 'a', 0)
  await assertEnded('a')
  drains.removeSource(retired)
  await assertEnded('a', 'b')
})

test('logs the connections that outlast a drain, and names mesh.drain', async () => {
  begin('a', 10_000)
  begin('b', 10_000)
  drains.reportOpenConnections(active, 'a', 2)
  drains.reportOpenConnections(active, 'b', 0)
  clock.advance(10_000)
  await assertEnded('b', 'a')
  assert.deepEqual(warnings, [
    { task: 'a', open: 2, try: 'give them more time with the label mesh.drain' },
  ])
})
