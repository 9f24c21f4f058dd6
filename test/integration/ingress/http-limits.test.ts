// Tests the HTTP timeouts, size limits and draining of one listener, over real sockets.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { failureKinds } from '#wire/ingress-series.ts'
import { readToEnd, get, ok, RawTask, sendRaw, statusOf } from '#test/src/ingress/http/raw-task.ts'
import { TestHttpListener, readUntil } from '#test/src/ingress/http/test-listener.ts'
import { eventually } from '#test/support/eventually.ts'

let proxy: TestHttpListener

beforeEach(async () => {
  proxy = await TestHttpListener.open()
})

afterEach(() => proxy.close())

/** Starts a task that sends `response`, and routes to it with these listener options. */
async function routeWith(
  options: Parameters<TestHttpListener['route']>[1],
  response?: Parameters<typeof RawTask.serve>[1],
): Promise<RawTask> {
  const task = await RawTask.serve(proxy, response)
  proxy.route({ limited: task.address }, options)
  return task
}

/** Reads one chunk every 100 ms for `durationMs`, and then at full speed. */
async function readSlowly(socket: Socket, durationMs: number): Promise<void> {
  const untilMs = performance.now() + durationMs
  while (performance.now() < untilMs) {
    socket.once('data', () => socket.pause()).resume()
    await new Promise((resolve) => setTimeout(resolve, 100))
  }
  socket.resume()
}

test('header-timeout: responds 408 to a header that never ends, even if bytes keep arriving', async () => {
  const task = await routeWith({ headTimeoutMs: 300 })
  const socket = proxy.client()
  socket.write('GET / HTTP/1.1\r\n')
  const trickle = setInterval(() => socket.write('A: b\r\n'), 20)
  const received = await readToEnd(socket)
  clearInterval(trickle)
  assert.equal(statusOf(received), 408)
  assert.equal(task.allReceived, '')
})

test('header-timeout: closes a connection that sends nothing, without a response', async () => {
  await routeWith({ headTimeoutMs: 200 })
  assert.equal(await readToEnd(proxy.client()), '')
})

test('max-header-size: responds 431 as soon as the header exceeds it', async () => {
  await routeWith({ maxHeadBytes: 1024 })
  const fits = get('GET / HTTP/1.1', `A: ${'a'.repeat(900)}`)
  assert.equal(statusOf(await sendRaw(proxy, fits)), 200)
  const endless = proxy.client()
  endless.write(`GET / HTTP/1.1\r\nA: ${'a'.repeat(1100)}`)
  assert.equal(statusOf(await readToEnd(endless)), 431)
  const many = Array.from({ length: 200 }, (_, at) => `a${at}:`)
  await routeWith({})
  assert.equal(statusOf(await sendRaw(proxy, get('GET / HTTP/1.1', ...many))), 431)
  assert.equal(statusOf(await sendRaw(proxy, get(`GET /${'a'.repeat(20_000)} HTTP/1.1`))), 431)
})

test('body-timeout: responds 408 to a request body that stalls', async () => {
  const task = await routeWith({ bodyTimeoutMs: 300 }, () => {})
  assert.equal(
    statusOf(await sendRaw(proxy, `${get('POST / HTTP/1.1', 'Content-Length: 9')}hi`)),
    408,
  )
  await eventually(() => assert.ok(task.sockets[0]?.closed))
})

test('upload-timeout: responds 408 to a request body that keeps arriving', async () => {
  await routeWith({ uploadTimeoutMs: 300 }, () => {})
  const socket = proxy.client()
  socket.write(get('POST / HTTP/1.1', 'Content-Length: 1000000'))
  const trickle = setInterval(() => socket.write('x'), 20)
  const received = await readToEnd(socket)
  clearInterval(trickle)
  assert.equal(statusOf(received), 408)
})

test('body-timeout: resets a client that stops reading', async () => {
  await routeWith({ bodyTimeoutMs: 300 }, (socket) => {
    socket.write('HTTP/1.1 200 OK\r\nContent-Length: 67108864\r\n\r\n')
    socket.write(Buffer.alloc(64 * 1024 * 1024))
  })
  const socket = proxy.client()
  socket.write(get())
  await once(socket, 'readable')
  await eventually(() => assert.equal(proxy.manager.openConnections, 0))
  assert.equal(proxy.upstream.counters.inFlight, 0)
})

test('body-timeout: a client that reads slowly but steadily gets the whole body', async () => {
  const bytes = 12 * 1024 * 1024
  await routeWith({ bodyTimeoutMs: 1500 }, (socket) => {
    socket.write(`HTTP/1.1 200 OK\r\nContent-Length: ${bytes}\r\n\r\n`)
    socket.write(Buffer.alloc(bytes))
  })
  const socket = proxy.client()
  socket.write(get())
  const response = readToEnd(socket)
  await readSlowly(socket, 5000)
  const received = await response
  assert.equal(received.slice(received.indexOf('\r\n\r\n') + 4).length, bytes)
})

test('response-timeout: starts only after the task has read the whole request', async () => {
  const bytes = 12 * 1024 * 1024
  let receivedBytes = 0
  const task = await proxy.tasks.serve((socket) => {
    socket.on('data', (chunk: Buffer) => {
      receivedBytes += chunk.length
      if (receivedBytes > bytes) socket.write(ok)
    })
    void readSlowly(socket, 5000)
  })
  proxy.route({ task }, { responseTimeoutMs: 1500 })
  const body = 'x'.repeat(bytes)
  const received = await sendRaw(
    proxy,
    `${get('POST / HTTP/1.1', `Content-Length: ${bytes}`)}${body}`,
  )
  assert.equal(statusOf(received), 200)
})

test('a client that half-closes still gets a slow response', async () => {
  await RawTask.serve(proxy, (socket) => void setTimeout(() => socket.write(ok), 2500))
  const socket = proxy.client()
  socket.end('GET / HTTP/1.1\r\nHost: web\r\n\r\n')
  assert.equal(statusOf(await readToEnd(socket)), 200)
})

test('response-timeout: ends an idle stream to a half-closed client, as a client failure', async () => {
  const task = await routeWith({ responseTimeoutMs: 300 }, (socket) => {
    socket.write('HTTP/1.1 200 OK\r\n\r\nfirst event')
  })
  const stays = proxy.client()
  const leaves = proxy.client()
  for (const socket of [stays, leaves]) {
    socket.write(get())
    await once(socket, 'data')
  }
  leaves.end()
  await eventually(() => assert.ok(task.sockets[1]?.closed))
  assert.equal(proxy.manager.openConnections, 1)
  const { failures } = proxy.upstream.counters.snapshot('')
  assert.deepEqual(
    failureKinds.filter((_, at) => failures[at] !== 0),
    ['client-timeout'],
  )
})

test('response-timeout: responds 504 if the task does not start its response', async () => {
  const task = await routeWith({ responseTimeoutMs: 300 }, () => {})
  const received = await sendRaw(proxy, get())
  assert.equal(statusOf(received), 504)
  assert.match(
    received,
    /504 Gateway Timeout: the task did not respond in time \(request [0-9a-f-]+\)\n$/,
  )
  await eventually(() => assert.ok(task.sockets[0]?.closed))
  assert.equal(task.requests, 1, 'a timed-out request is not retried')
})

test('response-timeout: responds 504, not 408, if the task never sends 100 Continue', async () => {
  await routeWith({ responseTimeoutMs: 300, bodyTimeoutMs: 300 }, () => {})
  const request = get('POST / HTTP/1.1', 'Expect: 100-continue', 'Content-Length: 5')
  assert.equal(statusOf(await sendRaw(proxy, request)), 504)
})

test('response-timeout: does not apply once the response has started', async () => {
  await routeWith({ responseTimeoutMs: 200 }, (socket) => {
    socket.write('HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nok')
    setTimeout(() => socket.write('ok'), 600)
  })
  assert.ok((await sendRaw(proxy, get())).endsWith('okok'))
})

test('idle-timeout: resets the connection if a response body stalls', async () => {
  await routeWith({ idleTimeoutMs: 300 }, (socket) => {
    socket.write('HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nok')
  })
  assert.ok((await sendRaw(proxy, get())).endsWith('okreset'))
})

test('keep-alive-timeout: is announced, and the connection is kept slightly longer', async () => {
  await routeWith({ keepAliveTimeoutMs: 1000 })
  const socket = proxy.client()
  socket.write('GET / HTTP/1.1\r\nHost: web\r\n\r\n')
  const [response] = (await once(socket, 'data')) as [Buffer]
  const sinceMs = performance.now()
  assert.match(response.toString(), /Connection: keep-alive\r\nKeep-Alive: timeout=1\r\n/)
  assert.equal(await readToEnd(socket), '')
  assert.ok(performance.now() - sinceMs > 1500)
})

test('max-body-size: responds 413 to a larger body, with Content-Length or chunked', async () => {
  const task = await routeWith({ maxBodyBytes: 10 })
  const fits = `${get('POST / HTTP/1.1', 'Content-Length: 10')}0123456789`
  assert.equal(statusOf(await sendRaw(proxy, fits)), 200)
  const { length } = task.received
  assert.equal(statusOf(await sendRaw(proxy, get('POST / HTTP/1.1', 'Content-Length: 11'))), 413)
  assert.equal(task.received.length, length)
  const chunks = get('POST / HTTP/1.1', 'Transfer-Encoding: chunked')
  const socket = proxy.client()
  await routeWith({ maxBodyBytes: 10 }, () => {})
  socket.write(`${chunks}6\r\n012345\r\n`)
  socket.write('6\r\n012345\r\n')
  assert.equal(statusOf(await readToEnd(socket)), 413)
})

test('max-body-size: a client that reads only after sending still receives the 413', async () => {
  await routeWith({ maxBodyBytes: 1000 }, () => {})
  const socket = proxy.client().pause()
  const response = readToEnd(socket)
  socket.write(`${get('POST / HTTP/1.1', 'Transfer-Encoding: chunked')}fffffff\r\n`)
  for (let at = 0; at < 35; at++) {
    socket.write(Buffer.alloc(10_000))
    await new Promise((resolve) => setTimeout(resolve, 100))
  }
  socket.resume()
  assert.match(await response, /^HTTP\/1\.1 413 [^]*\)\n$/)
})

test('a draining task gets no further request, and its idle connections are closed', async () => {
  const task = await RawTask.serve(proxy)
  const socket = proxy.client()
  socket.write('GET / HTTP/1.1\r\nHost: web\r\n\r\n')
  await once(socket, 'data')
  const other = await RawTask.serve(proxy, ok.replaceAll('ok', 'ho'))
  proxy.route({ old: task.address, other: other.address })
  assert.equal(proxy.traffic.openOf(`raw-${task.address}`), 1)
  await eventually(() => assert.ok(task.sockets.every((each) => each.closed)))
  proxy.routes.markDraining('old')
  proxy.manager.onRoutesChanged()
  const sent = task.requests
  for (let at = 0; at < 5; at++) {
    socket.write('GET / HTTP/1.1\r\nHost: web\r\n\r\n')
    const [response] = (await once(socket, 'data')) as [Buffer]
    assert.match(response.toString(), /keep-alive[\s\S]*ho$/)
  }
  assert.equal(task.requests, sent)
})

test('a request in flight to a draining task completes', async () => {
  const task = await RawTask.serve(proxy, () => {})
  const response = sendRaw(proxy, get())
  await eventually(() => assert.equal(task.requests, 1))
  proxy.routes.markDraining(`raw-${task.address}`)
  proxy.manager.onRoutesChanged()
  task.sockets[0]?.write(ok)
  assert.equal(statusOf(await response), 200)
  await eventually(() => assert.ok(task.sockets[0]?.closed))
})

test('a request to a task that left the routes completes, and its connection is not reused', async () => {
  const task = await RawTask.serve(proxy, () => {})
  const response = sendRaw(proxy, get())
  await eventually(() => assert.equal(task.requests, 1))
  proxy.routes.markDraining(`raw-${task.address}`)
  proxy.manager.onRoutesChanged()
  await RawTask.serve(proxy)
  task.sockets[0]?.write(ok.replace('\r\n', '\r\nKeep-Alive: timeout=75\r\n'))
  assert.equal(statusOf(await response), 200)
  await eventually(() => assert.ok(task.sockets[0]?.closed))
})

test('a shutdown adds Connection: close to responses and closes idle connections', async () => {
  const task = await RawTask.serve(proxy, () => {})
  const idle = proxy.client()
  await once(idle, 'connect')
  const busy = proxy.client()
  busy.write('GET / HTTP/1.1\r\nHost: web\r\n\r\n')
  await eventually(() => assert.equal(task.requests, 1))
  proxy.manager.drain()
  task.sockets[0]?.write(ok)
  assert.match(await readUntil(busy, 'ok'), /Connection: close\r\n/)
  assert.equal(await readToEnd(idle), '')
  await eventually(() => assert.equal(proxy.manager.openConnections, 0))
})

test('a pipelined flood of requests with local replies does not starve other clients', async (t) => {
  await routeWith({})
  const floodRequests = 20_000
  let floodResponses = 0
  const flood = proxy.client()
  flood.on('data', (data: Buffer) => {
    floodResponses += data.toString('latin1').split('HTTP/1.1').length - 1
  })
  flood.write('OPTIONS * HTTP/1.1\r\nHost: a\r\nMax-Forwards: 0\r\n\r\n'.repeat(floodRequests))
  await once(flood, 'data')
  assert.equal(statusOf(await sendRaw(proxy, get())), 200)
  t.diagnostic(`${floodResponses} flood responses before the other client's`)
  assert.ok(
    floodResponses < floodRequests / 10,
    `the other client waited for ${floodResponses} responses`,
  )
  flood.destroy()
})
