import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { readToEnd, statusOf } from './http/raw-task.ts'
import type { TestNode } from './test-node.ts'
import { endpointOf, taskAt } from './test-routes.ts'
import { TestTasks } from './test-tasks.ts'
import { openTwoNodes, waitForTunnels } from './two-nodes.ts'

const cluster = new TestCluster()
const uploads = 10
let tasks: TestTasks
let first: TestNode
let second: TestNode
let port: number

beforeEach(async () => {
  tasks = new TestTasks()
  ;({ first, second, port } = await openTwoNodes(cluster, ['127.0.50.71', '127.0.50.72']))
})

afterEach(() => {
  tasks.close()
  first.worker.stop()
  second.worker.stop()
})

/** Starts a task on the second node that reads only the request head, responds and closes. */
async function serveEarlyResponse(
  protocol: 'tcp' | 'http',
  response: string,
  close = (socket: Socket): unknown => socket.destroy(),
): Promise<void> {
  let connections = 0
  const address = await tasks.serve((socket) => {
    // Unread request data makes the task's kernel reset the connection when it is closed.
    const delayMs = connections++ % 2 === 0 ? 0 : 20
    socket.once('data', () => {
      socket.pause()
      setTimeout(() => socket.write(response, () => close(socket)), delayMs)
    })
  })
  const spec = { port, options: { protocol }, endpoints: [endpointOf('b', second.id)] }
  second.route({ ...spec, peers: [first.peer], localTasks: [taskAt('b', address)] })
  first.route({ ...spec, peers: [second.peer] })
  await waitForTunnels({ first, second })
}

/** Posts a large body, and returns all that the client receives. */
function upload(node: TestNode): Promise<string> {
  const client = tasks.client(node.address, port)
  client.write(
    'POST / HTTP/1.1\r\nHost: web\r\nConnection: close\r\nContent-Length: 400000\r\n\r\n',
  )
  client.write(Buffer.alloc(400_000))
  return readToEnd(client)
}

const tooLarge =
  'HTTP/1.1 413 Content Too Large\r\nContent-Length: 5\r\nConnection: close\r\n\r\nlarge'

for (const protocol of ['tcp', 'http'] as const) {
  test(`${protocol}: delivers the response of a local or remote task that rejects an upload`, async () => {
    await serveEarlyResponse(protocol, tooLarge)
    for (const node of [second, first]) {
      for (let at = 0; at < uploads; at++) {
        const received = await upload(node)
        assert.equal(statusOf(received), 413, `upload ${at} through ${node.address}: ${received}`)
        assert.match(received, /\r\n\r\nlarge/)
      }
    }
  })
}

test('http: does not count an early response as a failure of the task', async () => {
  await serveEarlyResponse('http', tooLarge)
  for (let at = 0; at < uploads; at++) await upload(second)
  await eventually(() => {
    const last = second.messages.findLast((message) => message.kind === 'counters')
    const counts = last?.counts.http[0]
    assert.deepEqual([counts?.requests, counts?.ejections, counts?.retries], [uploads, 0, 0])
  })
})

test('http: forwards a close-delimited response that ends in a reset, then resets', async () => {
  await serveEarlyResponse('http', 'HTTP/1.1 413 Content Too Large\r\n\r\nlarge', (socket) =>
    socket.resetAndDestroy(),
  )
  for (const node of [second, first]) {
    const received = await upload(node)
    assert.equal(statusOf(received), 413, received)
    assert.match(received, /large[^]*reset$/)
  }
})
