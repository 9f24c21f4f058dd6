import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { nodeId } from '#mesh/base/ids.ts'
import { eventually } from '#test/support/eventually.ts'
import { freePort } from '../test-tasks.ts'
import { get, ok, sendRaw, statusOf } from './raw-task.ts'
import { TestHttpListener } from './test-listener.ts'

let proxy: TestHttpListener

beforeEach(async () => {
  proxy = await TestHttpListener.open()
})

afterEach(() => proxy.close())

test('ejects a task that fails fast instead of preferring it', async () => {
  const response = 'HTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\n\r\n'
  const broken = await proxy.tasks.serve((socket) =>
    socket.on('data', () => socket.write(response)),
  )
  const good = await proxy.tasks.serve((socket) =>
    socket.on('data', () => setTimeout(() => socket.write(ok), 20)),
  )
  proxy.route({ broken, good })
  let failed = 0
  for (let at = 0; at < 60; at++) if (statusOf(await sendRaw(proxy, get())) === 500) failed += 1
  assert.ok(failed < 20, `${failed} of 60`)
  proxy.route({ broken })
  assert.equal(
    statusOf(await sendRaw(proxy, get())),
    500,
    'the only task is used although it is ejected',
  )
})

test('serves a request that arrived while the only task was restarting', async () => {
  const port = await freePort()
  proxy.route({ a: `127.0.0.1:${port}` })
  const response = sendRaw(proxy, get())
  await eventually(() => assert.equal(proxy.upstream.counters.ejections, 1))
  await proxy.tasks.serve((socket) => socket.on('data', () => socket.write(ok)), port)
  assert.equal(statusOf(await response), 200)
})

test('a request to a silent node is retried if it is safe and another task exists, else it waits', async () => {
  const responders: (() => void)[] = []
  const far = await proxy.tasks.serve((socket) =>
    socket.once('data', () => responders.push(() => socket.write(ok))),
  )
  const near = await proxy.tasks.serve((socket) =>
    socket.on('data', () => socket.write('HTTP/1.1 204 No Content\r\n\r\n')),
  )
  proxy.nodes.set('far', nodeId('far'))
  proxy.route({ far })
  const safe = sendRaw(proxy, get())
  const unsafe = sendRaw(proxy, get('POST / HTTP/1.1', 'Content-Length: 0'))
  await eventually(() => assert.equal(responders.length, 2))
  proxy.silentNodes.add(nodeId('far'))
  // Nobody gets an answer during several sweeps.
  const later = sendRaw(proxy, get())
  assert.equal(await Promise.race([safe, unsafe, later, sleep(1500, 'none')]), 'none')
  proxy.route({ near })
  assert.deepEqual([statusOf(await safe), statusOf(await later)], [204, 204])
  for (const respond of responders) respond()
  assert.equal(statusOf(await unsafe), 200)
  assert.equal(proxy.upstream.counters.retries, 1)
})
