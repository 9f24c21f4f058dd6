import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test, type TestContext } from 'node:test'
import { promisify } from 'node:util'
import * as grpc from '@grpc/grpc-js'
import { Http2Fixture, replyOf, type SiteSpec } from './h2-fixture.ts'

const encode = (text: string): Buffer => Buffer.from(text)
const decode = (bytes: Buffer): string => bytes.toString()

function metadataOf(key: string, value: string): grpc.Metadata {
  const metadata = new grpc.Metadata()
  metadata.set(key, value)
  return metadata
}

const unary: grpc.handleUnaryCall<string, string> = (unaryCall, respond) => {
  const { request, metadata } = unaryCall
  if (request === 'fail late') {
    unaryCall.sendMetadata(new grpc.Metadata())
    return respond({ code: grpc.status.INTERNAL })
  }
  const trailers = metadataOf('x-user', String(metadata.get('x-user')[0]))
  if (request === 'fail') respond({ code: grpc.status.NOT_FOUND, details: 'no such é' })
  else respond(null, request.toUpperCase(), trailers)
}

/** Starts a gRPC server behind the proxy. `cancelled` resolves when a streaming call is cancelled. */
async function open(t: TestContext, site: SiteSpec = {}) {
  const { promise: cancelled, resolve } = Promise.withResolvers<void>()
  const chat: grpc.handleBidiStreamingCall<string, string> = (call) => {
    call.on('cancelled', resolve).pipe(call)
  }
  const server = new grpc.Server()
  server.register('/test/Unary', unary, encode, decode, 'unary')
  server.register('/test/Chat', chat, encode, decode, 'bidi')
  const bind = promisify(server.bindAsync.bind(server))
  const port = await bind('127.0.0.1:0', grpc.ServerCredentials.createInsecure())
  t.after(() => server.forceShutdown())
  const fixture = await Http2Fixture.open(t)
  fixture.route({ a: `127.0.0.1:${port}` }, { scheme: 'h2c', ...site })
  const options = { 'grpc.enable_http_proxy': 0 }
  const client = new grpc.Client(
    new URL(fixture.url).host,
    grpc.credentials.createInsecure(),
    options,
  )
  t.after(() => client.close())
  return { fixture, client, server, cancelled }
}

async function call(client: grpc.Client, path: string, request: string) {
  let response: string | undefined
  const metadata = metadataOf('x-user', 'ada')
  const pending = client.makeUnaryRequest(path, encode, decode, request, metadata, (_, value) => {
    response = value
  })
  const [status] = (await once(pending, 'status')) as [grpc.StatusObject]
  return { response, ...status }
}

test('carries a unary call with its metadata and trailers', async (t) => {
  const { client } = await open(t)
  for (const request of ['hello', 'x'.repeat(1_000_000)]) {
    const { response, code, metadata } = await call(client, '/test/Unary', request)
    assert.ok(response === request.toUpperCase())
    assert.deepEqual([code, metadata.get('x-user')], [grpc.status.OK, ['ada']])
  }
})

test('carries an error that is a response of trailers only', async (t) => {
  const { client } = await open(t)
  const { code, details, metadata } = await call(client, '/test/Unary', 'fail')
  assert.deepEqual([code, details], [grpc.status.NOT_FOUND, 'no such é'])
  assert.deepEqual(metadata.get('content-length'), [])
  assert.equal((await call(client, '/test/Missing', '')).code, grpc.status.UNIMPLEMENTED)
})

test('streams in both directions, one message at a time', async (t) => {
  const { client } = await open(t)
  const chat = client.makeBidiStreamRequest('/test/Chat', encode, decode)
  for (let count = 0; count < 20; count++) {
    chat.write(`message ${count}`)
    assert.deepEqual(await once(chat, 'data'), [`message ${count}`])
  }
  chat.end()
  const [status] = (await once(chat, 'status')) as [grpc.StatusObject]
  assert.equal(status.code, grpc.status.OK)
})

test('keeps a silent call open beyond body-timeout', async (t) => {
  const { fixture, client } = await open(t, { options: { bodyTimeoutMs: 50 } })
  const chat = client.makeBidiStreamRequest('/test/Chat', encode, decode)
  chat.write('before')
  await once(chat, 'data')
  // An upload that is not a call starts later, and meets the timeout.
  const upload = fixture
    .connect()
    .request({ ':method': 'POST', ':path': '/test/Chat', 'content-type': 'application/grpc' })
  assert.equal((await replyOf(upload)).headers[':status'], 408)
  chat.end('after')
  assert.deepEqual(await once(chat, 'data'), ['after'])
  await once(chat, 'status')
})

test('passes a cancellation on to the server', async (t) => {
  const { client, cancelled } = await open(t)
  const chat = client.makeBidiStreamRequest('/test/Chat', encode, decode).on('error', () => {})
  chat.write('hello')
  await once(chat, 'data')
  chat.cancel()
  await cancelled
})

test('a canary counts a call by its status, in the headers or in the trailers', async (t) => {
  const { client, fixture } = await open(t, { canaryId: 'svc/1' })
  for (const request of ['hello', 'fail', 'fail late']) await call(client, '/test/Unary', request)
  await call(client, '/test/Missing', '')
  const [, canary] = fixture.listener.routes.controlStats.counts().versions ?? []
  assert.deepEqual([canary?.requests, canary?.errors, canary?.rejected], [4, 2, 1])
})

const internal: SiteSpec = { isInternal: true, scheme: 'http' }

/** Starts a streaming call, and waits for its first response. */
async function startChat(client: grpc.Client) {
  const chat = client.makeBidiStreamRequest('/test/Chat', encode, decode).on('error', () => {})
  chat.write('hello')
  await once(chat, 'data')
  return chat
}

test('an internal caller opens and cancels 1,000 streams, and its other calls go on', async (t) => {
  const { client } = await open(t, internal)
  const kept = await startChat(client)
  const chats = await Promise.all(Array.from({ length: 1000 }, () => startChat(client)))
  assert.equal((await call(client, '/test/Unary', 'a')).response, 'A')

  for (const chat of chats) chat.cancel()
  assert.equal((await call(client, '/test/Unary', 'b')).response, 'B')
  kept.write('still')
  assert.deepEqual(await once(kept, 'data'), ['still'])
})

test('a lost task is UNAVAILABLE to an internal caller, during a call and before it', async (t) => {
  const { client, server } = await open(t, internal)
  const chat = await startChat(client)
  server.forceShutdown()
  const [error] = (await once(chat, 'error')) as [grpc.ServiceError]
  assert.equal(error.code, grpc.status.UNAVAILABLE)
  assert.equal((await call(client, '/test/Unary', '')).code, grpc.status.UNAVAILABLE)
})
