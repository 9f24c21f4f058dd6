// The three combinations with HTTP/2 on at least one side, with Node's clients and servers.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { request, type IncomingHttpHeaders, type IncomingMessage } from 'node:http'
import type { RequestListener } from 'node:http'
import type { Readable, Writable } from 'node:stream'
import { buffer, text } from 'node:stream/consumers'
import { describe, test, type TestContext } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { gunzipSync } from 'node:zlib'
import { eventually } from '#test/support/eventually.ts'
import { Http2Fixture, type SiteSpec } from './h2-fixture.ts'

/** A request in progress, in either version. */
interface Call {
  readonly output: Writable
  readonly response: Promise<{ status: number; headers: IncomingHttpHeaders; body: Readable }>
  readonly interim: number[]
  trailers(): IncomingHttpHeaders
  cancel(): void
}

type Caller = (method: string, path: string, headers?: Record<string, string>) => Call

function http1Caller(fixture: Http2Fixture): Caller {
  return (method, path, headers) => {
    const output = request(fixture.url + path, { method, headers: { host: 'a.test', ...headers } })
    const interim: number[] = []
    let received: IncomingMessage | undefined
    output.on('information', ({ statusCode }) => interim.push(statusCode)).on('error', () => {})
    output.flushHeaders()
    const response = once(output, 'response').then((values) => {
      const body = values[0] as IncomingMessage
      received = body
      return { status: body.statusCode ?? 0, headers: body.headers, body }
    })
    return {
      output,
      response,
      interim,
      trailers: () => received?.trailers ?? {},
      cancel: () => output.destroy(),
    }
  }
}

function http2Caller(fixture: Http2Fixture): Caller {
  const session = fixture.connect()
  return (method, path, headers) => {
    const pseudo = { ':method': method, ':path': path, ':authority': 'a.test' }
    const body = session.request({ ...pseudo, ...headers }).on('error', () => {})
    const interim: number[] = []
    let trailers = {}
    body.on('headers', (fields: IncomingHttpHeaders) => interim.push(Number(fields[':status'])))
    body.on('trailers', (fields: IncomingHttpHeaders) => (trailers = fields))
    const response = once(body, 'response').then((values) => {
      const fields = values[0] as IncomingHttpHeaders
      return { status: Number(fields[':status']), headers: fields, body }
    })
    return {
      output: body,
      response,
      interim,
      trailers: () => trailers,
      cancel: () => body.close(8),
    }
  }
}

const echo: RequestListener = (incoming, response) => void incoming.pipe(response)
const megabyte = randomBytes(1024 * 1024)

/** More than the socket buffers of a loopback path can take. */
const maxBufferedMegabytes = 200

/** Writes 1 MiB at a time, each when the receiver has taken the last, until `isStopped` is set. */
function flood(output: Writable): { written: number; isStopped: boolean } {
  const progress = { written: 0, isStopped: false }
  const next = (): void => {
    if (progress.isStopped || progress.written === maxBufferedMegabytes) return void output.end()
    progress.written += 1
    output.write(megabyte, (error) => error ?? next())
  }
  next()
  return progress
}

/** Resolves with the value once it has stayed the same for many iterations of the event loop. */
async function settled(read: () => number): Promise<number> {
  for (let last = read(), iterations = 0; ; await setImmediate()) {
    iterations = read() === last ? iterations + 1 : 0
    last = read()
    if (iterations === 300 && last > 0) return last
  }
}

async function countBytes(input: Readable): Promise<number> {
  let bytes = 0
  for await (const chunk of input) bytes += (chunk as Buffer).length
  return bytes
}

const combinations = [
  ['HTTP/2', 'http'],
  ['HTTP/2', 'h2c'],
  ['HTTP/1.1', 'h2c'],
] as const

for (const [client, scheme] of combinations) {
  const open = async (t: TestContext, task: RequestListener, site?: SiteSpec): Promise<Caller> => {
    const fixture = await Http2Fixture.open(t, client === 'HTTP/2' ? {} : null)
    fixture.route({ a: await fixture.task(scheme, task) }, { scheme, ...site })
    return client === 'HTTP/2' ? http2Caller(fixture) : http1Caller(fixture)
  }

  describe(`from an ${client} client to an ${scheme} task`, () => {
    test('forwards the method, the target, the host and the fields', async (t) => {
      const call = await open(t, ({ method, url, headers, httpVersionMajor }, response) => {
        const host = headers.host ?? headers[':authority']
        const seen = [httpVersionMajor, method, url, host, headers['x-a'], headers['x-real-ip']]
        response.writeHead(201, { 'Set-Cookie': ['a=1', 'b=2'], 'X-Long': 'x'.repeat(9000) })
        response.end(JSON.stringify(seen))
      })
      const { output, response } = call('DELETE', '/p?q=1', { 'x-a': 'é b', 'x-real-ip': 'forged' })
      output.end()
      const { status, headers, body } = await response
      assert.equal(status, 201)
      assert.deepEqual(headers['set-cookie'], ['a=1', 'b=2'])
      assert.equal(headers['x-long']?.length, 9000)
      const seen = JSON.parse(await text(body)) as string[]
      assert.deepEqual(seen.slice(0, 4), [scheme === 'h2c' ? 2 : 1, 'DELETE', '/p?q=1', 'a.test'])
      assert.match(`${seen[4]} ${seen[5]}`, / b 127\./)
    })

    test('carries bodies larger than all windows, with and without a length', async (t) => {
      const call = await open(t, echo)
      const sent = Buffer.concat([megabyte, megabyte, megabyte])
      for (const headers of [{}, { 'content-length': String(sent.length) }]) {
        const { output, response } = call('POST', '/', headers)
        output.end(sent)
        assert.ok(sent.equals(await buffer((await response).body)))
      }
    })

    test('keeps the length of a response to HEAD, and sends no body with 204', async (t) => {
      const call = await open(t, ({ method }, response) => {
        if (method === 'HEAD') response.writeHead(200, { 'content-length': 42 }).end()
        else response.writeHead(204).end()
      })
      for (const [method, status, length] of [
        ['HEAD', 200, '42'],
        ['GET', 204, undefined],
      ] as const) {
        const { output, response } = call(method, '/')
        output.end()
        const reply = await response
        const seen = [reply.status, reply.headers['content-length'], await text(reply.body)]
        assert.deepEqual(seen, [status, length, ''])
      }
    })

    test('delivers each event of a stream at once, and then the trailers', async (t) => {
      const call = await open(t, (incoming, response) => {
        response.writeHead(200, { 'content-type': 'text/event-stream' })
        incoming.on('data', (data) => response.write(`data: ${String(data)}\n\n`))
        incoming.on('end', () => {
          response.addTrailers({ 'x-count': '2' })
          response.end()
        })
      })
      const exchange = call('POST', '/', { te: 'trailers' })
      exchange.output.write('one')
      const { body } = await exchange.response
      assert.equal(String(await once(body, 'data')), 'data: one\n\n')
      exchange.output.write('two')
      assert.equal(String(await once(body, 'data')), 'data: two\n\n')
      exchange.output.end()
      await once(body, 'end')
      assert.equal(exchange.trailers()['x-count'], '2')
    })

    test('forwards 100 Continue and 103 Early Hints', async (t) => {
      const call = await open(t, (incoming, response) => {
        response.writeEarlyHints({ link: '</a.css>; rel=preload' })
        incoming.pipe(response)
      })
      const { output, response, interim } = call('POST', '/', { expect: '100-continue' })
      await once(output, 'continue')
      output.end('body')
      assert.equal(await text((await response).body), 'body')
      assert.deepEqual(interim, [100, 103])
    })

    test('pauses the task while the client does not read, and serves other requests', async (t) => {
      let progress = { written: 0, isStopped: false }
      const call = await open(t, ({ url }, response) => {
        if (url === '/large') progress = flood(response)
        else response.end('small')
      })
      const large = call('GET', '/large')
      large.output.end()
      const { body } = await large.response
      assert.ok((await settled(() => progress.written)) < maxBufferedMegabytes)
      progress.isStopped = true
      const small = call('GET', '/small')
      small.output.end()
      assert.equal(await text((await small.response).body), 'small')
      assert.equal(await countBytes(body), progress.written * megabyte.length)
    })

    test('pauses the client while the task does not read', async (t) => {
      const { promise: mayRead, resolve } = Promise.withResolvers<void>()
      const call = await open(t, (incoming, response) => {
        void mayRead.then(async () => response.end(String(await countBytes(incoming))))
      })
      const { output, response } = call('POST', '/')
      const progress = flood(output)
      assert.ok((await settled(() => progress.written)) < maxBufferedMegabytes)
      progress.isStopped = true
      resolve()
      assert.equal(Number(await text((await response).body)), progress.written * megabyte.length)
    })

    test('cancels the request at the task when the client leaves', async (t) => {
      let isClosed = false
      const call = await open(t, (_incoming, response) => {
        response.on('close', () => (isClosed = true))
        const timer = setInterval(() => isClosed || response.write('x'), 10)
        t.after(() => clearInterval(timer))
      })
      const exchange = call('GET', '/')
      exchange.output.end()
      await exchange.response
      exchange.cancel()
      await eventually(() => assert.ok(isClosed))
    })

    test('never lets a broken response look complete', async (t) => {
      const { promise: hasHead, resolve } = Promise.withResolvers<void>()
      const call = await open(t, (_incoming, response) => {
        response.write('part')
        void hasHead.then(() => response.destroy(new Error('broken')))
      })
      const { output, response } = call('GET', '/')
      output.end()
      const { body } = await response
      resolve()
      await assert.rejects(text(body))
    })

    test('compresses a response', async (t) => {
      const page = 'words '.repeat(50_000)
      const call = await open(t, (_incoming, response) => response.end(page), {
        middlewares: [
          {
            kind: 'compress',
            encodings: ['gzip'],
            minBytes: 0,
            includedTypes: [],
            excludedTypes: [],
          },
        ],
      })
      const { output, response } = call('GET', '/', { 'accept-encoding': 'gzip' })
      output.end()
      assert.equal(String(gunzipSync(await buffer((await response).body))), page)
    })
  })
}
