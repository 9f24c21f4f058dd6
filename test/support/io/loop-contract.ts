import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type Server, type Socket } from 'node:net'
import { afterEach, beforeEach, describe, test } from 'node:test'
import type { Loop } from '#platform/io/loop.ts'
import { headroom } from '#platform/kernel/arena.ts'
import { loopCloseContract } from './loop-close-contract.ts'
import { loopLimitsContract } from './loop-limits-contract.ts'
import {
  closeAll,
  freePort,
  listen,
  readAll,
  Recorder,
  sendText,
  shortDelay,
} from './loop-recorder.ts'

const host = '127.0.0.1'

/**
 * The tests that every `Loop` must pass: what the relay, the tunnels and the HTTP proxy rely on.
 */
export function loopContract(name: string, makeLoop: () => Loop): void {
  describe(`${name} as a Loop`, () => {
    let loop: Loop
    const opened: (Socket | Server)[] = []

    beforeEach(() => {
      loop = makeLoop()
    })

    afterEach(() => {
      loop.stop()
      closeAll(opened)
    })

    const client = (port: number): Socket => {
      const socket = connect({ host, port, allowHalfOpen: true })
      socket.on('error', () => {})
      opened.push(socket)
      return socket
    }

    const server = async (onSocket: (socket: Socket) => void): Promise<number> => {
      const listener = createServer({ allowHalfOpen: true }, (socket) => {
        socket.on('error', () => {})
        opened.push(socket)
        onSocket(socket)
      })
      opened.push(listener)
      listener.listen(0, host)
      await once(listener, 'listening')
      return (listener.address() as AddressInfo).port
    }

    test('delivers only a bounded part of a burst in one iteration', async () => {
      const burst = Buffer.alloc(12 * 1024 * 1024, 'abcdefg')
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      const recorder = await accepted
      socket.write('>')
      await recorder.received

      let iterationBytes = 0
      let mostBytes = 0
      const record = recorder.onReceive.bind(recorder)
      recorder.onReceive = (conn, slab, offset, length) => {
        if (iterationBytes === 0) loop.defer(() => (iterationBytes = 0))
        iterationBytes += length
        mostBytes = Math.max(mostBytes, iterationBytes)
        record(conn, slab, offset, length)
      }
      socket.end(burst)
      await recorder.ended
      assert.ok(recorder.text() === `>${String(burst)}`)
      assert.ok(mostBytes <= 1024 * 1024, `${mostBytes} bytes in one iteration`)
    })

    test('keeps sending on a connection while another connection receives in every iteration', async () => {
      const small = await listen(loop)
      const bulk = await listen(loop)
      client(small.port).resume()
      const source = client(bulk.port)
      const { conn } = await small.accepted
      const sink = await bulk.accepted

      // Each read is answered with a small send, and with more input so that every iteration reads.
      const block = Buffer.alloc(128 * 1024)
      const done = Promise.withResolvers<void>()
      let reads = 0
      let unsent = 0
      let mostUnsent = 0
      sink.onReceive = (_conn, slab) => {
        loop.release(slab)
        if (++reads > 100) return done.resolve()
        mostUnsent = Math.max(mostUnsent, ++unsent)
        const onFreed = (): void => {
          unsent--
        }
        loop.send(conn, loop.allocate(1, { onFreed }), headroom, 1)
        source.write(block)
      }
      source.write(block)
      await done.promise
      assert.ok(mostUnsent <= 16, `${mostUnsent} sends waited`)
    })

    test('accepts a connection, reports both addresses and receives its data', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      socket.end('hello')
      const recorder = await accepted
      await recorder.ended
      assert.equal(recorder.text(), 'hello')
      assert.deepEqual(loop.remoteAddress(recorder.conn), recorder.remote)
      assert.equal(recorder.remote.host, host)
      assert.equal(loop.localAddress(recorder.conn).port, port)
    })

    test('reports a refused connect as the only event', async () => {
      const port = await freePort()
      const recorder = new Recorder(loop)
      loop.connect({ host, port }, recorder, 2000)
      assert.equal(await recorder.closed, 'refused')
      assert.equal(recorder.isConnected, false)
    })

    test('keeps receiving after its own half-close', async () => {
      const port = await server((socket) => {
        socket.on('data', () => {})
        socket.on('end', () => socket.end('late response'))
      })
      const recorder = new Recorder(loop)
      const conn = loop.connect({ host, port }, recorder, 2000)
      await recorder.connected
      sendText(loop, conn, 'request')
      loop.shutdown(conn)
      loop.resume(conn)
      assert.equal(await recorder.closed, 'ended')
      assert.equal(recorder.text(), 'late response')
    })

    test("keeps sending after the peer's half-close", async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      socket.end('request')
      const recorder = await accepted
      await recorder.ended
      sendText(loop, recorder.conn, 'late response')
      loop.shutdown(recorder.conn)
      const response = await readAll(socket)
      assert.equal(response.toString(), 'late response')
      assert.equal(await recorder.closed, 'ended')
    })

    test('reset sends RST to the peer', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      const failed = once(socket, 'error') as Promise<[NodeJS.ErrnoException]>
      const recorder = await accepted
      loop.reset(recorder.conn)
      const [error] = await failed
      assert.equal(error.code, 'ECONNRESET')
    })

    test("reports the peer's reset", async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      const recorder = await accepted
      socket.resetAndDestroy()
      assert.equal(await recorder.closed, 'reset')
    })

    test('delivers no event after a local reset', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      const recorder = await accepted
      socket.write('too late')
      loop.reset(recorder.conn)
      await new Promise((resolve) => void socket.once('close', resolve))
      await shortDelay()
      assert.equal(recorder.text(), '')
      assert.equal(recorder.isClosed, false)
    })

    test('reset sends RST while a half-close waits behind queued data', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port).pause()
      const recorder = await accepted
      // Send more than the kernel buffers for a peer that does not read.
      const bytes = new Uint8Array(64 * 1024)
      let canSend = true
      while (canSend) {
        canSend = loop.send(recorder.conn, loop.wrap(bytes), 0, bytes.length)
        await shortDelay()
      }
      loop.shutdown(recorder.conn)
      await shortDelay()
      loop.reset(recorder.conn)
      await assert.rejects(readAll(socket.resume()), { code: 'ECONNRESET' })
    })

    test('close sends what is queued first', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      const recorder = await accepted
      sendText(loop, recorder.conn, 'goodbye')
      loop.close(recorder.conn)
      const response = await readAll(socket)
      assert.equal(response.toString(), 'goodbye')
    })

    test('sends allocated and wrapped slabs in order and notifies their owner', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      const { conn } = await accepted
      const lengths = [1, 300, 65_536, 200_000, 16_384, ...Array.from({ length: 80 }, () => 2000)]
      const chunks = lengths.map((length, at) => Buffer.alloc(length, at))
      const freed: number[] = []
      const owner = { onFreed: (bytes: number) => void freed.push(bytes) }
      for (const [at, chunk] of chunks.entries()) {
        const isAllocated = at !== 70
        const slab = isAllocated ? loop.allocate(chunk.length, owner) : loop.wrap(chunk, owner)
        if (isAllocated) loop.bytesOf(slab).set(chunk, headroom)
        loop.send(conn, slab, isAllocated ? headroom : 0, chunk.length)
      }
      loop.close(conn)
      assert.ok((await readAll(socket)).equals(Buffer.concat(chunks)))
      assert.deepEqual(freed, lengths)
    })

    test('rejects a released slab, also after its slot is reused', () => {
      const first = loop.wrap(new Uint8Array(1))
      loop.release(first)
      const second = loop.wrap(new Uint8Array(2))
      assert.throws(() => loop.bytesOf(first), /after its release/)
      assert.throws(() => loop.release(first), /after its release/)
      assert.equal(loop.bytesOf(second).length, 2)
      loop.release(second)
    })

    test('stop ends a closing connection whose peer does not read', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      socket.pause()
      const closed = new Promise((resolve) => void socket.once('close', resolve))
      socket.once('end', () => socket.destroy())
      const recorder = await accepted
      for (let at = 0; at < 15; at++) sendText(loop, recorder.conn, 'x'.repeat(65_536))
      loop.close(recorder.conn)
      await shortDelay()
      loop.stop()
      socket.resume()
      await closed
      assert.equal(loop.hasUnsent(), false)
    })

    // `test/long/loop-latency.test.ts` measures how quickly.
    test('delivers each byte that arrives after an idle period', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      const recorder = await accepted
      recorder.onReceive = (conn, slab, offset, length) =>
        void loop.send(conn, slab, offset, length)
      for (const text of 'abc') {
        await new Promise((resolve) => setTimeout(resolve, 20))
        socket.write(text)
        assert.equal(String(await once(socket, 'data')), text)
      }
    })

    test('a paused connection delivers nothing until it is resumed', async () => {
      const { port, accepted } = await listen(loop, { isPaused: true })
      const socket = client(port)
      socket.write('waits')
      const recorder = await accepted
      for (let at = 0; at < 5; at++) await shortDelay()
      assert.equal(recorder.text(), '')
      loop.resume(recorder.conn)
      await recorder.received
      assert.equal(recorder.text(), 'waits')
    })

    test('a paused connection reports EOF only after it is resumed', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      socket.write('hello')
      const recorder = await accepted
      await recorder.received
      loop.pause(recorder.conn)
      socket.end()
      for (let at = 0; at < 10; at++) await shortDelay()
      assert.equal(recorder.hasEnded, false)
      loop.resume(recorder.conn)
      assert.equal(recorder.hasEnded, false)
      await recorder.ended
    })

    test('send returns false above the high-water mark, and onDrained follows', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      socket.pause()
      const recorder = await accepted
      const chunk = new Uint8Array(64 * 1024)
      let sent = 0
      let canSend = true
      // The kernel's own buffers may take several megabytes before the loop's queue fills.
      for (let at = 0; at < 4096 && canSend; at++) {
        canSend = loop.send(recorder.conn, loop.wrap(chunk), 0, chunk.length)
        sent += chunk.length
        await shortDelay()
      }
      assert.equal(canSend, false)
      const reading = readAll(socket)
      await recorder.drained
      loop.shutdown(recorder.conn)
      socket.end()
      const response = await reading
      assert.equal(response.length, sent)
    })

    test('resets a connection whose sender never pauses, instead of queueing without limit', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      socket.pause()
      const recorder = await accepted
      const chunk = new Uint8Array(256 * 1024)
      for (let at = 0; at < 256 && !recorder.isClosed; at++) {
        loop.send(recorder.conn, loop.wrap(chunk), 0, chunk.length)
        await shortDelay()
      }
      assert.equal(await recorder.closed, 'overflow')
    })

    test('many small sends arrive complete and in order', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port)
      const recorder = await accepted
      const expected: string[] = []
      for (let at = 0; at < 2000; at++) {
        expected.push(`${at},`)
        sendText(loop, recorder.conn, `${at},`)
      }
      loop.shutdown(recorder.conn)
      const response = await readAll(socket)
      assert.equal(response.toString(), expected.join(''))
    })

    test('ignores calls with the id of a closed connection', async () => {
      const { port, accepted } = await listen(loop)
      client(port)
      const first = await accepted
      loop.reset(first.conn)
      await shortDelay()
      const second = new Recorder(loop)
      const conn = loop.connect({ host, port }, second, 2000)
      await second.connected
      loop.reset(first.conn)
      sendText(loop, first.conn, 'stale')
      await shortDelay()
      assert.equal(second.isClosed, false)
      assert.notEqual(conn, first.conn)
    })

    test('a closed listener refuses clients and keeps its connections open', async () => {
      const { port, accepted, close } = await listen(loop)
      const socket = client(port)
      const recorder = await accepted
      close()
      await shortDelay()
      const late = new Recorder(loop)
      loop.connect({ host, port }, late, 2000)
      assert.equal(await late.closed, 'refused')
      socket.end('still here')
      await recorder.ended
      assert.equal(recorder.text(), 'still here')
    })

    test('no handler is called before the call that caused it has returned', async () => {
      const port = await freePort()
      const events: string[] = []
      const recorder = new Recorder(loop)
      loop.listen(
        { host, port, reusePort: false },
        {
          onListening: () => events.push('listening'),
          onListenFailed: () => events.push('failed'),
          onAccept: () => null,
        },
      )
      loop.connect({ host, port: 1 }, recorder, 2000)
      assert.deepEqual([events, recorder.isClosed], [[], false])
      await recorder.closed
    })

    test('reports EADDRINUSE for a port that is in use', async () => {
      const { port } = await listen(loop)
      const failed = new Promise<string>((resolve) => {
        loop.listen(
          { host, port, reusePort: false },
          { onListening: () => {}, onListenFailed: resolve, onAccept: () => null },
        )
      })
      assert.equal(await failed, 'EADDRINUSE')
    })

    test('reports an unreachable network', async () => {
      const recorder = new Recorder(loop)
      // TCP cannot connect to the broadcast address of the loopback network.
      loop.connect({ host: '127.255.255.255', port: 9 }, recorder, 2000)
      assert.equal(await recorder.closed, 'unreachable')
      assert.equal(recorder.isConnected, false)
    })

    test('one-byte sends arrive complete and in order in both directions', async () => {
      const { port, accepted } = await listen(loop)
      const outbound = new Recorder(loop)
      const conn = loop.connect({ host, port }, outbound, 2000)
      await outbound.connected
      loop.resume(conn)
      const inbound = await accepted
      const text = Array.from({ length: 3000 }, (_, at) => at % 10).join('')
      for (let at = 0; at < text.length; at++) {
        const digit = text.charAt(at)
        sendText(loop, conn, digit)
        sendText(loop, inbound.conn, digit)
        if (at % 500 === 0) await shortDelay()
      }
      loop.shutdown(conn)
      loop.shutdown(inbound.conn)
      assert.deepEqual([await outbound.closed, await inbound.closed], ['ended', 'ended'])
      assert.deepEqual([outbound.text(), inbound.text()], [text, text])
    })

    test('reports exactly one close to each side after a simultaneous close', async () => {
      for (let at = 0; at < 20; at++) {
        const { port, accepted, close } = await listen(loop)
        const outbound = new Recorder(loop)
        const conn = loop.connect({ host, port }, outbound, 2000)
        await outbound.connected
        loop.resume(conn)
        const inbound = await accepted
        loop.shutdown(conn)
        loop.shutdown(inbound.conn)
        assert.deepEqual([await outbound.closed, await inbound.closed], ['ended', 'ended'])
        await shortDelay()
        assert.deepEqual([outbound.closeCount, inbound.closeCount], [1, 1])
        close()
      }
    })

    test('delivers no event after a simultaneous reset', async () => {
      const { port, accepted } = await listen(loop)
      const outbound = new Recorder(loop)
      const conn = loop.connect({ host, port }, outbound, 2000)
      await outbound.connected
      const inbound = await accepted
      loop.reset(conn)
      loop.reset(inbound.conn)
      loop.reset(conn)
      await shortDelay()
      assert.deepEqual([outbound.isClosed, inbound.isClosed], [false, false])
    })

    test('does not reuse a connection id when it reuses the descriptor', async () => {
      const { port } = await listen(loop)
      const seen = new Set<number>()
      let last: Recorder | null = null
      for (let at = 0; at < 300; at++) {
        const recorder = new Recorder(loop)
        const conn = loop.connect({ host, port }, recorder, 2000)
        await recorder.connected
        assert.equal(seen.has(conn), false)
        // Send on every earlier id. None of it may reach the new connection.
        for (const old of seen) sendText(loop, old as typeof conn, 'x')
        seen.add(conn)
        if (at === 299) last = recorder
        else loop.reset(conn)
      }
      await shortDelay()
      assert.equal(last?.isClosed, false)
    })

    test('a dual-stack listener reports IPv4 and IPv6 addresses in their own form', async () => {
      for (const from of ['127.0.0.1', '::1']) {
        const { port, accepted, close } = await listen(loop, { host: '::' })
        opened.push(connect({ host: from, port }))
        const recorder = await accepted
        assert.equal(recorder.remote.host, from)
        assert.equal(loop.localAddress(recorder.conn).host, from)
        close()
      }
    })

    test('an IPv6-only listener shares its port with an IPv4 listener', async () => {
      const v6 = await listen(loop, { host: '::', isV6Only: true })
      const v4 = await listen(loop, { host: '0.0.0.0', port: v6.port })
      client(v4.port)
      assert.equal((await v4.accepted).remote.host, '127.0.0.1')
    })

    test('runs a deferred action once, and not synchronously', async () => {
      let runs = 0
      loop.defer(() => runs++)
      assert.equal(runs, 0)
      await shortDelay()
      await shortDelay()
      assert.equal(runs, 1)
    })
  })
  loopLimitsContract(name, makeLoop)
  loopCloseContract(name, makeLoop)
}
