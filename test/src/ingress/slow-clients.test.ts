import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { TestCluster } from '../../mesh/identity/test-cluster.ts'
import { eventually } from '../../support/eventually.ts'
import { endpointOf, taskAt } from './test-routes.ts'
import { ask, TestTasks } from './test-tasks.ts'
import { openTwoNodes, reachEachOther, type TwoNodes } from './two-nodes.ts'

/** Slow or hostile clients must not delay others, even if they could use up all slabs of a loop. */
const [entry, far] = ['127.0.0.1', '127.0.0.2'] as const
const cluster = new TestCluster()
const floodBytes = 2 * 1024 * 1024
let tasks: TestTasks
let nodes: TwoNodes

beforeEach(async () => {
  tasks = new TestTasks()
  nodes = await openTwoNodes(cluster, [entry, far])
})

afterEach(() => {
  tasks.close()
  nodes.first.plane.stop()
  nodes.second.plane.stop()
})

const client = (): Socket => tasks.client(entry, nodes.port)

/** Starts the service's only task on the second node. */
async function serveFar(onSocket: (socket: Socket) => void): Promise<void> {
  const { first, second, port } = nodes
  const endpoints = [endpointOf('b', second.id)]
  const localTasks = [taskAt('b', await tasks.serve(onSocket))]
  first.route({ port, endpoints, peers: [second.peer] })
  second.route({ port, endpoints, peers: [first.peer], localTasks })
  await reachEachOther(nodes)
}

test('unread downloads do not delay other clients, and arrive complete later', async () => {
  await serveFar((socket) => {
    socket.once('data', (bytes) => {
      if (bytes.toString() === 'flood') socket.end(Buffer.alloc(floodBytes))
      else socket.end(bytes)
    })
  })
  const stuck = Array.from({ length: 30 }, () => client().pause())
  for (const socket of stuck) socket.write('flood')
  await new Promise((resolve) => setTimeout(resolve, 500))
  for (let at = 0; at < 20; at++) assert.equal(await ask(client(), `q${at}`), `q${at}`)
  const lengths = stuck.map(async (socket) => {
    let length = 0
    for await (const piece of socket) length += (piece as Buffer).length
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
  const options = { protocol: 'http', answerTimeoutMs: 120_000 } as const
  first.route({
    port,
    endpoints,
    localTasks: [taskAt('a', address)],
    options,
  })
  const count = 1200
  await eventually(async () => assert.match(await answerTo('/'), /ok$/))
  // Connect in batches, because the task's listen backlog is limited.
  while (waiting < count) {
    const sofar = waiting
    for (let at = 0; at < 100; at++) client().write('GET /slow HTTP/1.1\r\nHost: a\r\n\r\nG')
    await eventually(() => assert.equal(waiting, sofar + 100))
  }
  for (let at = 0; at < 10; at++) assert.match(await answerTo('/'), /ok$/)
})

async function answerTo(path: string): Promise<string> {
  const socket = client()
  socket.write(`GET ${path} HTTP/1.1\r\nHost: a\r\n\r\n`)
  const [answer] = (await once(socket, 'data')) as [Buffer]
  socket.destroy()
  return answer.toString()
}
