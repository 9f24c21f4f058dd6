import assert from 'node:assert/strict'
import { test } from 'node:test'
import { restoringKey } from '#mesh/discovery/limits.ts'
import { finishRestoring, recordsTimeoutMs } from '#node/state/restoring.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

/** A node with two running tasks, whose restarted agent has reported none of them. */
function restart() {
  const cluster = new FakeCluster()
  const clock = new FakeClock()
  const self = cluster.addNode('self')
  cluster.addService('web', { Mode: { Replicated: { Replicas: 2 } } })
  cluster.converge()
  const unreported = [...cluster.records]
  cluster.records.clear()
  const listeners = new Set<() => void>()
  const published: unknown[] = []
  const containers = Promise.withResolvers<void>()
  finishRestoring({
    containersReported: containers.promise,
    clock,
    node: {
      self,
      publish: (key, value) => {
        published.push([key, value])
        return null
      },
    },
    store: {
      get view() {
        return cluster.view
      },
      onChange: (listener) => {
        listeners.add(listener)
        return () => void listeners.delete(listener)
      },
    },
  })
  const reportOne = (): void => {
    cluster.records.set(...(unreported.pop() ?? assert.fail()))
    for (const listener of listeners) listener()
  }
  const reportContainers = (): Promise<void> => {
    containers.resolve()
    return containers.promise
  }
  return { clock, published, reportOne, reportContainers }
}

test('finishes once, when every running task is reported again', async () => {
  const { clock, published, reportOne, reportContainers } = restart()
  await reportContainers()
  reportOne()
  assert.equal(published.length, 0)
  reportOne()
  assert.equal(published.length, 1)
  clock.advance(recordsTimeoutMs)
  assert.deepEqual(published, [[restoringKey, null]])
})

test('waits for the stand-alone containers, so that their names stay in the DNS', async () => {
  const { published, reportOne, reportContainers } = restart()
  reportOne()
  reportOne()
  assert.equal(published.length, 0)
  await reportContainers()
  assert.deepEqual(published, [[restoringKey, null]])
})

test('finishes once if the containers are reported after the timeout', async () => {
  const { clock, published, reportOne, reportContainers } = restart()
  reportOne()
  reportOne()
  clock.advance(recordsTimeoutMs)
  assert.equal(published.length, 1)
  await reportContainers()
  assert.equal(published.length, 1)
})

test('finishes after a timeout if a task is never reported', async () => {
  const { clock, published, reportContainers } = restart()
  await reportContainers()
  clock.advance(recordsTimeoutMs)
  assert.deepEqual(published, [[restoringKey, null]])
})
