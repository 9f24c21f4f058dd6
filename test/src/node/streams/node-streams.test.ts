import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import type { Duplex } from 'node:stream'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { copyFault } from '#node/copy/programs.ts'
import { StreamRefusedError, type NodeStreams } from '#node/streams/node-streams.ts'
import { openPipe, serveProgram } from '#node/streams/pipe.ts'
import { StreamNetwork } from '#test/support/fakes/node-streams.ts'

const one = nodeId('one')
const two = nodeId('two')
const { signal } = new AbortController()

test('the pipe program reaches a program on another node, and passes the end of its input', async () => {
  using network = new StreamNetwork()
  const client = await network.add(one)
  const server = await network.add(two)
  const requests: unknown[] = []
  server.serve('transfer', async ({ peer, params }) => {
    requests.push({ peer, params })
    return (stream) => void serveProgram(stream, 'sha256sum', [])
  })
  await using pipe = await openPipe((args) =>
    client.open(two, 'transfer', { a: args.join() }, signal),
  )
  const child = spawn('sh', ['-c', `${pipe.command} x 'y &z'`])
  const data = randomBytes(4 * 1024 * 1024)
  child.stdin.end(data)
  assert.equal(await text(child.stdout), `${createHash('sha256').update(data).digest('hex')}  -\n`)
  assert.deepEqual(requests, [{ peer: one, params: { a: 'x,y &z' } }])
})

test('a handler refuses with its reason, and a removed node reaches no handler', async () => {
  using network = new StreamNetwork()
  const client = await network.add(one)
  const server = await network.add(two)
  server.serve('transfer', () => Promise.reject(new Error('not yours')))
  const open = (service: string) => client.open(two, service, {}, signal)
  await assert.rejects(open('transfer'), new StreamRefusedError('not yours'))
  server.serve('image-copy', () => Promise.reject(copyFault('in use', 'stop it')))
  await assert.rejects(open('image-copy'), new StreamRefusedError('in use (try: stop it)'))
  await assert.rejects(open('other'), /does not serve/)
  network.members.delete(one)
  await assert.rejects(open('transfer'), /not a member/)
})

/** Opens streams to node two until it refuses one. */
async function openAll(client: NodeStreams): Promise<Duplex[]> {
  const streams: Duplex[] = []
  for (;;) {
    const stream = await client.open(two, 'transfer', {}, signal).catch((error: unknown) => {
      assert.match(String(error), /too many streams/)
    })
    if (stream === undefined) return streams
    streams.push(stream.resume().once('end', () => stream.destroy()))
  }
}

test('peers at their limits leave streams for others, and a removed one loses its own', async () => {
  using network = new StreamNetwork()
  const server = await network.add(two)
  server.serve('transfer', async () => () => {})
  network.managers.add(nodeId('m1')).add(nodeId('m2'))
  const counts = []
  for (const name of ['one', 'm1', 'm2', 'w2', 'w3']) {
    counts.push((await openAll(await network.add(nodeId(name)))).length)
  }
  assert.deepEqual(counts, [16, 56, 28, 14, 7])
  network.members.delete(nodeId('m1'))
  assert.equal((await openAll(await network.add(nodeId('w4')))).length, 16)
})

test('a silent stream ends at the idle limit', async () => {
  using network = new StreamNetwork()
  const client = await network.add(one)
  const server = await network.add(two, 300)
  server.serve('transfer', async () => (stream) => void stream.write('open'))
  const stream = await client.open(two, 'transfer', {}, signal)
  await once(stream.resume(), 'end')
  assert.ok(stream.destroy().readableEnded)
})
