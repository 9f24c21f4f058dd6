import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DaemonCluster, waitUntilUp, joinLine } from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'
import { ok } from '../support/meshctl.ts'

test('a node joins without warnings, keeps its flags, and stops without a manager', async () => {
  await using cluster = new DaemonCluster()
  const manager = await cluster.startNode('manager')
  const worker = cluster.add()
  const metrics = `${worker.address}:9323`
  worker.start(await joinLine(manager, 'worker'), ['--metrics-addr', metrics])
  await waitUntilUp(worker)
  await waitFor('the worker is Ready', async () => {
    return (await ok(manager, 'node', 'inspect', 'n2', '-f', '{{.Status.State}}')) === 'ready'
  })
  assert.deepEqual(
    (manager.log() + worker.log()).match(/.*(no tunnel|refused on the data path).*/g),
    null,
  )

  await Promise.all([manager.stop(), worker.stop()])
  worker.start(undefined, ['--availability', 'drain'])
  await waitFor('the worker warns about the flag', () => {
    return worker.log().includes('--availability is ignored')
  })
  assert.equal((await fetch(`http://${metrics}/metrics`)).status, 200)

  await worker.stop()
  assert.deepEqual([manager.exitCode, worker.exitCode], [0, 0])
  assert.doesNotMatch(manager.log() + worker.log(), /shutdown step timed out/)
})
