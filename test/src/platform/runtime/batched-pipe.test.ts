import assert from 'node:assert/strict'
import { hash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { createServer as createHttpServer, request } from 'node:http'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { PassThrough, Readable, Writable } from 'node:stream'
import { buffer, text } from 'node:stream/consumers'
import { test } from 'node:test'
import { inBatches, pipeInBatches, writeInBatch } from '#platform/runtime/batched-pipe.ts'
import { waitFor } from '#test/support/eventually.ts'

const chunk = Buffer.alloc(16 * 1024)

/** Returns a destination, and the size of each of its writes. */
function recorder(): [Writable, number[]] {
  const sizes: number[] = []
  const writev = (batch: { chunk: Buffer }[], done: () => void): void => {
    sizes.push(Buffer.concat(batch.map((it) => it.chunk)).length)
    done()
  }
  return [new Writable({ writev }), sizes]
}

test('a keystroke leaves at once, and bulk data in few writes, of which the last needs no further data', async () => {
  const [to, sizes] = recorder()
  writeInBatch(to, Buffer.from('a'))
  assert.deepEqual(sizes, [1])

  for (let count = 0; count < 33; count++) writeInBatch(to, chunk)
  await waitFor('the last batch leaves', () => to.writableLength === 0)
  assert.deepEqual(sizes, [1, 16 * chunk.length, 16 * chunk.length, chunk.length])
})

/** Returns a socket whose peer sends `data` and ends. */
async function socketWith(data: Buffer): Promise<Socket> {
  const server = createServer((peer) => peer.end(data, () => server.close()))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return connect((server.address() as AddressInfo).port, '127.0.0.1')
}

test('a destination that stays open has all data when the source has ended', async () => {
  const [to, sizes] = recorder()
  const from = await socketWith(chunk)
  pipeInBatches(from, to, { end: false })
  await once(from, 'end')
  assert.deepEqual([sizes.reduce((sum, size) => sum + size), to.writable], [chunk.length, true])
})

test('a destination that does not read pauses the source, and later gets everything, also what had arrived', async () => {
  const data = randomBytes(8 * 2 ** 20)
  const from = await socketWith(data)
  const to = new PassThrough()
  await once(from, 'readable')
  pipeInBatches(from, to)
  await waitFor('the source is paused', () => from.isPaused() && to.writableLength > 0)
  assert.ok(to.writableLength <= 2 ** 20)
  assert.ok(Buffer.concat(await to.toArray()).equals(data))
})

test('an HTTP request gets all data in batches, also before it is connected and when its server is slow', async () => {
  await using server = createHttpServer((upload, response) => {
    setTimeout(() => void buffer(upload).then((body) => response.end(hash('sha256', body))), 50)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as AddressInfo

  for (const count of [1, 1000]) {
    const chunks = Array.from({ length: count }, () => randomBytes(chunk.length))
    const upload = request({ host: '127.0.0.1', port, method: 'PUT', agent: false })
    Readable.from(chunks).pipe(inBatches(upload))
    const [response] = (await once(upload, 'response')) as [Readable]
    assert.equal(await text(response), hash('sha256', Buffer.concat(chunks)))
  }
})
