import assert from 'node:assert/strict'
import { hash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, readlinkSync, rmSync } from 'node:fs'
import fs from 'node:fs/promises'
import { request, type ClientRequest, type IncomingMessage } from 'node:http'
import { connect as connectHttp2, type IncomingHttpHeaders } from 'node:http2'
import { syncBuiltinESMExports } from 'node:module'
import { connect, createServer as createTcpServer, type AddressInfo, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer, text } from 'node:stream/consumers'
import { after, afterEach, test, type TestContext } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { orNull } from '#mesh/base/mesh-error.ts'
import { totalCells } from '#ingress/limits/shared-counts.ts'
import type { BufferingPolicy, Middleware } from '#model/edge/middleware.ts'
import { unnamedFileFlags } from '#platform/kernel/confinement.ts'
import { eventually } from '#test/support/eventually.ts'
import { readToEnd } from '../http/raw-task.ts'
import { readUntil } from '../http/test-listener.ts'
import { httpRoute } from '../router/edge-table.ts'
import { TestEdge } from '../router/test-edge.ts'

const mib = 1024 * 1024
/** That of the imitated disk. */
const reserveBytes = 64 * mib
const directory = mkdtempSync(join(tmpdir(), 'spool-'))
after(() => rmSync(directory, { recursive: true }))
/** The free space without the files of the spool. */
let freeBytes = 1024 * mib
const edge: TestEdge = await TestEdge.open('127.0.71.9', {
  directory,
  measureSpace: async () => ({ freeBytes: freeBytes - spooledMib() * mib, totalBytes: 1024 * mib }),
})
const { counts } = edge.node.worker.load
const spooledMib = (): number => counts.total(totalCells.spooledMib)
const openFiles = (): number =>
  readdirSync('/proc/self/fd').filter((fd) =>
    orNull(() => readlinkSync(`/proc/self/fd/${fd}`))?.startsWith(directory),
  ).length

afterEach(async () => {
  freeBytes = 1024 * mib
  await eventually(() =>
    assert.deepEqual([counts.total(totalCells.bufferedKib), spooledMib(), openFiles()], [0, 0, 0]),
  )
})

const buffering = (policy: Partial<BufferingPolicy> = {}, maxRequestBytes = 0): Middleware => ({
  kind: 'body-limit',
  maxRequestBytes,
  buffering: { requestMemoryBytes: mib, responseMemoryBytes: mib, maxResponseBytes: 0, ...policy },
})
const data = randomBytes(24 * mib)
const summaryOf = (bytes: Buffer): string => `${bytes.length} ${hash('sha1', bytes)}`

const faultsOf = (reason: string): number =>
  edge.node.worker.load.report().refusals.find((one) => one.reason === reason)?.count ?? 0

let requests = 0
/** Reports the declared length and the body. */
const store = await edge.serve((incoming, response) => {
  requests += 1
  void buffer(incoming).then(
    (body) => response.end(`${incoming.headers['content-length']} ${summaryOf(body)}`),
    () => {},
  )
})
let responses = 0
/** Responds with `/SIZE` bytes, in chunks unless the query is `length`. */
const source = await edge.serve(({ url = '' }, response) => {
  const size = Number.parseInt(url.slice(1), 10)
  if (url.endsWith('?length')) response.setHeader('content-length', size)
  response.write(data.subarray(0, size))
  response.end(() => (responses += 1))
})

function beginUpload(headers: Record<string, string | number> = {}): ClientRequest {
  const target = { host: edge.node.address, port: edge.port, agent: false } as const
  const outgoing = request({ ...target, method: 'PUT', headers: { host: 'a.test', ...headers } })
  return outgoing.on('error', () => {})
}

async function replyOf(outgoing: ClientRequest): Promise<string> {
  const [response] = (await once(outgoing, 'response')) as [IncomingMessage]
  return response.statusCode === 200 ? text(response) : String(response.resume().statusCode)
}

const upload = (size: number, isChunked = true): Promise<string> =>
  replyOf(
    beginUpload(isChunked ? { 'transfer-encoding': 'chunked' } : {}).end(data.subarray(0, size)),
  )
const expected = (size: number): string => `${size} ${summaryOf(data.subarray(0, size))}`

test('a chunked upload reaches the task with its length, from memory and from a file', async () => {
  edge.use([buffering()], store)
  for (const size of [0, 500, mib, 5 * mib + 1]) assert.equal(await upload(size), expected(size))
})

test('an HTTP/2 upload without a length gets one, and so does its response', async () => {
  edge.use([buffering()], store)
  const session = connectHttp2(`http://${edge.node.address}:${edge.port}`)
  for (const size of [500, 3 * mib]) {
    const stream = session.request({ ':method': 'POST', ':authority': 'a.test' })
    assert.equal(await text(stream.end(data.subarray(0, size))), expected(size))
  }
  edge.use([buffering()], source)
  const stream = session.request({ ':path': `/${3 * mib}`, ':authority': 'a.test' })
  const [headers] = (await once(stream, 'response')) as [IncomingHttpHeaders]
  const body = await buffer(stream)
  assert.equal(`${headers['content-length']} ${summaryOf(body)}`, expected(3 * mib))
  session.close()
})

test('the edge answers an expectation, and keeps pipelined requests apart', async () => {
  edge.use([buffering()], store)
  const socket = connect(edge.port, edge.node.address)
  const head = 'POST / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n'
  socket.write(`${head}Expect: 100-continue\r\n\r\n`)
  await once(socket, 'readable')
  assert.equal(String(socket.read()), 'HTTP/1.1 100 Continue\r\n\r\n')
  socket.write(`1;x\r\na\r\n2\r\nbc\r\n0\r\nX-Sum: 1\r\n\r\n${head}\r\n1\r\nd\r\n0\r\n\r\n`)
  const replies = await readUntil(socket, `1 ${summaryOf(Buffer.from('d'))}`)
  assert.ok(replies.includes(`3 ${summaryOf(Buffer.from('abc'))}`))
  socket.destroy()
})

test('an upload that is cut off or too large never reaches the task, and its file has no name', async () => {
  edge.use([buffering({}, 4 * mib)], store)
  const before = requests
  const outgoing = beginUpload({ 'content-length': 4 * mib })
  outgoing.write(data.subarray(0, 3 * mib))
  await eventually(() => assert.deepEqual([openFiles(), spooledMib()], [1, 3]))
  assert.deepEqual(readdirSync(directory), [])
  outgoing.destroy()
  assert.equal(await upload(4 * mib + 1), '413')
  assert.equal(await upload(4 * mib + 1, false), '413')
  assert.equal(requests, before)
})

test('a stalled upload gets 408', async () => {
  const http = [httpRoute('a.test', 'app', { middlewares: [buffering()] })]
  edge.route({ http, options: { bodyTimeoutMs: 100 } })
  const outgoing = beginUpload()
  outgoing.write('a')
  assert.equal(await replyOf(outgoing), '408')
})

test('a buffered upload of any size is sent again after a task has closed the connection', async () => {
  const closing = await edge.serve(({ socket }) => socket.destroy())
  const http = [httpRoute('a.test', 'two', { middlewares: [buffering()] })]
  const options = { balance: 'round-robin' } as const
  edge.route({ http, upstreams: { two: { tasks: { closing, store }, options } } })
  for (const size of [2 * mib, 3 * mib]) assert.equal(await upload(size), expected(size))
})

test('without room, only an upload of unknown length fails', async () => {
  edge.use([buffering()], store)
  freeBytes = reserveBytes + 8 * mib
  const before = faultsOf('spool-space')
  assert.equal(await upload(2 * mib), expected(2 * mib))
  assert.equal(await upload(5 * mib), '507')
  assert.equal(await upload(9 * mib, false), expected(9 * mib))
  assert.match(edge.node.warnings().join(), /no space to buffer the body/)
  edge.use([buffering()], source)
  const { headers, body } = await edge.send(`/${9 * mib}`)
  assert.equal(headers['transfer-encoding'], 'chunked')
  assert.equal(summaryOf(body), summaryOf(data.subarray(0, 9 * mib)))
  assert.equal(faultsOf('spool-space'), before + 1)
})

test('a stalled upload gives up its file when something else fills the disk', async () => {
  edge.use([buffering()], store)
  const outgoing = beginUpload()
  outgoing.write(data.subarray(0, 2 * mib))
  await eventually(() => assert.equal(spooledMib(), 2))
  const before = faultsOf('spool-space')
  freeBytes = reserveBytes / 4
  assert.equal(await replyOf(outgoing), '507')
  assert.equal(faultsOf('spool-space'), before + 1)
})

test('a chunked response reaches the client with its length, and may be compressed', async () => {
  edge.use([buffering()], source)
  for (const size of [0, 500, 3 * mib]) {
    const { headers, body } = await edge.send(`/${size}`)
    assert.equal(`${headers['content-length']} ${summaryOf(body)}`, expected(size))
  }
  const types = { includedTypes: [], excludedTypes: [] }
  edge.use([{ kind: 'compress', encodings: ['gzip'], minBytes: 1, ...types }, buffering()], source)
  const { body } = await edge.send(`/${2 * mib}`, { headers: { 'accept-encoding': 'gzip' } })
  assert.ok(gunzipSync(body).equals(data.subarray(0, 2 * mib)))
})

test('a client that does not read holds no task, and meets the body timeout', async () => {
  edge.use([buffering()], source)
  const before = responses
  const response = await edge.begin(`/${data.length}?length`)
  await eventually(() => assert.equal(responses, before + 1))
  assert.ok((await buffer(response)).equals(data))

  const http = [httpRoute('a.test', 'source', { middlewares: [buffering()] })]
  edge.route({
    http,
    upstreams: { source: { tasks: { source } } },
    options: { bodyTimeoutMs: 200 },
  })
  const stalled = await edge.begin(`/${data.length}`)
  await eventually(() => assert.equal(openFiles(), 0))
  await assert.rejects(buffer(stalled))
})

test('a response above its limit becomes a 500, and one that breaks off a 502', async () => {
  edge.use([buffering({ maxResponseBytes: 500 }), buffering()], source)
  const paths = ['/500', '/501', '/500?length', '/501?length']
  assert.deepEqual(
    await Promise.all(paths.map((path) => edge.statusOf(path))),
    [200, 500, 200, 500],
  )
  const broken = await edge.serve((_, response) => response.write('a', () => response.destroy()))
  edge.use([buffering()], broken)
  assert.match(String((await edge.send('/')).body), /^502 .*response of the task is incomplete/)
})

test('server-sent events are not held back', async () => {
  const events = await edge.serve((_, response) => {
    response.setHeader('content-type', 'text/event-stream').write('data: 1\n\n')
  })
  edge.use([buffering()], events)
  const response = await edge.begin('/')
  assert.equal(String((await once(response, 'data'))[0]), 'data: 1\n\n')
  response.destroy()
})

function openHttp2(t: TestContext): ReturnType<typeof connectHttp2> {
  const session = connectHttp2(`http://${edge.node.address}:${edge.port}`)
  t.after(() => session.destroy())
  return session
}

test('stalled bodies that could be streamed leave room for an upload of unknown length', async (t) => {
  const http = Object.entries({ 'a.test': 'store', 'b.test': 'source' }).map(([host, upstream]) =>
    httpRoute(host, upstream, { middlewares: [buffering()] }),
  )
  edge.route({ http, upstreams: { store: { tasks: { store } }, source: { tasks: { source } } } })
  freeBytes = reserveBytes + 32 * mib
  const stalled = await edge.begin(`/${data.length}`, { host: 'b.test' })
  const stream = openHttp2(t).request({ ':path': `/${data.length}`, ':authority': 'b.test' })
  // Each head is held until its body has found no more room.
  await once(stream, 'response')
  const before = requests
  const withLength = beginUpload({ 'content-length': data.length })
  withLength.write(data.subarray(1))
  await eventually(() => assert.equal(requests, before + 1))
  assert.equal(await upload(5 * mib), expected(5 * mib))
  withLength.destroy()
  stalled.destroy()
  stream.destroy()
})

test('a held response ends when its client leaves, and reaches one that has only half-closed', async (t) => {
  const open = new Set<object>()
  const endless = await edge.serve((_, response) => {
    const timer = setInterval(() => response.write('{}\n'), 5)
    response.write('{}\n', () => open.add(response))
    response.on('close', () => {
      clearInterval(timer)
      open.delete(response)
    })
  })
  edge.use([buffering()], endless)
  const socket = connect(edge.port, edge.node.address)
  socket.write('GET / HTTP/1.1\r\nHost: a.test\r\n\r\n')
  const stream = openHttp2(t).request({ ':authority': 'a.test' })
  await eventually(() => assert.equal(open.size, 2))
  socket.destroy()
  stream.destroy()
  await eventually(() => assert.equal(open.size, 0))

  edge.use([buffering()], source)
  const halfClosed = connect(edge.port, edge.node.address)
  const received = await buffer(halfClosed.end(`GET /${mib} HTTP/1.0\r\nHost: a.test\r\n\r\n`))
  assert.ok(received.subarray(received.indexOf('\r\n\r\n') + 4).equals(data.subarray(0, mib)))
})

const upgradeFields = { connection: 'Upgrade', upgrade: 'tcp', 'transfer-encoding': 'chunked' }

test('an upload that offers an upgrade gets its length too, and may be upgraded', async () => {
  edge.use([buffering()], store)
  assert.equal(await replyOf(beginUpload(upgradeFields).end(data.subarray(0, 50))), expected(50))
  const switching = createTcpServer((socket) => {
    let received = ''
    socket.on('error', () => {})
    socket.on('data', (bytes) => {
      if (received === '') {
        socket.write('HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n')
      }
      received += String(bytes)
      if (received.endsWith('after')) socket.end(received)
    })
  })
  await once(switching.listen(0, '127.0.0.1').unref(), 'listening')
  edge.use([buffering()], `127.0.0.1:${(switching.address() as AddressInfo).port}`)
  const [, socket] = (await once(beginUpload(upgradeFields).end('body'), 'upgrade')) as Socket[]
  socket?.write('after')
  assert.match(await readToEnd(socket ?? assert.fail()), /Length: 4\r\n.*\r\n\r\nbodyafter$/s)
  assert.equal(await replyOf(beginUpload(upgradeFields).end(data)), '502')
})

test('errors replaces the 413 and the 408 of an upload of unknown length', async (t) => {
  const pages = await edge.serve(({ url }, response) => response.end(`page ${url}`))
  const page = { upstream: 'pages', target: '/{status}', rewrites: [] }
  const errors: Middleware = { kind: 'error-page', statuses: [[400, 499]], ...page }
  edge.route({
    http: [httpRoute('a.test', 'app', { middlewares: [errors, buffering({}, 1000)] })],
    upstreams: { pages: { tasks: { pages } } },
    options: { bodyTimeoutMs: 300 },
  })
  const session = openHttp2(t)
  for (const [status, size] of [
    [413, 5000],
    [408, 1],
  ]) {
    const outgoing = beginUpload()
    outgoing.write(data.subarray(0, size))
    const [response] = (await once(outgoing, 'response')) as [IncomingMessage]
    assert.deepEqual([response.statusCode, await text(response)], [status, `page /${status}`])
    const stream = session.request({ ':method': 'PUT', ':authority': 'a.test' })
    stream.write(data.subarray(0, size))
    assert.equal(String((await once(stream, 'data'))[0]), `page /${status}`)
  }
})

/** Makes the creation of unnamed files fail with an errno name, until the test ends. */
function failUnnamedFiles(t: TestContext, code: string): void {
  const { open } = fs
  const failing = t.mock.method(fs, 'open', (...[path, flags, mode]: Parameters<typeof open>) =>
    flags === unnamedFileFlags
      ? Promise.reject(Object.assign(new Error(code), { code }))
      : open(path, flags, mode),
  )
  syncBuiltinESMExports()
  t.after(() => {
    failing.mock.restore()
    syncBuiltinESMExports()
  })
}

test('without O_TMPFILE, a file loses its name once it is open', async (t) => {
  failUnnamedFiles(t, 'ENOTSUP')
  edge.use([buffering()], store)
  const outgoing = beginUpload()
  outgoing.write(data.subarray(0, 3 * mib))
  await eventually(() => assert.deepEqual([spooledMib(), readdirSync(directory)], [3, []]))
  assert.equal(await replyOf(outgoing.end()), expected(3 * mib))
})

test('a disk that fails is counted, also if the body is streamed instead', async (t) => {
  failUnnamedFiles(t, 'EROFS')
  edge.use([buffering()], store)
  assert.equal(await upload(3 * mib, false), expected(3 * mib))
  assert.equal(await upload(3 * mib), '507')
  assert.equal(faultsOf('spool-disk'), 2)
})
