import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { eventually } from '#test/support/eventually.ts'
import { get, ok, RawTask, readToEnd, sendRaw, statusOf } from '../raw-task.ts'
import { TestHttpListener } from '../test-listener.ts'

let proxy: TestHttpListener

beforeEach(async () => {
  proxy = await TestHttpListener.open()
})

afterEach(() => proxy.close())

const start = 'HTTP/1.1 200 OK'
const length = 'Content-Length: 2'
const chunked = 'Transfer-Encoding: chunked'
const chunks = '2\r\nok\r\n0\r\n\r\n'
const close = 'Connection: close'
const withLength = [start, length, close, '', 'ok']
const withChunks = [start, chunked, close, '', chunks]
const extended = `1;${'a'.repeat(100)}\r\nx\r\n`.repeat(50)

/** The lines that the task sends and that the client gets, and whether the connection is reused. */
const cases: Readonly<Record<string, readonly [string[], string[], boolean]>> = {
  'a length and chunks': [[start, 'Content-Length: 9', chunked, '', chunks], withChunks, false],
  'one length twice': [[start, length, 'content-length: 02', '', 'ok'], withLength, false],
  'a space after Content-Length': [[start, 'Content-Length : 2', '', 'ok'], withLength, false],
  'a folded coding': [[start, 'Transfer-Encoding:', ' chunked', '', chunks], withChunks, false],
  'a coding in HTTP/1.0': [
    ['HTTP/1.0 200 OK', 'Connection: keep-alive', chunked, length, '', 'ok'],
    withLength,
    false,
  ],
  'another version': [['HTTP/2.0  200', length, '', 'ok'], withLength, false],
  'an invalid Connection': [[start, 'Connection: a b', length, '', 'ok'], withLength, false],
  'a length as a trailer': [
    [start, chunked, '', '2', 'ok', '0', length, '', ''],
    withChunks,
    false,
  ],
  'a 204 that announces a body': [
    ['HTTP/1.1 204 No Content', length, '', ''],
    ['HTTP/1.1 204 No Content', close, '', ''],
    false,
  ],
  'a 304 with one length twice': [
    ['HTTP/1.1 304 Not Modified', length, length, '', ''],
    ['HTTP/1.1 304 Not Modified', length, close, '', ''],
    false,
  ],
  'folded and misspelt fields': [
    [start, 'a: b ', '\t c', ' ', 'd :', ' e', 'f g: h', ` ${chunked}`, length, '', 'ok'],
    [start, 'a: b c', 'd: e', length, close, '', 'ok'],
    true,
  ],
  'the status 601': [
    ['HTTP/1.1 601 Custom', length, '', 'ok'],
    ['HTTP/1.1 601 Custom', length, close, '', 'ok'],
    true,
  ],
  'spaces after chunk sizes': [[start, chunked, '', '2 \t', 'ok', '0 ', '', ''], withChunks, true],
  'many chunk extensions': [
    [start, chunked, '', `${extended}0\r\n\r\n`],
    [start, chunked, close, '', `${'1\r\nx\r\n'.repeat(50)}0\r\n\r\n`],
    true,
  ],
}

for (const [name, [sent, expected, isReused]] of Object.entries(cases)) {
  test(`repairs ${name}, and ${isReused ? 'reuses' : 'closes'} the connection`, async () => {
    const task = await RawTask.serve(proxy, sent.join('\r\n'))
    for (let at = 0; at < 2; at++) assert.equal(await sendRaw(proxy, get()), expected.join('\r\n'))
    assert.equal(task.sockets.length, isReused ? 1 : 2)
  })
}

const processing = 'HTTP/1.1 102 Processing\r\n\r\n'

test('forwards any number of interim responses', async () => {
  await RawTask.serve(proxy, processing.repeat(500) + ok)
  assert.equal(await sendRaw(proxy, get()), processing.repeat(500) + withLength.join('\r\n'))
})

test('drops interim responses that the client does not read, and sends the final one', async () => {
  const count = 4000
  const hint = `HTTP/1.1 103 Early Hints\r\nLink: ${'a'.repeat(10_000)}\r\n\r\n`
  let isSent = false
  await RawTask.serve(proxy, (task) => task.write(hint.repeat(count) + ok, () => (isSent = true)))
  const client = proxy.client().pause()
  client.write(get())
  await eventually(() => assert.ok(isSent))
  const received = await readToEnd(client.resume())
  assert.ok(received.endsWith(withLength.join('\r\n')))
  assert.ok(received.length < (hint.length * count) / 2, `${received.length} bytes were queued`)
})

test('interim responses do not extend the response timeout', async () => {
  const task = await RawTask.serve(proxy, (socket) => {
    const timer = setInterval(() => socket.write(processing), 5)
    socket.on('error', () => {}).on('close', () => clearInterval(timer))
  })
  proxy.route({ task: task.address }, { responseTimeoutMs: 200 })
  assert.equal(statusOf((await sendRaw(proxy, get())).replaceAll(processing, '')), 504)
})
