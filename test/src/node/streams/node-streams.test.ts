import assert from 'node:assert/strict'
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { PassThrough, type Duplex } from 'node:stream'
import { buffer, text } from 'node:stream/consumers'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { nodeId } from '#mesh/base/ids.ts'
import { dataRemedies } from '#model/remedies.ts'
import { copyFault } from '#node/copy/programs.ts'
import { StreamInterruptedError } from '#node/streams/framed-socket.ts'
import { StreamRefusedError, type NodeStreams } from '#node/streams/node-streams.ts'
import { createPipe, pipeCommand, serveProgram } from '#node/streams/pipe.ts'
import { runProgram } from '#platform/runtime/run-program.ts'
import { waitFor } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { StreamNetwork } from '#test/support/fakes/node-streams.ts'

const one = nodeId('one')
const two = nodeId('two')
const { signal } = new AbortController()

test('the pipe program reaches a program on another node, and ends with its output', async () => {
  using network = new StreamNetwork()
  const client = await network.add(one)
  const server = await network.add(two)
  const requests: unknown[] = []
  server.serve('transfer', async ({ peer, params }) => {
    requests.push({ peer, params })
    return (stream) => void serveProgram(stream, 'sh', ['-c', 'head -c 4194304 | sha256sum'])
  })
  const pipe = createPipe((args) => client.open(two, 'transfer', { a: args.join() }, signal))
  const data = randomBytes(4 * 1024 * 1024)
  const input = new PassThrough()
  input.write(data)
  const options = { input, onChannel: pipe.onChannel }
  const { code, output } = await runProgram('sh', ['-c', `${pipeCommand} x 'y&z'`], options)
  assert.deepEqual(
    [code, String(output)],
    [0, `${createHash('sha256').update(data).digest('hex')}  -\n`],
  )
  assert.deepEqual(requests, [{ peer: one, params: { a: 'x,y&z' } }])
})

test('the pipe program ends with its input, and its stream then closes', async () => {
  using network = new StreamNetwork()
  const { near } = await openPair(network)
  const { onChannel } = createPipe(async () => near)
  assert.equal((await runProgram('sh', ['-c', pipeCommand], { onChannel })).code, 0)
  await waitFor('the stream closes', () => near.destroyed)
})

test('the pipe program fails if it cannot read or write', async () => {
  // A folder cannot be read, and /dev/full cannot be written.
  for (const redirection of ['</', '>/dev/full']) {
    const { onChannel } = createPipe(async () => new PassThrough())
    const input = new PassThrough()
    input.write('data')
    const command = ['-c', `${pipeCommand} ${redirection}`]
    const { code, errors } = await runProgram('sh', command, { input, onChannel })
    assert.equal(code, 1, redirection)
    assert.match(errors, /the pipe to meshd has failed/)
  }
})

test('writes that are sent together arrive in order, wherever a frame cuts them', async () => {
  using network = new StreamNetwork()
  const { near, far } = await openPair(network)
  const chunks = Array.from({ length: 100 }, (_, at) => randomBytes(at % 2 ? 16_384 : at))
  far.cork()
  for (const chunk of chunks) far.write(chunk)
  far.end()
  const received: Buffer[] = []
  await once(
    near.on('data', (chunk: Buffer) => received.push(chunk)),
    'end',
  )
  assert.ok(Buffer.concat(received).equals(Buffer.concat(chunks)))
})

test('a handler refuses with its reason, and a removed node reaches no handler', async () => {
  using network = new StreamNetwork()
  const client = await network.add(one)
  const server = await network.add(two)
  server.serve('transfer', () => Promise.reject(new Error('not yours')))
  const open = (service: string) => client.open(two, service, {}, signal)
  await assert.rejects(open('transfer'), new StreamRefusedError('not yours'))
  server.serve('image-copy', () => Promise.reject(copyFault('in use', dataRemedies.stopContainer)))
  await assert.rejects(
    open('image-copy'),
    new StreamRefusedError('in use', 'other', dataRemedies.stopContainer),
  )
  await assert.rejects(open('other'), { message: /does not serve/, code: 'temporary' })
  network.members.delete(one)
  await assert.rejects(open('transfer'), /not a member/)
})

/** Opens streams to node two until it refuses one. */
async function openAll(client: NodeStreams): Promise<Duplex[]> {
  const streams: Duplex[] = []
  for (;;) {
    const stream = await client.open(two, 'transfer', {}, signal).catch((error: unknown) => {
      assert.match(String(error), /too many streams/)
      assert.equal((error as StreamRefusedError).code, 'temporary')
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

/** Two nodes with an open stream, whose seconds pass only by `pass`. */
async function openPair(network: StreamNetwork, idleTimeoutMs?: number) {
  const clock = new FakeClock()
  network.clock = clock
  const client = await network.add(one)
  const server = await network.add(two, idleTimeoutMs)
  const accepted = Promise.withResolvers<Duplex>()
  server.serve('transfer', async () => accepted.resolve)
  server.serve('image-copy', ({ signal: closed }) => once(closed, 'abort').then(() => () => {}))
  const near = await client.open(two, 'transfer', {}, signal)
  const pass = async (seconds: number): Promise<void> => {
    for (let count = 0; count < seconds; count++) {
      await clock.run(1000)
      await delay(2)
    }
  }
  return { client, near, far: await accepted.promise, pass }
}

test('a stream without data ends at the idle limit, and not before', async () => {
  using network = new StreamNetwork()
  const { near, pass } = await openPair(network, 40_000)
  await pass(35)
  assert.ok(!near.destroyed)
  await pass(6)
  await assert.rejects(text(near), StreamInterruptedError)
})

test('streams and requests end once their peer is lost', async () => {
  using network = new StreamNetwork()
  const { client, near, far, pass } = await openPair(network)
  const waiting = client.open(two, 'image-copy', {}, signal).catch((error: unknown) => error)
  await pass(30)
  network.down.add(two)
  await pass(14)
  far.write('alive')
  assert.equal(String(await once(near, 'data')), 'alive')
  await pass(1)
  assert.deepEqual(near.errored, new StreamInterruptedError('the node is down'))
  assert.deepEqual(await waiting, new StreamInterruptedError('the node is down'))
})

test('a connection that stays silent ends although its node is up, and a short silence ends none', async () => {
  using network = new StreamNetwork()
  const { client, near, pass } = await openPair(network)
  const waiting = client.open(two, 'image-copy', {}, signal).catch((error: unknown) => error)
  await waitFor('both are connected', () => network.sockets.size === 2)
  await pass(2)
  for (const socket of network.sockets) socket.cork()
  await pass(20)
  assert.ok(!near.destroyed)
  await pass(4)
  assert.match(String(near.errored), /silent for 22 s/)
  assert.match(String(await waiting), /silent for 22 s/)
})

test('a reader that pauses holds up only its own direction, and gets all data after the peer has closed', async () => {
  using network = new StreamNetwork()
  const { near, far } = await openPair(network)
  const data = randomBytes(6 << 20)
  far.end(data, () => far.destroy())
  near.write('question')
  assert.equal(String(await once(far, 'data')), 'question')
  assert.ok(!far.writableFinished)
  assert.ok((await buffer(near)).equals(data))
})

test('a write that waits for the reader fails when the connection closes', async () => {
  using network = new StreamNetwork()
  const { near, far } = await openPair(network)
  const written = new Promise((resolve) => far.write(Buffer.alloc(6 << 20), resolve))
  near.destroy()
  assert.ok((await written) instanceof StreamInterruptedError)
})

test('a connection that closes early is not taken for the end of the data', async () => {
  using network = new StreamNetwork()
  const { near, far } = await openPair(network)
  far.write('half', () => far.destroy())
  await assert.rejects(text(near), StreamInterruptedError)
})

test('a peer that sends more than the reader allows loses its stream', async () => {
  using network = new StreamNetwork()
  const { near } = await openPair(network)
  const frames = Buffer.alloc(6 * 100_000, Buffer.from([0, 0, 0, 0, 1, 120]))
  for (const socket of network.sockets) socket.write(frames)
  assert.match(String(await once(near, 'error')), /invalid frame/)
})
