import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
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
