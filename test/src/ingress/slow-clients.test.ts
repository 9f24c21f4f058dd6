import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { endpointOf, taskAt } from './test-routes.ts'
import { roundTrip, TestTasks } from './test-tasks.ts'
import { openTwoNodes, waitForTunnels, type TwoNodes } from './two-nodes.ts'

/** Slow or hostile clients must not delay others, even if they could use up all slabs of a loop. */
const entry = '127.0.0.1'
const remote = '127.0.0.2'
const cluster = new TestCluster()
const floodBytes = 2 * 1024 * 1024
let tasks: TestTasks
let nodes: TwoNodes

beforeEach(async () => {
  tasks = new TestTasks()
  nodes = await openTwoNodes(cluster, [entry, remote])
})

afterEach(() => {
  tasks.close()
  nodes.first.worker.stop()
  nodes.second.worker.stop()
})

const client = (): Socket => tasks.client(entry, nodes.port)

/** Starts the service's only task on the second node. */
async function serveRemote(onSocket: (socket: Socket) => void): Promise<void> {
  const { first, second, port } = nodes
  const endpoints = [endpointOf('b', second.id)]
  const localTasks = [taskAt('b', await tasks.serve(onSocket))]
  first.route({ port, endpoints, peers: [second.peer] })
  second.route({ port, endpoints, peers: [first.peer], localTasks })
  await waitForTunnels(nodes)
}

test('unread downloads do not delay other clients, and arrive complete later', async () => {
  await serveRemote((socket) => {
    socket.once('data', (bytes) => {
      if (bytes.toString() === 'flood') socket.end(Buffer.alloc(floodBytes))
      else socket.end(bytes)
    })
  })
  const stuck = Array.from({ length: 30 }, () => client().pause())
  for (const socket of stuck) socket.write('flood')
  await new Promise((resolve) => setTimeout(resolve, 500))
  for (let at = 0; at < 20; at++) assert.equal(await roundTrip(client(), `q${at}`), `q${at}`)
  const lengths = stuck.map(async (socket) => {
    let length = 0
    for await (const chunk of socket) length += (chunk as Buffer).length
    return length
  })
  assert.deepEqual(new Set(await Promise.all(lengths)), new Set([floodBytes]))
})

test('clients with pipelined data do not delay other clients', async () => {
  const { first, port } = nodes
  let waiting = 0
  const address = await tasks.serve((socket) => {
    socket.on('data', (bytes) => {
      if (bytes.toString().includes('/slow')) waiting += 1
      else socket.end('HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok')
    })
  })
  const endpoints = [endpointOf('a', first.id)]
  // No request may time out during the test, because that would free its slab.
  const options = { protocol: 'http', responseTimeoutMs: 120_000 } as const
  first.route({
    port,
    endpoints,
    localTasks: [taskAt('a', address)],
    options,
  })
  const count = 1200
  await eventually(async () => assert.match(await fetchPath('/'), /ok$/))
  // Connect in batches, because the task's listen backlog is limited.
  while (waiting < count) {
    const before = waiting
    for (let at = 0; at < 100; at++) client().write('GET /slow HTTP/1.1\r\nHost: a\r\n\r\nG')
    await eventually(() => assert.equal(waiting, before + 100))
  }
  for (let at = 0; at < 10; at++) assert.match(await fetchPath('/'), /ok$/)
})

async function fetchPath(path: string): Promise<string> {
  const socket = client()
  socket.write(`GET ${path} HTTP/1.1\r\nHost: a\r\n\r\n`)
  const [response] = (await once(socket, 'data')) as [Buffer]
  socket.destroy()
  return response.toString()
}
