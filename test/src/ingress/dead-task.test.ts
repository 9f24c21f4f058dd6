import assert from 'node:assert/strict'
import { once } from 'node:events'
import { afterEach, beforeEach, test } from 'node:test'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { get } from '#test/support/http.ts'
import type { TestNode } from './test-node.ts'
import { endpointOf, taskAt } from './test-routes.ts'
import { roundTrip, closeReason, TestTasks } from './test-tasks.ts'
import { openTwoNodes } from './two-nodes.ts'

/**
 * The clock of both nodes is frozen once their tunnels are up. A client that is served after a task
 * has died therefore did not wait for any timer, however slow the machine is.
 */
const cluster = new TestCluster()
const addresses = ['127.0.50.61', '127.0.50.62'] as const
const [entry, remote] = addresses
let clock: FakeClock
let tasks: TestTasks
let first: TestNode
let second: TestNode
let port: number

beforeEach(async () => {
  tasks = new TestTasks()
  clock = new FakeClock()
  ;({ first, second, port } = await openTwoNodes(cluster, addresses, clock))
})

afterEach(() => {
  tasks.close()
  first.worker.stop()
  second.worker.stop()
})

/** Task `a` runs on the first node, `b` on the second. */
async function route(a: string, b: string, protocol: 'tcp' | 'http'): Promise<void> {
  const endpoints = [endpointOf('a', first.id), endpointOf('b', second.id)]
  const options = { protocol }
  first.route({ port, endpoints, options, peers: [second.peer], localTasks: [taskAt('a', a)] })
  second.route({ port, endpoints, options, peers: [first.peer], localTasks: [taskAt('b', b)] })
  await eventually(() => {
    clock.advance(100)
    assert.deepEqual(
      [first.isPeerReachable(second.id), second.isPeerReachable(first.id)],
      [true, true],
    )
  })
}

/** Starts a task that sends its name and then echoes its input. */
const namedEcho = (name: string): Promise<string> =>
  tasks.serve((socket) => {
    socket.write(name)
    socket.pipe(socket)
  })

test('resets only the connections of a killed task, and sends new clients elsewhere at once', async () => {
  const dead = await namedEcho('b')
  await route(await namedEcho('a'), dead, 'tcp')
  const failures: Promise<string | undefined>[] = []
  const kept = []
  for (let at = 0; at < 20; at++) {
    const client = tasks.client(at % 2 === 0 ? entry : remote, port)
    const [name] = (await once(client, 'data')) as [Buffer]
    if (String(name) === 'b') failures.push(closeReason(client))
    else kept.push(client)
  }
  assert.ok(failures.length > 0 && kept.length > 0)
  tasks.kill(dead)
  for (const at of addresses) {
    for (let attempt = 0; attempt < 20; attempt++) {
      assert.equal(await roundTrip(tasks.client(at, port), '!'), 'a!')
    }
  }
  assert.deepEqual(new Set(await Promise.all(failures)), new Set(['ECONNRESET']))
  for (const client of kept) assert.equal(await roundTrip(client, 'still here'), 'still here')
})

test('serves HTTP requests from other tasks after a kill, despite pooled connections', async () => {
  const named = (name: string): Promise<string> =>
    tasks.serve((socket) => {
      socket.on('data', () => socket.write(`HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n${name}`))
    })
  const dead = await named('b')
  await route(await named('a'), dead, 'http')
  assert.deepEqual(await getFromBothNodes(), new Set(['a', 'b']))
  tasks.kill(dead)
  assert.deepEqual(await getFromBothNodes(), new Set(['a']))
})

/** Sends GETs to both nodes, asserts that all succeed, and returns the names of the tasks. */
async function getFromBothNodes(): Promise<Set<string>> {
  const names = new Set<string>()
  for (let attempt = 0; attempt < 40; attempt++) {
    const { status, body } = await get(`http://${addresses[attempt % 2]}:${port}/`)
    assert.equal(status, 200)
    names.add(body)
  }
  return names
}
