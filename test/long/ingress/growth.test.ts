// Two real ingress processes add workers under load. The only task is behind the second.
// It needs a spare core, because only CPU time counts as load.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { buildTable, endpointOf, taskAt } from '#test/src/ingress/test-routes.ts'
import { freePort, roundTrip, TestTasks } from '#test/src/ingress/test-tasks.ts'
import { eventually } from '#test/support/eventually.ts'
import { IngressPair } from '#test/support/ingress-pair.ts'
import { testEngine } from '#test/support/io/test-loop.ts'
import { threadSeconds } from '#test/support/load/process-cost.ts'

test('workers are added under load, and no connection fails meanwhile', async (t) => {
  const tasks = new TestTasks()
  t.after(() => tasks.close())
  const port = await freePort()
  const settings = { engine: testEngine, workers: 2, minWorkers: 1 }
  await using pair = await IngressPair.start(['127.0.50.61', '127.0.50.62'], settings)
  const [entry, target] = pair.nodes
  const endpoints = [endpointOf('a', target.identity.nodeId)]
  for (const node of pair.nodes) {
    const localTasks = node === target ? [taskAt('a', await tasks.echo())] : []
    const routes = { port, endpoints, localTasks, peers: [node.peer] }
    node.supervisor.setRoutes(buildTable(node.identity.nodeId, routes))
  }
  const echo = async (text: string): Promise<void> =>
    assert.ok((await roundTrip(tasks.client(entry.host, port), text)) === text)
  const countWorkers = (): number[] =>
    pair.nodes.map(({ supervisor }) => threadSeconds(supervisor.pid ?? 0, 'WorkerThread').length)
  await eventually(() => echo('hello'))
  const held = tasks.client(entry.host, port)
  held.write('x')
  await once(held, 'data')
  assert.deepEqual(countWorkers(), [1, 1])

  const text = 'x'.repeat(2 ** 20)
  // The load goes on after the last worker has started, while the tunnels are replaced.
  let endMs = performance.now() + 60_000
  while (performance.now() < endMs) {
    await Promise.all(Array.from({ length: 4 }, () => echo(text)))
    if (!countWorkers().includes(1)) endMs = Math.min(endMs, performance.now() + 5000)
  }
  assert.deepEqual(countWorkers(), [2, 2])
  assert.equal(await roundTrip(held, 'still open'), 'still open')
})
