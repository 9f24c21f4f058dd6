import assert from 'node:assert/strict'
import { hash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, readlinkSync, rmSync } from 'node:fs'
import { request, type ClientRequest, type IncomingMessage } from 'node:http'
import { connect as connectHttp2, type IncomingHttpHeaders } from 'node:http2'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer, text } from 'node:stream/consumers'
import { after, afterEach, test } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { orNull } from '#mesh/base/mesh-error.ts'
import { totalCells } from '#ingress/limits/shared-counts.ts'
import type { BufferingPolicy, Middleware } from '#model/edge/middleware.ts'
import { eventually } from '#test/support/eventually.ts'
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
  assert.equal(await upload(2 * mib), expected(2 * mib))
  assert.equal(await upload(5 * mib), '507')
  assert.equal(await upload(9 * mib, false), expected(9 * mib))
  assert.match(edge.node.warnings().join(), /no space to buffer the body/)
  edge.use([buffering()], source)
  const { headers, body } = await edge.send(`/${9 * mib}`)
  assert.equal(headers['transfer-encoding'], 'chunked')
  assert.equal(summaryOf(body), summaryOf(data.subarray(0, 9 * mib)))
})

test('a stalled upload gives up its file when something else fills the disk', async () => {
  edge.use([buffering()], store)
  const outgoing = beginUpload()
  outgoing.write(data.subarray(0, 2 * mib))
  await eventually(() => assert.equal(spooledMib(), 2))
  freeBytes = reserveBytes / 4
  assert.equal(await replyOf(outgoing), '507')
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
  assert.equal(await edge.statusOf('/'), 502)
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
