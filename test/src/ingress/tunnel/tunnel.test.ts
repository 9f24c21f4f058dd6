import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import type { DialRequest } from '../../../../src/ingress/upstream/local-dialer.ts'
import type {
  DialFailure,
  DialHandler,
  ByteStream,
  StreamHandler,
} from '../../../../src/io/byte-stream.ts'
import type { CloseCause, Slab, Loop } from '../../../../src/io/loop.ts'
import type { SecureChannel } from '../../../../src/ingress/tls/secure-channel.ts'
import { PeerStats } from '../../../../src/ingress/stats/traffic-stats.ts'
import {
  Tunnel,
  tunnelLimits,
  type TunnelLimits,
  type TunnelHandler,
} from '../../../../src/ingress/tunnel/tunnel.ts'
import type { TunnelStream } from '../../../../src/ingress/tunnel/tunnel-stream.ts'
import { maxWindowBytes, WindowPool } from '../../../../src/ingress/tunnel/flow-control.ts'
import type { TunnelFlow } from '../../../../src/ingress/udp/tunnel-flow.ts'
import {
  decodeCount,
  encodeCount,
  encodeOpen,
  encodeTask,
  encodeTunnelFrame,
  maxFramePayloadBytes,
  frameType,
  type FrameType,
} from '../../../../src/wire/tunnel-frame.ts'
import { FakeClock } from '../../../support/fakes/fake-clock.ts'
import { testLoop } from '../../../support/io/test-loop.ts'
import { decodeAll, type CopiedFrame } from '../../../support/io/tunnel-frames.ts'

const request: DialRequest = {
  task: 'task-a',
  generation: 3,
  targetPort: 80,
  proxyProtocol: 'none',
  client: { host: '192.0.2.7', port: 5000 },
  destination: { host: '192.0.2.1', port: 80 },
}

let loop: Loop
let clock: FakeClock
let windows: WindowPool

beforeEach(() => {
  loop = testLoop()
  clock = new FakeClock()
  windows = WindowPool.forWorker()
})

afterEach(() => loop.stop())

test('what is dialled is offered, accepted, and carries bytes both ways to both ends', async () => {
  const { dialler, offers } = pair()
  const dialled = new Recorder()
  dialler.tunnel.dial(request, dialled)
  await turns()
  const [offer] = offers
  assert.ok(offer !== undefined)
  assert.deepEqual(offer.request, request)
  const served = new Recorder(offer.stream)
  offer.stream.accept()
  await turns()
  assert.equal(dialled.hasOpened, true)
  sendText(dialled.end, 'question')
  dialled.end.shutdown()
  await turns()
  assert.equal(served.text, 'question')
  assert.equal(served.hasEnded, true)
  sendText(offer.stream, 'answer')
  offer.stream.shutdown()
  await turns()
  assert.equal(dialled.text, 'answer')
  assert.deepEqual([dialled.cause, served.cause], ['ended', 'ended'])
  assert.deepEqual([dialler.tunnel.openStreams, offers.length], [0, 1])
})

test('GONE and RESET before READY are told apart', async () => {
  const { dialler, offers } = pair()
  const first = new Recorder()
  const second = new Recorder()
  dialler.tunnel.dial(request, first)
  dialler.tunnel.dial(request, second)
  await turns()
  offers[0]?.stream.refuse()
  offers[1]?.stream.reset()
  await turns()
  assert.equal(first.failure?.kind, 'gone')
  assert.equal(second.failure?.kind, 'failed')
  assert.equal(dialler.tunnel.openStreams, 0)
})

test('a reader that stops holds up its own stream only, within its credit', async () => {
  const { dialler, offers } = pair()
  const [slow, quick] = await openTwo(dialler.tunnel, offers)
  slow.server.pause()
  const piece = new Uint8Array(64 * 1024)
  let hasRoom = true
  for (let at = 0; at < 30 && hasRoom; at++) {
    hasRoom = slow.client.send(loop.wrap(piece), 0, piece.length)
    await turns(1)
  }
  assert.equal(hasRoom, false)
  await turns()
  const before = slow.received.bytes
  assert.equal(before, 0)
  sendText(quick.client, 'still here')
  await turns()
  assert.equal(quick.received.text, 'still here')
  slow.server.resume()
  await turns()
  assert.equal(slow.sent.hasDrained, true)
  assert.ok(slow.received.bytes > maxWindowBytes)
})

test('all frames of a turn leave in one write, and none while a write is on its way', async () => {
  const wire = new HeldChannel()
  const tunnel = new Tunnel(
    { loop, clock, channel: wire, isDialler: true, traffic: new PeerStats(), windows },
    silent,
  )
  for (let at = 0; at < 5; at++) tunnel.dial(request, new Recorder())
  await turns()
  assert.deepEqual([wire.writes.length, tunnel.isWaiting], [1, false])
  tunnel.dial(request, new Recorder())
  tunnel.dial(request, new Recorder())
  await turns()
  assert.deepEqual([wire.writes.length, tunnel.isWaiting], [1, true])
  tunnel.onWritten()
  assert.equal(wire.writes.length, 2)
  const opens = wire.frames().filter((frame) => frame.type === frameType.open)
  assert.deepEqual(
    opens.map((frame) => frame.stream),
    [1, 2, 3, 4, 5, 6, 7],
  )
})

test('no stream takes more than its share of a write', async () => {
  const wire = new HeldChannel()
  const { tunnel, streams } = offered(wire, 2)
  for (const stream of streams) {
    stream.accept()
    tunnel.receive(creditFrame(stream.id, maxWindowBytes))
  }
  const [greedy, modest] = streams
  assert.ok(greedy !== undefined && modest !== undefined)
  const piece = new Uint8Array(500 * 1024)
  greedy.send(loop.wrap(piece), 0, piece.length)
  sendText(modest, 'mine')
  await turns()
  const data = wire.frames().filter((frame) => frame.type === frameType.data)
  const sent = (of: TunnelStream): number =>
    data.reduce((sum, { stream, payload }) => sum + (stream === of.id ? payload.length : 0), 0)
  assert.equal(sent(modest), 4)
  assert.ok(sent(greedy) > 0 && sent(greedy) <= tunnelLimits.maxWriteBytes / 2)
  assert.equal(tunnel.isWaiting, true)
  tunnel.onWritten()
  assert.equal(wire.writes.length, 2)
})

const violations: Readonly<Record<string, readonly Uint8Array[]>> = {
  noise: [Buffer.from('GET / HTTP/1.1\r\n\r\n')],
  'an OPEN of a number used before': [openFrame(2), openFrame(2)],
  'an OPEN that goes back': [openFrame(2), openFrame(1)],
  'an OPEN that cannot be read': [encodeTunnelFrame(1, frameType.open, new Uint8Array(40))],
  'DATA for a stream never opened': [data(9, 1)],
  'DATA before the task has accepted': [openFrame(1), data(1, 1)],
  'READY from the side that asked': [openFrame(1), encodeTunnelFrame(1, frameType.ready)],
  'GONE from the side that asked': [openFrame(1), encodeTunnelFrame(1, frameType.gone)],
  'DRAIN from the side that asks': [taskFrame(frameType.drain, 'task-a')],
  'DROPPED of something that is no task': [taskFrame(frameType.dropped, 'task a')],
  'a frame that says it is huge': [Uint8Array.of(0, 0, 0, 1, frameType.data, 0xff, 0xff, 0xff)],
  'a type that nobody knows': [encodeTunnelFrame(1, 99 as FrameType)],
  'a PING on a stream': [encodeTunnelFrame(1, frameType.ping, encodeCount(1))],
  'DATA for the connection itself': [data(0, 1)],
  'DATA on a flow of datagrams': [openFlowFrame(1), data(1, 1)],
  'a datagram before the task has accepted': [openFlowFrame(1), datagram(1, 5)],
  'a datagram on a stream': [openFrame(1), datagram(1, 5)],
  'credit for a flow': [openFlowFrame(1), encodeTunnelFrame(1, frameType.credit, encodeCount(1))],
  'credit beyond the window': [
    openFrame(1),
    encodeTunnelFrame(1, frameType.credit, encodeCount(0xffffffff)),
  ],
}

for (const [name, frames] of Object.entries(violations)) {
  test(`${name} ends the tunnel`, () => {
    const wire = new HeldChannel()
    const { tunnel, gone, violations } = offered(wire, 0)
    for (const frame of frames) tunnel.receive(frame)
    assert.equal(gone.length, 1)
    assert.deepEqual(violations, [true])
    assert.equal(wire.isDestroyed, true)
    assert.equal(tunnel.openStreams, 0)
  })
}

test('more DATA than there was credit for ends the tunnel', () => {
  const wire = new HeldChannel()
  const { tunnel, streams, gone } = offered(wire, 1)
  streams[0]?.accept()
  for (let at = 0; at < 16; at++) tunnel.receive(data(1, 64 * 1024))
  assert.deepEqual(gone, [])
  tunnel.receive(data(1, 1))
  assert.deepEqual(gone, ['DATA exceeds the credit'])
})

test('a stream waits for its bytes to leave once the peer is short of credit, and has more', () => {
  const { tunnel, streams } = offered(new HeldChannel(), 1)
  const [stream] = streams
  assert.ok(stream !== undefined)
  stream.accept()
  for (let at = 0; at < 8; at++) tunnel.receive(data(1, 64 * 1024))
  assert.equal(stream.isWaiting, false)
  tunnel.receive(data(1, 64 * 1024))
  assert.equal(stream.isWaiting, true)
  tunnel.receive(encodeTunnelFrame(1, frameType.fin))
  assert.equal(stream.isWaiting, false)
})

test('DATA after FIN, and FIN twice, end the tunnel', () => {
  for (const last of [data(1, 1), encodeTunnelFrame(1, frameType.fin)]) {
    const { tunnel, streams, gone } = offered(new HeldChannel(), 1)
    streams[0]?.accept()
    tunnel.receive(encodeTunnelFrame(1, frameType.fin))
    tunnel.receive(last)
    assert.equal(gone.length, 1)
  }
})

test('a flood of OPEN is refused beyond the limit, and given up when nobody reads', async () => {
  const wire = new HeldChannel()
  const limits = { ...tunnelLimits, streams: 10, controlBytes: 400, controlBytesLimit: 4000 }
  const { tunnel, streams, gone } = offered(wire, 0, limits)
  for (let id = 1; id <= 30; id++) tunnel.receive(openFrame(id))
  assert.equal(streams.length, 10)
  await turns()
  const resets = wire.frames().filter((frame) => frame.type === frameType.reset)
  assert.equal(resets.length, 20)
  // The write stays on its way: what is answered from here on waits in memory.
  for (let id = 31; id <= 130; id++) tunnel.receive(openFrame(id))
  assert.equal(wire.isPaused, true)
  assert.deepEqual(gone, [])
  for (let id = 131; id <= 1000 && gone.length === 0; id++) tunnel.receive(openFrame(id))
  assert.deepEqual(gone, ['the peer sends but does not read'])
})

test('a peer that goes on opening what there is no room for is given up, though it reads', async () => {
  const wire = new HeldChannel()
  const { tunnel, gone, violations } = offered(wire, 0, {
    ...tunnelLimits,
    maxStreams: 10,
    maxRefusals: 100,
  })
  for (let id = 1; id <= 110; id++) {
    tunnel.receive(openFrame(id))
    await turns(1)
    tunnel.onWritten()
  }
  assert.deepEqual(gone, [])
  tunnel.receive(openFrame(111))
  assert.deepEqual([gone, violations], [['too many refused OPENs'], [true]])
})

test('a peer that goes on opening what is not here is given up, one that is late is not', () => {
  const limits = { ...tunnelLimits, refusals: 100 }
  const { tunnel, streams, gone } = offered(new HeldChannel(), 0, limits)
  for (let id = 1; id <= 250; id++) {
    tunnel.receive(openFrame(id))
    if (id % 100 === 0) streams.at(-1)?.accept()
    else streams.at(-1)?.refuse()
  }
  assert.deepEqual(gone, [])
  for (let id = 251; id <= 301; id++) {
    tunnel.receive(openFrame(id))
    streams.at(-1)?.refuse()
  }
  assert.deepEqual(gone, ['too many refused OPENs'])
})

test('flows have a room of their own: inventing senders crowds out no stream', () => {
  const limits = { ...tunnelLimits, streams: 2, flows: 3 }
  const { tunnel, streams, flows } = offered(new HeldChannel(), 0, limits)
  for (let id = 1; id <= 5; id++) tunnel.receive(openFlowFrame(id))
  tunnel.receive(openFrame(6))
  assert.deepEqual([flows.length, streams.length], [3, 1])
  flows[0]?.close()
  tunnel.receive(openFlowFrame(7))
  assert.deepEqual([flows.length, tunnel.openStreams, tunnel.openFlows], [4, 1, 3])
})

test('datagrams keep their borders and their order, and what has no room is dropped', async () => {
  const wire = new HeldChannel()
  const { tunnel, flows } = offered(wire, 0)
  tunnel.receive(openFlowFrame(1))
  const [flow] = flows
  assert.ok(flow !== undefined)
  flow.accept()
  await turns()
  // A write is on its way: from here on everything waits.
  const sent = Array.from({ length: 1000 }, (_, at) => flow.send(Buffer.from(`${at}`)))
  const kept = sent.filter((isSent) => isSent).length
  assert.ok(kept > 10 && kept < 1000, String(kept))
  assert.equal(sent.lastIndexOf(true), kept - 1)
  for (let at = 0; at < 50; at++) tunnel.onWritten()
  const texts = wire
    .frames()
    .filter((frame) => frame.type === frameType.datagram)
    .map((frame) => Buffer.from(frame.payload).toString())
  assert.deepEqual(
    texts,
    Array.from({ length: kept }, (_, at) => String(at)),
  )
  assert.equal(flow.send(Buffer.from('again')), true)
})

test('frames may come in any pieces, down to single bytes', async () => {
  const { tunnel, streams, gone } = offered(new HeldChannel(), 1)
  const [stream] = streams
  assert.ok(stream !== undefined)
  const heard = new Recorder(stream)
  stream.accept()
  const bytes = Buffer.concat([textFrame(1, 'hello '), textFrame(1, 'world'), data(1, 4000)])
  for (let at = 0; at < bytes.length; at++) tunnel.receive(bytes.subarray(at, at + 1))
  await turns()
  assert.equal(heard.text, 'hello world')
  assert.equal(heard.bytes, 4011)
  assert.deepEqual(gone, [])
})

test('a stream that waits holds its own bytes, not those of its neighbours', () => {
  const { tunnel, streams } = offered(new HeldChannel(), 2)
  for (const stream of streams) stream.accept()
  const [waiting, reading] = streams
  assert.ok(waiting !== undefined && reading !== undefined)
  reading.resume()
  const chunk = Buffer.concat([textFrame(1, 'small'), data(2, 60_000)])
  tunnel.receive(new Uint8Array(chunk).subarray())
  let held = 0
  waiting.setHandler({
    onReceive: (_end, slab) => {
      held = loop.bytesOf(slab).buffer.byteLength
      loop.release(slab)
    },
    onEnd: () => {},
    onDrained: () => {},
    onClosed: () => {},
  })
  waiting.resume()
  assert.equal(held, 5)
})

/** The credit that was given to each stream, and is not used up yet. */
function creditIn(wire: HeldChannel): Map<number, number> {
  const credit = new Map<number, number>()
  for (const { stream, type, payload } of wire.frames()) {
    if (type !== frameType.credit) continue
    credit.set(stream, (credit.get(stream) ?? 0) + decodeCount(payload))
  }
  wire.writes.length = 0
  return credit
}

test('a peer that sends all it may to 4096 tasks that take nothing makes us hold 47 MB', async () => {
  const wire = new HeldChannel()
  const { tunnel, streams, gone } = offered(wire, 0)
  let heldBytes = 0
  const hoarder: StreamHandler = {
    onReceive: (_end, _slab, _offset, length) => (heldBytes += length),
    onEnd: () => {},
    onDrained: () => {},
    onClosed: () => {},
  }
  const piece = new Uint8Array(maxFramePayloadBytes)
  for (let id = 1; id <= tunnelLimits.maxStreams; id++) {
    tunnel.receive(openFrame(id))
    const stream = streams.at(-1)
    stream?.setHandler(hoarder)
    stream?.resume()
    stream?.accept()
    await turns(1)
    tunnel.onWritten()
    for (const [to, bytes] of creditIn(wire)) {
      assert.ok(bytes > 0)
      for (let left = bytes; left > 0; left -= piece.length) {
        const payload = piece.subarray(0, Math.min(left, piece.length))
        tunnel.receive(encodeTunnelFrame(to, frameType.data, payload))
      }
    }
  }
  assert.deepEqual([gone, tunnel.openStreams], [[], tunnelLimits.maxStreams])
  assert.ok(heldBytes > 40_000_000 && heldBytes < 50_000_000, String(heldBytes))
  tunnel.receive(data(1, 1))
  assert.deepEqual(gone, ['DATA exceeds the credit'])
})

test('single bytes for a task that takes nothing wait joined, not one by one', async () => {
  const { tunnel, streams } = offered(new HeldChannel(), 1)
  const [stream] = streams
  assert.ok(stream !== undefined)
  const slabs: Slab[] = []
  let text = ''
  const slow: StreamHandler = {
    onReceive: (_end, slab, offset, length) => {
      text += Buffer.from(loop.bytesOf(slab).subarray(offset, offset + length)).toString()
      slabs.push(slab)
    },
    onEnd: () => {},
    onDrained: () => {},
    onClosed: () => {},
  }
  stream.setHandler(slow)
  stream.resume()
  stream.accept()
  const sent = Array.from({ length: 5000 }, (_, at) => String(at % 10))
  for (const each of sent) tunnel.receive(textFrame(1, each))
  assert.ok(slabs.length < 20, `${slabs.length} pieces`)
  let pieces = 0
  while (slabs.length > 0) {
    pieces += slabs.length
    for (const slab of slabs.splice(0)) loop.release(slab)
    await turns(2)
  }
  assert.equal(text, sent.join(''))
  assert.ok(pieces < 200, `${pieces} pieces`)
})

test('a task is read less far ahead of its peer when there are many streams', () => {
  const piece = new Uint8Array(64 * 1024)
  const readAheadAmong = (count: number): number => {
    const { streams } = offered(new HeldChannel(), count)
    const [first] = streams
    first?.accept()
    let sent = piece.length
    while (first?.send(loop.wrap(piece), 0, piece.length)) sent += piece.length
    return sent
  }
  assert.deepEqual([readAheadAmong(2), readAheadAmong(2000)], [5 * piece.length, piece.length])
})

test('crumbs for a peer that takes nothing wait joined, and leave as they came', async (t) => {
  const wire = new HeldChannel()
  const { tunnel, streams } = offered(wire, 1)
  const [stream] = streams
  assert.ok(stream !== undefined)
  stream.accept()
  await turns()
  const released = t.mock.method(loop, 'release')
  const said = Array.from({ length: 1200 }, (_, at) => `crumb ${at} `)
  for (const text of said) sendText(stream, text)
  assert.ok(released.mock.callCount() > 1100, `${released.mock.callCount()} came back`)
  tunnel.receive(creditFrame(stream.id, 100_000))
  tunnel.onWritten()
  await turns()
  const left = wire.frames().filter(({ type }) => type === frameType.data)
  assert.equal(Buffer.concat(left.map(({ payload }) => payload)).toString(), said.join(''))
})

test('frames for a stream that was reset here are ignored', () => {
  const { tunnel, streams, gone } = offered(new HeldChannel(), 1)
  streams[0]?.accept()
  streams[0]?.reset()
  tunnel.receive(data(1, 100))
  tunnel.receive(encodeTunnelFrame(1, frameType.fin))
  assert.deepEqual(gone, [])
})

test('a reset that may wait comes behind what was sent, also to whoever has paused', async () => {
  const { dialler, offers } = pair()
  const [{ client, server, sent }, other] = await openTwo(dialler.tunnel, offers)
  client.pause()
  const long = new Uint8Array(300 * 1024)
  server.send(loop.wrap(long), 0, long.length)
  sendText(server, 'that was all')
  server.resetAfterFlush()
  await turns(40)
  assert.deepEqual([sent.bytes, sent.hasEnded, sent.cause], [long.length + 12, false, 'reset'])
  assert.equal(dialler.tunnel.openStreams, 1)
  sendText(other.server, 'over')
  other.server.shutdown()
  other.server.resetAfterFlush()
  await turns()
  assert.deepEqual(
    [other.sent.text, other.sent.hasEnded, other.sent.cause],
    ['over', true, 'reset'],
  )
})

test('a reset waits no longer than a close for a peer that gives no credit', async () => {
  const wire = new HeldChannel()
  const { tunnel, streams } = offered(wire, 1)
  streams[0]?.accept()
  if (streams[0] !== undefined) sendText(streams[0], 'never taken')
  streams[0]?.resetAfterFlush()
  clock.advance(29_000)
  assert.equal(tunnel.openStreams, 1)
  clock.advance(2000)
  assert.equal(tunnel.openStreams, 0)
  await turns()
  tunnel.onWritten()
  assert.equal(wire.frames().at(-1)?.type, frameType.reset)
})

test('a lost channel resets every stream, once', async () => {
  const { dialler, offers } = pair()
  const [first, second] = await openTwo(dialler.tunnel, offers)
  dialler.tunnel.onChannelClosed('cable')
  dialler.tunnel.onChannelClosed('cable')
  assert.deepEqual([first.sent.cause, second.sent.cause], ['reset', 'reset'])
  assert.deepEqual(dialler.gone, ['cable'])
})

test('PING is answered with PONG', async () => {
  const { dialler } = pair()
  dialler.tunnel.ping(42)
  await turns()
  assert.deepEqual(dialler.pongs, [42])
})

test('DRAIN is answered with DROPPED, after everything that was dialled before it', async () => {
  const { dialler, acceptor, offers } = pair()
  dialler.tunnel.dial(request, new Recorder())
  acceptor.tunnel.drain('task-a')
  await turns()
  assert.deepEqual(dialler.drains, ['task-a'])
  assert.deepEqual(acceptor.drops, ['task-a'])
  assert.equal(offers.length, 1)
})

interface Side {
  readonly tunnel: Tunnel
  readonly gone: string[]
  readonly pongs: number[]
  readonly drains: string[]
  readonly drops: string[]
}

interface Offer {
  readonly request: DialRequest
  readonly stream: TunnelStream
}

/** Two tunnels whose channels are each other. */
function pair(): { dialler: Side; acceptor: Side; offers: Offer[] } {
  const offers: Offer[] = []
  const side = (isDialler: boolean, other: () => Side): Side => {
    const made: Side = {
      gone: [],
      pongs: [],
      drains: [],
      drops: [],
      tunnel: new Tunnel(
        {
          loop,
          clock,
          isDialler,
          traffic: new PeerStats(),
          windows,
          channel: new PairedChannel(
            () => made.tunnel,
            () => other().tunnel,
          ),
        },
        {
          ...silent,
          onStream: (request, stream) => offers.push({ request, stream }),
          onPong: (count) => made.pongs.push(count),
          onDrain: (task) => made.drains.push(task),
          onDropped: (task) => made.drops.push(task),
          onClosed: (because) => made.gone.push(because),
        },
      ),
    }
    return made
  }
  const dialler: Side = side(true, () => acceptor)
  const acceptor: Side = side(false, () => dialler)
  return { dialler, acceptor, offers }
}

/** The accepting side of a tunnel to which `count` streams were opened by hand. */
function offered(wire: HeldChannel, count: number, limits: TunnelLimits = tunnelLimits) {
  const streams: TunnelStream[] = []
  const flows: TunnelFlow[] = []
  const gone: string[] = []
  const violations: boolean[] = []
  const tunnel = new Tunnel(
    { loop, clock, channel: wire, isDialler: false, traffic: new PeerStats(), windows, limits },
    {
      ...silent,
      onStream: (_, stream) => streams.push(stream),
      onFlow: (_, flow) => flows.push(flow),
      onClosed: (because, isViolation) => {
        gone.push(because)
        violations.push(isViolation)
      },
    },
  )
  for (let id = 1; id <= count; id++) tunnel.receive(openFrame(id))
  return { tunnel, streams, flows, gone, violations }
}

interface OpenPair {
  readonly client: ByteStream
  readonly server: ByteStream
  readonly sent: Recorder
  readonly received: Recorder
}

async function openTwo(tunnel: Tunnel, offers: Offer[]): Promise<[OpenPair, OpenPair]> {
  const pairs: OpenPair[] = []
  for (let at = 0; at < 2; at++) {
    const sent = new Recorder()
    tunnel.dial(request, sent)
    await turns()
    const server = offers[at]?.stream
    assert.ok(server !== undefined)
    const received = new Recorder(server)
    server.accept()
    await turns()
    pairs.push({ client: sent.end, server, sent, received })
  }
  return pairs as [OpenPair, OpenPair]
}

function openFrame(id: number): Uint8Array {
  return encodeTunnelFrame(id, frameType.open, encodeOpen(request))
}

function openFlowFrame(id: number): Uint8Array {
  return encodeTunnelFrame(id, frameType.open, encodeOpen({ ...request, protocol: 'udp' }))
}

function datagram(id: number, bytes: number): Uint8Array {
  return encodeTunnelFrame(id, frameType.datagram, new Uint8Array(bytes))
}

function creditFrame(id: number, bytes: number): Uint8Array {
  return encodeTunnelFrame(id, frameType.credit, encodeCount(bytes))
}

function textFrame(id: number, text: string): Uint8Array {
  return encodeTunnelFrame(id, frameType.data, Buffer.from(text))
}

function taskFrame(type: FrameType, task: string): Uint8Array {
  return encodeTunnelFrame(0, type, encodeTask(task))
}

function data(id: number, bytes: number): Uint8Array {
  return encodeTunnelFrame(id, frameType.data, new Uint8Array(bytes))
}

function sendText(end: ByteStream, text: string): void {
  const bytes = Buffer.from(text)
  end.send(loop.wrap(bytes), 0, bytes.length)
}

async function turns(count = 12): Promise<void> {
  for (let at = 0; at < count; at++) await new Promise((resolve) => setImmediate(resolve))
}

const silent: TunnelHandler = {
  onStream: () => {},
  onFlow: () => {},
  onPong: () => {},
  onDrain: () => {},
  onDropped: () => {},
  onClosed: () => {},
}

class PairedChannel implements SecureChannel {
  readonly #own: () => Tunnel
  readonly #other: () => Tunnel

  constructor(own: () => Tunnel, other: () => Tunnel) {
    this.#own = own
    this.#other = other
  }

  write(bytes: Uint8Array, length: number): void {
    setImmediate(() => {
      this.#other().receive(bytes.slice(0, length))
      this.#own().onWritten()
    })
  }

  pause(): void {}

  resume(): void {}

  destroy(): void {}
}

/** Keeps what is written, and never finishes a write by itself. */
class HeldChannel implements SecureChannel {
  readonly writes: Uint8Array[] = []
  isDestroyed = false
  isPaused = false

  frames(): CopiedFrame[] {
    return decodeAll(this.writes)
  }

  write(bytes: Uint8Array, length: number): void {
    this.writes.push(bytes.slice(0, length))
  }

  pause(): void {
    this.isPaused = true
  }

  resume(): void {
    this.isPaused = false
  }

  destroy(): void {
    this.isDestroyed = true
  }
}

/** One end's events; reads from the start. */
class Recorder implements StreamHandler, DialHandler {
  #end: ByteStream | null = null
  hasOpened = false
  hasEnded = false
  hasDrained = false
  failure: DialFailure | null = null
  cause: CloseCause | null = null
  text = ''
  bytes = 0

  constructor(end: ByteStream | null = null) {
    if (end !== null) this.#hear(end)
  }

  get end(): ByteStream {
    assert.ok(this.#end !== null)
    return this.#end
  }

  onOpen(end: ByteStream): void {
    this.hasOpened = true
    this.#hear(end)
  }

  onFailed(failure: DialFailure): void {
    this.failure = failure
  }

  onReceive(_end: ByteStream, slab: Slab, offset: number, length: number): void {
    const bytes = loop.bytesOf(slab).subarray(offset, offset + length)
    if (length < 1000) this.text += Buffer.from(bytes).toString()
    this.bytes += length
    loop.release(slab)
  }

  onEnd(): void {
    this.hasEnded = true
  }

  onDrained(): void {
    this.hasDrained = true
  }

  onClosed(_end: ByteStream, cause: CloseCause): void {
    this.cause = cause
  }

  #hear(end: ByteStream): void {
    this.#end = end
    end.setHandler(this)
    end.resume()
  }
}
