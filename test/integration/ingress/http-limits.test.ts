import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { failureKinds } from '../../../src/wire/ingress-counts.ts'
import { eventually } from '../../support/eventually.ts'
import { allOf, get, ok, RawTask, say, statusOf } from '../../src/ingress/http/raw-task.ts'
import { TestEntrance, until } from '../../src/ingress/http/test-listener.ts'

let entrance: TestEntrance

beforeEach(async () => {
  entrance = await TestEntrance.open()
})

afterEach(() => entrance.close())

async function routeWith(
  options: Parameters<TestEntrance['route']>[1],
  answer?: Parameters<typeof RawTask.serve>[1],
): Promise<RawTask> {
  const task = await RawTask.serve(entrance, answer)
  entrance.route({ limited: task.address }, options)
  return task
}

/** Piece by piece for so long, and then at once. */
async function readSlowly(socket: Socket, forMs: number): Promise<void> {
  const untilMs = performance.now() + forMs
  while (performance.now() < untilMs) {
    socket.once('data', () => socket.pause()).resume()
    await new Promise((resolve) => setTimeout(resolve, 100))
  }
  socket.resume()
}

test('header-timeout: a head that does not end is answered 408, however it trickles', async () => {
  const task = await routeWith({ headTimeoutMs: 300 })
  const socket = entrance.client()
  socket.write('GET / HTTP/1.1\r\n')
  const trickle = setInterval(() => socket.write('A: b\r\n'), 20)
  const got = await allOf(socket)
  clearInterval(trickle)
  assert.equal(statusOf(got), 408)
  assert.equal(task.all, '')
})

test('header-timeout: a connection on which nothing comes is closed without a word', async () => {
  await routeWith({ headTimeoutMs: 200 })
  assert.equal(await allOf(entrance.client()), '')
})

test('max-header-size: a larger one is answered 431 as soon as it is larger', async () => {
  await routeWith({ maxHeadBytes: 1024 })
  const fits = get('GET / HTTP/1.1', `A: ${'a'.repeat(900)}`)
  assert.equal(statusOf(await say(entrance, fits)), 200)
  const endless = entrance.client()
  endless.write(`GET / HTTP/1.1\r\nA: ${'a'.repeat(1100)}`)
  assert.equal(statusOf(await allOf(endless)), 431)
  const many = Array.from({ length: 200 }, (_, at) => `a${at}:`)
  await routeWith({})
  assert.equal(statusOf(await say(entrance, get('GET / HTTP/1.1', ...many))), 431)
  assert.equal(statusOf(await say(entrance, get(`GET /${'a'.repeat(20_000)} HTTP/1.1`))), 431)
})

test('body-timeout: a body that stops is answered 408', async () => {
  const task = await routeWith({ bodyTimeoutMs: 300 }, () => {})
  assert.equal(
    statusOf(await say(entrance, `${get('POST / HTTP/1.1', 'Content-Length: 9')}hi`)),
    408,
  )
  await eventually(() => assert.ok(task.sockets[0]?.closed))
})

test('body-timeout: a client that takes nothing more is reset', async () => {
  await routeWith({ bodyTimeoutMs: 300 }, (socket) => {
    socket.write('HTTP/1.1 200 OK\r\nContent-Length: 67108864\r\n\r\n')
    socket.write(Buffer.alloc(64 * 1024 * 1024))
  })
  const socket = entrance.client()
  socket.write(get())
  await once(socket, 'readable')
  await eventually(() => assert.equal(entrance.entrance.openConnections, 0))
  assert.equal(entrance.entrance.port.counters.inFlight, 0)
})

test('body-timeout: a client that reads slowly, but does, gets all of it', async () => {
  const bytes = 12 * 1024 * 1024
  await routeWith({ bodyTimeoutMs: 1500 }, (socket) => {
    socket.write(`HTTP/1.1 200 OK\r\nContent-Length: ${bytes}\r\n\r\n`)
    socket.write(Buffer.alloc(bytes))
  })
  const socket = entrance.client()
  socket.write(get())
  const answer = allOf(socket)
  await readSlowly(socket, 5000)
  const got = await answer
  assert.equal(got.slice(got.indexOf('\r\n\r\n') + 4).length, bytes)
})

test('response-timeout: begins once the task has taken the whole request, however slowly', async () => {
  const bytes = 12 * 1024 * 1024
  let taken = 0
  const task = await entrance.tasks.serve((socket) => {
    socket.on('data', (piece: Buffer) => {
      taken += piece.length
      if (taken > bytes) socket.write(ok)
    })
    void readSlowly(socket, 5000)
  })
  entrance.route({ task }, { answerTimeoutMs: 1500 })
  const body = 'x'.repeat(bytes)
  const got = await say(entrance, `${get('POST / HTTP/1.1', `Content-Length: ${bytes}`)}${body}`)
  assert.equal(statusOf(got), 200)
})

test('a client that has said its last waits for its answer as long as any other', async () => {
  await RawTask.serve(entrance, (socket) => void setTimeout(() => socket.write(ok), 2500))
  const socket = entrance.client()
  socket.end('GET / HTTP/1.1\r\nHost: web\r\n\r\n')
  assert.equal(statusOf(await allOf(socket)), 200)
})

test('response-timeout: who may be gone does not keep a quiet stream, and no task is blamed', async () => {
  const task = await routeWith({ answerTimeoutMs: 300 }, (socket) => {
    socket.write('HTTP/1.1 200 OK\r\n\r\nfirst event')
  })
  const [stays, leaves] = [entrance.client(), entrance.client()]
  for (const socket of [stays, leaves]) {
    socket.write(get())
    await once(socket, 'data')
  }
  leaves.end()
  await eventually(() => assert.ok(task.sockets[1]?.closed))
  assert.equal(entrance.entrance.openConnections, 1)
  const { failures } = entrance.entrance.port.counters.count()
  assert.deepEqual(
    failureKinds.filter((_, at) => failures[at] !== 0),
    ['client-timeout'],
  )
})

test('response-timeout: a task that does not begin is given up, 504', async () => {
  const task = await routeWith({ answerTimeoutMs: 300 }, () => {})
  const got = await say(entrance, get())
  assert.equal(statusOf(got), 504)
  assert.match(got, /504 Gateway Timeout: the task took too long \(request [0-9a-f-]+\)\n$/)
  await eventually(() => assert.ok(task.sockets[0]?.closed))
  assert.equal(task.requests, 1, 'time is up: nobody else is asked')
})

test('response-timeout: a task that leaves 100-continue unsaid is to blame, not the client', async () => {
  await routeWith({ answerTimeoutMs: 300, bodyTimeoutMs: 300 }, () => {})
  const asked = get('POST / HTTP/1.1', 'Expect: 100-continue', 'Content-Length: 5')
  assert.equal(statusOf(await say(entrance, asked)), 504)
})

test('response-timeout: once an answer has begun it may take its time', async () => {
  await routeWith({ answerTimeoutMs: 200 }, (socket) => {
    socket.write('HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nok')
    setTimeout(() => socket.write('ok'), 600)
  })
  assert.ok((await say(entrance, get())).endsWith('okok'))
})

test('idle-timeout: an answer that stops in the middle is reset', async () => {
  await routeWith({ idleTimeoutMs: 300 }, (socket) => {
    socket.write('HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nok')
  })
  assert.ok((await say(entrance, get())).endsWith('okreset'))
})

test('keep-alive-timeout: announced, and kept a little longer than that', async () => {
  await routeWith({ keepAliveTimeoutMs: 1000 })
  const socket = entrance.client()
  socket.write('GET / HTTP/1.1\r\nHost: web\r\n\r\n')
  const [answer] = (await once(socket, 'data')) as [Buffer]
  const sinceMs = performance.now()
  assert.match(answer.toString(), /Connection: keep-alive\r\nKeep-Alive: timeout=1\r\n/)
  assert.equal(await allOf(socket), '')
  assert.ok(performance.now() - sinceMs > 1500)
})

test('max-body-size: more is answered 413, announced or not', async () => {
  const task = await routeWith({ maxBodyBytes: 10 })
  const fits = `${get('POST / HTTP/1.1', 'Content-Length: 10')}0123456789`
  assert.equal(statusOf(await say(entrance, fits)), 200)
  const { length } = task.got
  assert.equal(statusOf(await say(entrance, get('POST / HTTP/1.1', 'Content-Length: 11'))), 413)
  assert.equal(task.got.length, length)
  const chunks = get('POST / HTTP/1.1', 'Transfer-Encoding: chunked')
  const socket = entrance.client()
  await routeWith({ maxBodyBytes: 10 }, () => {})
  socket.write(`${chunks}6\r\n012345\r\n`)
  socket.write('6\r\n012345\r\n')
  assert.equal(statusOf(await allOf(socket)), 413)
})

test('max-body-size: a client that reads once it has sent all finds its 413', async () => {
  await routeWith({ maxBodyBytes: 1000 }, () => {})
  const socket = entrance.client().pause()
  const answer = allOf(socket)
  socket.write(`${get('POST / HTTP/1.1', 'Transfer-Encoding: chunked')}fffffff\r\n`)
  for (let at = 0; at < 35; at++) {
    socket.write(Buffer.alloc(10_000))
    await new Promise((resolve) => setTimeout(resolve, 100))
  }
  socket.resume()
  assert.match(await answer, /^HTTP\/1\.1 413 [^]*\)\n$/)
})

test('a draining task gets no further request, and its idle connections are closed', async () => {
  const task = await RawTask.serve(entrance)
  const socket = entrance.client()
  socket.write('GET / HTTP/1.1\r\nHost: web\r\n\r\n')
  await once(socket, 'data')
  const other = await RawTask.serve(entrance, ok.replaceAll('ok', 'ho'))
  entrance.route({ old: task.address, other: other.address })
  assert.equal(entrance.traffic.openOf(`raw-${task.address}`), 1)
  await eventually(() => assert.ok(task.sockets.every((each) => each.closed)))
  entrance.routes.markDraining('old')
  entrance.entrance.routesChanged()
  const sent = task.requests
  for (let at = 0; at < 5; at++) {
    socket.write('GET / HTTP/1.1\r\nHost: web\r\n\r\n')
    const [answer] = (await once(socket, 'data')) as [Buffer]
    assert.match(answer.toString(), /keep-alive[\s\S]*ho$/)
  }
  assert.equal(task.requests, sent)
})

test('a request that a draining task is answering is answered', async () => {
  const task = await RawTask.serve(entrance, () => {})
  const answer = say(entrance, get())
  await eventually(() => assert.equal(task.requests, 1))
  entrance.routes.markDraining(`raw-${task.address}`)
  entrance.entrance.routesChanged()
  task.sockets[0]?.write(ok)
  assert.equal(statusOf(await answer), 200)
  await eventually(() => assert.ok(task.sockets[0]?.closed))
})

test('a request is answered by a task that left the table, and its connection is not kept', async () => {
  const task = await RawTask.serve(entrance, () => {})
  const answer = say(entrance, get())
  await eventually(() => assert.equal(task.requests, 1))
  entrance.routes.markDraining(`raw-${task.address}`)
  entrance.entrance.routesChanged()
  await RawTask.serve(entrance)
  task.sockets[0]?.write(ok.replace('\r\n', '\r\nKeep-Alive: timeout=75\r\n'))
  assert.equal(statusOf(await answer), 200)
  await eventually(() => assert.ok(task.sockets[0]?.closed))
})

test('an ingress that ends says so in every answer, and lets the idle go', async () => {
  const task = await RawTask.serve(entrance, () => {})
  const idle = entrance.client()
  await once(idle, 'connect')
  const busy = entrance.client()
  busy.write('GET / HTTP/1.1\r\nHost: web\r\n\r\n')
  await eventually(() => assert.equal(task.requests, 1))
  entrance.entrance.finish()
  task.sockets[0]?.write(ok)
  assert.match(await until(busy, 'ok'), /Connection: close\r\n/)
  assert.equal(await allOf(idle), '')
  await eventually(() => assert.equal(entrance.entrance.openConnections, 0))
})

test('who asks only for what the entry answers itself has one answer a turn, as others have', async (t) => {
  await routeWith({})
  const asked = 20_000
  let heard = 0
  const flood = entrance.client()
  flood.on('data', (data: Buffer) => {
    heard += data.toString('latin1').split('HTTP/1.1').length - 1
  })
  flood.write('OPTIONS * HTTP/1.1\r\nHost: a\r\nMax-Forwards: 0\r\n\r\n'.repeat(asked))
  await once(flood, 'data')
  assert.equal(statusOf(await say(entrance, get())), 200)
  t.diagnostic(`${heard} answers before that of a neighbour`)
  assert.ok(heard < asked / 10, `a neighbour waited for ${heard} answers`)
  flood.destroy()
})
