// Two tunnels on connections in memory, each of which the test can hold back or break.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { afterEach, beforeEach, test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { ByteStream, StreamHandler } from '#platform/io/byte-stream.ts'
import type { CloseCause, Loop, Slab } from '#platform/io/loop.ts'
import { PeerStats } from '#ingress/stats/traffic-stats.ts'
import type { ChannelHandler, SecureChannel } from '#ingress/tls/secure-channel.ts'
import { BulkAcceptor, BulkDialer } from '#ingress/tunnel/bulk-setup.ts'
import { WindowPool } from '#ingress/tunnel/flow-control.ts'
import { encodeTunnelFrame, frameType } from '#ingress/tunnel/tunnel-frame.ts'
import { Tunnel, tunnelLimits } from '#ingress/tunnel/tunnel.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { testLoop } from '#test/support/io/test-loop.ts'

const address = { host: '192.0.2.1', port: 80 }
const request = {
  task: 'a',
  generation: 1,
  targetPort: 80,
  proxyProtocol: 'none',
  client: address,
  destination: address,
} as const
const budgetBytes = 16 * 1024
const download = randomBytes(400_000)

type Handler = Pick<ChannelHandler, 'onBytes' | 'onWritten' | 'onClosed'>

/** One end of a connection. Its write arrives at the next `deliver`. */
class End implements SecureChannel {
  readonly writeBudgetBytes = budgetBytes
  handler: Handler | null = null
  pending: Uint8Array | null = null
  isDestroyed = false

  write(bytes: Uint8Array, length: number): void {
    assert.equal(this.pending, null, 'one write at a time')
    this.pending = bytes.slice(0, length)
  }

  pause(): void {}

  resume(): void {}

  destroy(): void {
    this.isDestroyed = true
  }
}

class Wire {
  readonly ends = [new End(), new End()] as const
  isHeld = false
  bytes = 0

  get isOpen(): boolean {
    return !this.ends.some(({ isDestroyed }) => isDestroyed)
  }

  deliver(): void {
    if (this.isHeld) return
    if (!this.isOpen) return this.break()
    const [near, far] = this.ends
    for (const [from, to] of [
      [near, far],
      [far, near],
    ] as const) {
      const bytes = from.pending
      if (bytes === null) continue
      from.pending = null
      this.bytes += bytes.length
      if (!to.isDestroyed) to.handler?.onBytes(bytes)
      if (!from.isDestroyed) from.handler?.onWritten()
    }
  }

  break(): void {
    for (const end of this.ends.filter(({ isDestroyed }) => !isDestroyed)) {
      end.isDestroyed = true
      end.handler?.onClosed('reset')
    }
  }
}

class Endpoint implements StreamHandler {
  readonly stream: ByteStream
  readonly #chunks: Buffer[] = []
  hasEnded = false
  cause: CloseCause | null = null

  constructor(stream: ByteStream) {
    this.stream = stream
    stream.setHandler(this)
    stream.resume()
  }

  get received(): Buffer {
    return Buffer.concat(this.#chunks)
  }

  send(bytes: Uint8Array): void {
    this.stream.send(loop.wrap(bytes), 0, bytes.length)
  }

  onReceive(_: ByteStream, slab: Slab, offset: number, length: number): void {
    this.#chunks.push(Buffer.from(loop.bytesOf(slab).subarray(offset, offset + length)))
    loop.release(slab)
  }

  onEnd(): void {
    this.hasEnded = true
  }

  onDrained(): void {}

  onClosed(_: ByteStream, cause: CloseCause): void {
    this.cause = cause
  }
}

class Pair {
  readonly main = new Wire()
  readonly dialled: Wire[] = []
  readonly closeReasons: string[] = []
  /** Whether the nth bulk connection reaches the thread of the tunnel. */
  reachesTunnel = (_index: number): boolean => true
  readonly dialer: Tunnel
  readonly #deps = { loop, clock, traffic: new PeerStats(), limits: tunnelLimits }
  readonly #acceptor: Tunnel
  readonly #accepted: Endpoint[] = []
  readonly #bulkDialer = new BulkDialer(this.#deps, (handler) => this.#dialBulk(handler))

  constructor() {
    this.dialer = this.#createTunnel(this.main.ends[0], true)
    this.#acceptor = this.#createTunnel(this.main.ends[1], false)
  }

  get bulk(): Wire {
    const open = this.dialled.filter(({ isOpen }) => isOpen)
    assert.equal(open.length, 1)
    return open[0] ?? assert.fail()
  }

  async open(): Promise<{ client: Endpoint; server: Endpoint }> {
    const clients: Endpoint[] = []
    const onOpen = (stream: ByteStream): void => void clients.push(new Endpoint(stream))
    this.dialer.dial(request, { onOpen, onFailed: () => assert.fail() })
    await this.run(6)
    return { client: clients[0] ?? assert.fail(), server: this.#accepted.pop() ?? assert.fail() }
  }

  /** Opens a stream whose download is under way on the bulk connection. */
  async startDownload(): Promise<{ client: Endpoint; server: Endpoint }> {
    const endpoints = await this.open()
    endpoints.server.send(download)
    await this.run(16)
    assert.ok(this.bulk.bytes > budgetBytes && endpoints.client.received.length < download.length)
    return endpoints
  }

  async run(iterations = 80): Promise<void> {
    for (let count = 0; count < iterations; count++) {
      await new Promise((resolve) => setImmediate(resolve))
      for (const wire of [this.main, ...this.dialled]) wire.deliver()
    }
  }

  async runSeconds(seconds: number): Promise<void> {
    for (let count = 0; count < seconds; count++) {
      clock.advance(1000)
      this.dialer.ping(count)
      await this.run(6)
    }
  }

  #dialBulk(handler: ChannelHandler): SecureChannel {
    const wire = new Wire()
    const [near, far] = wire.ends
    const isRightThread = this.reachesTunnel(this.dialled.push(wire) - 1)
    const acceptor = new BulkAcceptor((_, token) =>
      isRightThread && this.#acceptor.bulkToken?.equals(token) ? this.#acceptor : undefined,
    )
    near.handler = handler
    far.handler = acceptor.accept(far, nodeId('1'.repeat(25)), this.#deps)
    setImmediate(() => handler.onOpen({} as Parameters<ChannelHandler['onOpen']>[0]))
    return near
  }

  #createTunnel(channel: End, isDialer: boolean): Tunnel {
    const tunnel: Tunnel = new Tunnel(
      { ...this.#deps, channel, isDialer, windows: WindowPool.forWorker() },
      {
        onStream: (_, stream) => {
          stream.accept()
          this.#accepted.push(new Endpoint(stream))
        },
        onFlow: () => {},
        onDropped: () => {},
        onPong: () => {},
        onDrain: () => {},
        onBulkNeeded: () => this.#bulkDialer.start(tunnel),
        onClosed: (reason) => void this.closeReasons.push(reason),
      },
    )
    channel.handler = {
      onBytes: (bytes) => tunnel.receive(bytes),
      onWritten: () => tunnel.onWritten(),
      onClosed: (reason) => tunnel.onChannelClosed(reason),
    }
    return tunnel
  }
}

let clock: FakeClock
let loop: Loop
let pair: Pair

beforeEach(() => {
  clock = new FakeClock()
  loop = testLoop(clock)
  pair = new Pair()
})

afterEach(() => loop.stop())

test('dials no bulk connection for small responses', async () => {
  const { client, server } = await pair.open()
  for (let count = 0; count < 20; count++) {
    server.send(download.subarray(0, 2 * budgetBytes))
    await pair.run(5)
  }
  assert.deepEqual([client.received.length, pair.dialled.length], [40 * budgetBytes, 0])
})

test('serves other streams while the bulk connection is stalled, also for a long time', async () => {
  const other = await pair.open()
  const { client } = await pair.startDownload()
  pair.bulk.isHeld = true
  await pair.runSeconds(30)
  other.server.send(Buffer.from('small'))
  await pair.run(3)
  assert.equal(String(other.client.received), 'small')
  pair.bulk.isHeld = false
  await pair.run()
  assert.ok(client.received.equals(download))
})

for (const end of ['shutdown', 'resetAfterFlush'] as const) {
  test(`${end} does not overtake the data on the bulk connection`, async () => {
    const { client, server } = await pair.startDownload()
    while (server.stream.ackedBytes < download.length) await pair.run(1)
    pair.bulk.isHeld = true
    server.send(Buffer.from('last'))
    await pair.run(3)
    server.stream[end]()
    await pair.run(10)
    assert.deepEqual([client.hasEnded, client.cause], [false, null])
    pair.bulk.isHeld = false
    await pair.run(10)
    assert.ok(client.received.equals(Buffer.concat([download, Buffer.from('last')])))
    assert.deepEqual(
      [client.hasEnded, client.cause],
      end === 'shutdown' ? [true, null] : [false, 'reset'],
    )
  })
}

test('a stream returns to the main connection when it has become sparse', async () => {
  const { client, server } = await pair.startDownload()
  await pair.run()
  await pair.runSeconds(2)
  pair.bulk.isHeld = true
  server.send(Buffer.from('small'))
  await pair.run(3)
  assert.equal(client.received.length, download.length + 5)
})

test('the loss of the bulk connection resets only its streams, and it is dialled again', async () => {
  const other = await pair.open()
  const { client, server } = await pair.startDownload()
  server.stream.shutdown()
  pair.bulk.break()
  await pair.run()
  assert.deepEqual([client.cause, server.cause, client.hasEnded], ['reset', 'reset', false])
  assert.deepEqual([other.client.cause, pair.closeReasons], [null, []])
  await pair.runSeconds(1)
  await pair.startDownload()
})

test('dials until it reaches the thread of the tunnel, and keeps one connection', async () => {
  pair.reachesTunnel = (index) => index === 9 || index === 11
  const { client } = await pair.open()
  client.send(download)
  await pair.run()
  assert.deepEqual([pair.dialled.length, pair.dialled.indexOf(pair.bulk)], [14, 9])
})

test('without a bulk connection the download goes on, and the dials are bounded', async () => {
  pair.reachesTunnel = () => false
  const { client, server } = await pair.open()
  for (let count = 0; count < 3; count++) {
    server.send(download)
    await pair.run()
    await pair.runSeconds(1)
  }
  assert.deepEqual([client.received.length, pair.dialled.length], [3 * download.length, 62])
})

test('closes an unused bulk connection that is silent, and one whose tunnel has closed', async () => {
  await pair.startDownload()
  await pair.run()
  await pair.runSeconds(30)
  const silent = pair.bulk
  silent.isHeld = true
  await pair.runSeconds(12)
  assert.equal(silent.isOpen, false)
  await pair.startDownload()
  const { bulk } = pair
  pair.dialer.destroy('replaced')
  assert.equal(bulk.isOpen, false)
})

test('a stream that starts to move during an outage survives it', async () => {
  const { client, server } = await pair.startDownload()
  await pair.run()
  await pair.runSeconds(3)
  const { main, bulk } = pair
  main.isHeld = true
  bulk.isHeld = true
  server.send(download)
  await pair.run(3)
  await pair.runSeconds(14)
  main.isHeld = false
  await pair.runSeconds(2)
  bulk.isHeld = false
  await pair.run()
  assert.deepEqual([client.cause, client.received.length], [null, 2 * download.length])
})

test('a FIN on the bulk connection, or an unrequested FLUSHED, closes the tunnel', async () => {
  await pair.startDownload()
  pair.bulk.ends[0].handler?.onBytes(encodeTunnelFrame(1, frameType.fin))
  assert.match(pair.closeReasons.join(), /does not carry/)
  pair = new Pair()
  await pair.open()
  pair.dialer.receive(encodeTunnelFrame(1, frameType.flushed))
  assert.match(pair.closeReasons.join(), /does not move/)
})

test('every stream arrives intact or is reset, whatever the two connections do', async () => {
  let bulkBytes = 0
  for (let seed = 1; seed <= 20; seed++) {
    const random = new SeededRandom(seed)
    pair = new Pair()
    const directions = []
    for (let count = 0; count < 3; count++) {
      const { client, server } = await pair.open()
      directions.push({ from: client, to: server, sent: 0 }, { from: server, to: client, sent: 0 })
    }
    const mayBreak = seed % 2 === 0
    for (let step = 0; step < 100; step++) {
      const direction = directions[random.below(directions.length)] ?? assert.fail()
      const length = 1 + random.below(random.below(4) === 0 ? 200_000 : 100)
      const bytes = download.subarray(direction.sent, direction.sent + length)
      if (bytes.length > 0) direction.from.send(bytes)
      direction.sent += bytes.length
      for (const wire of [pair.main, ...pair.dialled]) wire.isHeld = random.below(3) === 0
      if (random.below(8) === 0) clock.advance(1000)
      if (mayBreak && random.below(40) === 0) for (const wire of pair.dialled) wire.break()
      await pair.run(1)
    }
    for (const wire of [pair.main, ...pair.dialled]) wire.isHeld = false
    for (const { from } of directions) from.stream.shutdown()
    await pair.run(200)
    for (const { to, sent } of directions) {
      assert.ok(to.cause === 'ended' || (mayBreak && to.cause === 'reset'), `seed ${seed}`)
      const expected = download.subarray(0, to.hasEnded ? sent : to.received.length)
      assert.ok(to.received.equals(expected), `seed ${seed}`)
    }
    assert.deepEqual(pair.closeReasons, [])
    for (const wire of pair.dialled) bulkBytes += wire.bytes
    pair.main.break()
  }
  assert.ok(bulkBytes > 20 * download.length)
})

test('a stopped acceptor closes the connections that await their ATTACH, and takes no more', () => {
  const acceptor = new BulkAcceptor(() => undefined)
  const deps = { loop, clock, traffic: new PeerStats(), limits: tunnelLimits }
  const accept = (end: End): unknown => acceptor.accept(end, nodeId('1'.repeat(25)), deps)
  const waiting = [new End(), new End()]
  for (const end of waiting) assert.notEqual(accept(end), null)
  acceptor.stop()
  assert.ok(waiting.every(({ isDestroyed }) => isDestroyed))
  assert.equal(accept(new End()), null)
})
