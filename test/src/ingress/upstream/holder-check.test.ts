import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { test, type TestContext } from 'node:test'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { UpstreamSocket } from '#platform/io/socket-stream.ts'
import { parseAddress } from '#platform/io/loop.ts'
import { currentBootId, isHolderPresent } from '#platform/kernel/address-holder.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { testLoop } from '#test/support/io/test-loop.ts'
import { endpointOf, taskAt } from '../test-routes.ts'
import { roundTrip, TestTasks, UdpClient } from '../test-tasks.ts'
import { openTwoNodes, waitForTunnels } from '../two-nodes.ts'

const addresses = ['127.0.78.11', '127.0.78.12'] as const
const present = { bootId: currentBootId ?? '', pid: process.pid, links: ['lo'] }
const options = { skip: currentBootId === null && 'needs Linux' }

/**
 * Routes a port of two nodes to `held` on the second, and to `spare` if that is gone. After
 * `endHolder`, the server at `held` stands for the next container with that address.
 */
async function routeToHolder(context: TestContext, protocol: 'tcp' | 'udp') {
  const tasks = new TestTasks()
  const { first, second, port } = await openTwoNodes(new TestCluster(), addresses)
  const child = spawn(process.execPath, ['-e', 'process.stdin.resume()'])
  context.after(() => {
    child.kill('SIGKILL')
    tasks.close()
    first.worker.stop()
    second.worker.stop()
  })

  const serve = async (name: string) =>
    taskAt(
      name,
      protocol === 'tcp' ? await tasks.named(name) : (await tasks.datagramEcho(name)).address,
    )
  const holder = { ...present, pid: child.pid ?? assert.fail() }
  const localTasks = [{ ...(await serve('held')), holder }, await serve('spare')]
  const endpoints = [
    endpointOf('held', second.id),
    { ...endpointOf('spare', second.id), preferred: false },
  ]
  first.route({ port, protocol, endpoints, peers: [second.peer] })
  second.route({ port, protocol, endpoints, peers: [first.peer], localTasks })
  await waitForTunnels({ first, second })

  const endHolder = async (): Promise<void> => {
    child.kill('SIGKILL')
    await once(child, 'exit')
    const endedAtMs = performance.now()
    await eventually(() =>
      assert.ok(performance.now() > endedAtMs + 2, 'the last answer has expired'),
    )
  }
  return { tasks, port, endHolder }
}

test('a holder is gone with any of its links, and after a reboot', options, () => {
  assert.equal(isHolderPresent(present), true)
  assert.equal(isHolderPresent({ ...present, links: ['lo', 'veth0000000'] }), false)
  assert.equal(isHolderPresent({ ...present, bootId: 'earlier' }), false)
})

test(
  'no connection goes to the address of a container that has ended',
  options,
  async (context) => {
    const { tasks, port, endHolder } = await routeToHolder(context, 'tcp')
    const ask = () => Promise.all(addresses.map((host) => roundTrip(tasks.client(host, port), '')))
    assert.deepEqual(await ask(), ['held', 'held'])
    await endHolder()
    assert.deepEqual(await ask(), ['spare', 'spare'])
  },
)

test(
  'an open UDP flow leaves the address of a container that has ended',
  options,
  async (context) => {
    const { tasks, port, endHolder } = await routeToHolder(context, 'udp')
    const clients = await Promise.all(
      addresses.map(
        async (host) => new UdpClient(await tasks.datagramSocket('127.0.0.1'), { host, port }),
      ),
    )
    const ask = (text: string) => Promise.all(clients.map((client) => client.roundTrip(text)))
    assert.deepEqual(await ask('before'), ['held', 'held'])
    await endHolder()
    assert.deepEqual(await ask('after'), ['spare', 'spare'])
  },
)

test('a dial fails if the address changes hands while it connects', async (context) => {
  const tasks = new TestTasks()
  const loop = testLoop(systemClock)
  context.after(() => {
    tasks.close()
    loop.stop()
  })
  let isHeld = true
  const dial = {
    address: parseAddress(await tasks.echo()) ?? assert.fail(),
    hasAddress: () => isHeld,
    timeoutMs: 10_000,
    preface: null,
    traffic: { opened: 0, open: 0, failed: 0, bytesIn: 0, bytesOut: 0 },
    onExhausted: () => {},
  }

  const { promise, resolve } = Promise.withResolvers()
  const socket = new UpstreamSocket(loop, dial, {
    onOpen: () => resolve('open'),
    onFailed: resolve,
  })
  isHeld = false
  assert.deepEqual(await promise, { kind: 'gone' })
  assert.equal(socket.traffic.open, 0)
})
