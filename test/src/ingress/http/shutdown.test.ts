import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { test } from 'node:test'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { isStalled, readAll, shortDelay } from '#test/support/io/loop-recorder.ts'
import { TestNode } from '../test-node.ts'
import { endpointOf, taskAt } from '../test-routes.ts'
import { freePort, TestTasks } from '../test-tasks.ts'

const address = '127.0.49.1'

test('delays a graceful shutdown until a slow client has the entire response', async (t) => {
  const clock = new FakeClock()
  const tasks = new TestTasks()
  const member = await new TestCluster().member()
  const node = new TestNode(member, { address, port: await freePort() }, clock)
  t.after(() => {
    tasks.close()
    node.worker.stop()
  })
  const accepted = Promise.withResolvers<Socket>()
  const localTasks = [taskAt('a', await tasks.serve(accepted.resolve))]
  const endpoints = [endpointOf('a', node.id)]
  const port = await freePort()
  node.route({ port, endpoints, localTasks, options: { protocol: 'http' } })
  await shortDelay()
  const client = tasks.client(address, port).pause()
  client.write('GET / HTTP/1.1\r\nHost: web\r\n\r\n')

  // Send a little more than the socket buffers hold, so that the rest waits in the ingress.
  const task = (await accepted.promise).resume()
  task.write('HTTP/1.1 200 OK\r\n\r\n')
  while (!(await isStalled(node.loop))) {
    task.write('x'.repeat(32_768))
    await shortDelay()
  }
  await once(task.end('the last'), 'close')

  node.worker.receive({ kind: 'finish' })
  const hasFinished = async (): Promise<boolean> => {
    clock.advance(1000)
    await shortDelay()
    return node.messages.some(({ kind }) => kind === 'finished')
  }
  for (let second = 0; second < 20; second++) assert.equal(await hasFinished(), false)
  assert.ok((await readAll(client)).toString().endsWith('the last'))
  await eventually(async () => assert.ok(await hasFinished()))
})
