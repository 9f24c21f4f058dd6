import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { afterEach, beforeEach, describe, test } from 'node:test'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { Worker } from 'node:worker_threads'
import { IdleTimeout } from '#platform/io/idle-timeout.ts'
import type { Indexed } from '#platform/io/indexed-set.ts'
import { BidirectionalCopy } from '#platform/io/bidirectional-copy.ts'
import type { Conn, Loop, Slab } from '#platform/io/loop.ts'
import { DownstreamSocket } from '#platform/io/socket-stream.ts'
import { TrafficStats } from '#ingress/stats/traffic-stats.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { DescriptorLimit } from '../load/descriptor-limit.ts'
import { eventually } from '../eventually.ts'
import { closeAll, listen, Recorder, sendText, shortDelay } from './loop-recorder.ts'

const host = '127.0.0.1'
const isLinux = process.platform === 'linux'

/** The part of the `Loop` contract about limits: many connections, exhaustion, and idle peers. */
export function loopLimitsContract(name: string, makeLoop: () => Loop): void {
  describe(`${name} at its limits`, () => {
    let loop: Loop
    const opened: Socket[] = []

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

    test('does not time out a connect that completed while the thread was blocked', async () => {
      const { port } = await listen(loop)
      const recorder = new Recorder(loop)
      loop.connect({ host, port }, recorder, 50)
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100)
      assert.equal(await Promise.race([recorder.connected, recorder.closed]), undefined)
    })

    test('leaks no descriptor over 5,000 connections', async () => {
      const { port } = await listen(loop, { echoesFin: true })
      const before = countDescriptors()
      for (let round = 0; round < 20; round++) {
        const recorders = Array.from({ length: 250 }, () => new Recorder(loop))
        const conns = recorders.map((recorder) => loop.connect({ host, port }, recorder, 20_000))
        await Promise.all(recorders.map((recorder) => recorder.connected))
        assert.ok(countDescriptors() >= before + 250)
        conns.forEach((conn, at) => {
          if (at % 3 === 0) loop.reset(conn)
          else if (at % 3 === 1) loop.close(conn)
          else closeCleanly(loop, conn)
        })
        await eventually(() => assert.ok(countDescriptors() <= before))
      }
    })

    test('ackedBytes distinguishes a slow reader from a stalled one before onDrained', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port).pause()
      const recorder = await accepted
      const chunk = new Uint8Array(64 * 1024)
      while (loop.send(recorder.conn, loop.wrap(chunk), 0, chunk.length)) await shortDelay()
      let isDrained = false
      void recorder.drained.then(() => (isDrained = true))
      let acked = -1
      await eventually(async () => {
        const before = acked
        acked = loop.ackedBytes(recorder.conn)
        for (let at = 0; at < 20; at++) await shortDelay()
        assert.equal(acked, before)
      })
      assert.ok(acked > 0)
      await eventually(async () => {
        socket.once('data', () => socket.pause()).resume()
        await shortDelay()
        assert.ok(loop.ackedBytes(recorder.conn) > acked)
      })
      assert.equal(isDrained, false)
    })

    test('times out a connect that gets no response', async () => {
      await using stuck = await StuckListener.start()
      const recorders = Array.from({ length: 12 }, () => new Recorder(loop))
      for (const recorder of recorders) loop.connect({ host, port: stuck.port }, recorder, 400)
      // The kernel completes the few connections that fit the backlog, and drops the other SYNs.
      await eventually(() => {
        for (const recorder of recorders) assert.ok(recorder.isConnected || recorder.isClosed)
      })
      const late = recorders.filter((recorder) => !recorder.isConnected)
      assert.ok(late.length > 0)
      assert.deepEqual(
        [...new Set(await Promise.all(late.map((recorder) => recorder.closed)))],
        ['timed-out'],
      )
    })

    test(
      'fails connects while out of descriptors, and recovers afterwards',
      {
        skip: !isLinux,
      },
      async () => {
        const { port } = await listen(loop)
        const first = new Recorder(loop)
        const kept = loop.connect({ host, port }, first, 5000)
        await first.connected
        await using limit = await DescriptorLimit.lower(12)
        const recorders = Array.from({ length: 40 }, () => new Recorder(loop))
        for (const recorder of recorders) loop.connect({ host, port }, recorder, 5000)
        await eventually(() => {
          for (const recorder of recorders) assert.ok(recorder.isConnected || recorder.isClosed)
        })
        const causes = await Promise.all(
          recorders.filter((recorder) => recorder.isClosed).map((recorder) => recorder.closed),
        )
        assert.ok(causes.includes('no-descriptors'), String(causes))
        await limit.restore()
        assert.equal(first.isClosed, false)
        sendText(loop, kept, 'still here')
        await shortDelay()
        const later = new Recorder(loop)
        await eventually(async () => {
          loop.connect({ host, port }, later, 5000)
          await Promise.race([later.connected, later.closed])
          assert.equal(later.isConnected, true)
        })
      },
    )

    test('the idle timeout resets both sides of an idle copy and spares a busy one', async () => {
      const reset = Promise.withResolvers<void>()
      const idleTimeout = new IdleTimeout<BidirectionalCopy & Indexed>(systemClock, 400, (copy) => {
        copy.reset('timed-out')
        reset.resolve()
      })
      const idle = await startCopy(loop)
      const busy = await startCopy(loop)
      idleTimeout.add(Object.assign(idle.copy, { setIndex: 0 }))
      idleTimeout.add(Object.assign(busy.copy, { setIndex: 0 }))
      const failures = [once(idle.left, 'error'), once(idle.right, 'error')]
      const writer = setInterval(() => busy.left.write('x'), 20)
      await reset.promise
      clearInterval(writer)
      idleTimeout.stop()
      const errors = (await Promise.all(failures)) as [NodeJS.ErrnoException][]
      assert.deepEqual(
        errors.map(([error]) => error.code),
        ['ECONNRESET', 'ECONNRESET'],
      )
      assert.deepEqual([busy.left.destroyed, busy.right.destroyed], [false, false])
    })

    test(
      'enables TCP keepalive on inbound and outbound connections',
      {
        skip: !isLinux,
      },
      async () => {
        const { port, accepted } = await listen(loop)
        const outbound = new Recorder(loop)
        const conn = loop.connect({ host, port }, outbound, 2000)
        await outbound.connected
        const inbound = await accepted
        await eventually(() => {
          for (const id of [conn, inbound.conn]) {
            const seconds = keepAliveTimerSeconds(
              loop.localAddress(id).port,
              loop.remoteAddress(id).port,
            )
            assert.ok(seconds !== null && seconds > 5 && seconds <= 15.1, String(seconds))
          }
        })
      },
    )

    test('replaces the keepalive of a connection', { skip: !isLinux }, async () => {
      const { port, accepted } = await listen(loop)
      client(port)
      const { conn } = await accepted
      loop.setKeepAlive(conn, { idleSeconds: 600, intervalSeconds: 15, count: 3 })
      await eventually(() => {
        const seconds = keepAliveTimerSeconds(port, loop.remoteAddress(conn).port)
        assert.ok(seconds !== null && seconds > 500, String(seconds))
      })
    })

    test('a client that does not read costs at most a megabyte', async () => {
      const count = 10
      const before = liveBufferBytes()
      for (let at = 0; at < count; at++) {
        const { port, accepted, close } = await listen(loop)
        client(port).pause()
        const { conn } = await accepted
        const send = (): boolean => loop.send(conn, loop.wrap(new Uint8Array(65_536)), 0, 65_536)
        while (send()) await new Promise((resolve) => setImmediate(resolve))
        close()
      }
      // Buffers are swept concurrently, so freed memory may show up a moment later.
      await eventually(() => {
        const grown = liveBufferBytes() - before
        assert.ok(grown <= count * 2 ** 20, `${Math.round(grown / count / 1024)} KiB each`)
      })
    })

    test('slabs that a handler keeps stay valid and do not starve other connections', async () => {
      const count = 1200
      const kept: { readonly slab: Slab; readonly offset: number; readonly length: number }[] = []
      const retainingHandler = Object.assign(new Recorder(loop), {
        onReceive: (_conn: Conn, slab: Slab, offset: number, length: number) => {
          kept.push({ slab, offset, length })
        },
      })
      const port = await new Promise<number>((resolve) => {
        const onAccept = (conn: Conn): Recorder => {
          loop.defer(() => loop.resume(conn))
          return retainingHandler
        }
        const onListening = (at: { readonly port: number }): void => resolve(at.port)
        loop.listen(
          { host, port: 0, reusePort: false },
          { onListening, onListenFailed: assert.fail, onAccept },
        )
      })
      const messages = Array.from({ length: count }, (_, at) => `client ${at}`)
      for (const text of messages) client(port).write(text)
      const other = await listen(loop)
      client(other.port).write('served')
      const { received } = await other.accepted
      await received
      await eventually(() => assert.equal(kept.length, count))
      const texts = kept.map(({ slab, offset, length }) => {
        const text = Buffer.from(loop.bytesOf(slab).subarray(offset, offset + length)).toString()
        loop.release(slab)
        return text
      })
      assert.deepEqual(texts.toSorted(), messages.toSorted())
    })

    test('notifies a slab owner only when its bytes are sent or discarded', async () => {
      let pendingBytes = 0
      const owner = { onFreed: (bytes: number): void => void (pendingBytes -= bytes) }
      const fill = async (): Promise<{ readonly socket: Socket; readonly conn: Conn }> => {
        const { port, accepted, close } = await listen(loop)
        const socket = client(port).pause()
        const { conn } = await accepted
        for (let canSend = true; canSend;) {
          pendingBytes += 65_536
          canSend = loop.send(conn, loop.wrap(new Uint8Array(65_536), owner), 0, 65_536)
          await new Promise((resolve) => setImmediate(resolve))
        }
        close()
        return { socket, conn }
      }
      const slow = await fill()
      assert.ok(pendingBytes > 0)
      slow.socket.resume()
      await eventually(() => assert.equal(pendingBytes, 0))
      const { conn } = await fill()
      assert.ok(pendingBytes > 0)
      loop.reset(conn)
      await eventually(() => assert.equal(pendingBytes, 0))
      loop.release(loop.wrap(new Uint8Array(5), { onFreed: (bytes) => (pendingBytes = bytes) }))
      assert.equal(pendingBytes, 5)
    })

    /** Connects two client sockets and joins them with a `BidirectionalCopy`. */
    async function startCopy(owner: Loop) {
      const recorders: DownstreamSocket[] = []
      const sockets: Socket[] = []
      for (let at = 0; at < 2; at++) {
        const accepted = Promise.withResolvers<DownstreamSocket>()
        const { port } = await new Promise<{ port: number }>((resolve) => {
          owner.listen(
            { host, port: 0, reusePort: false },
            {
              onListening: resolve,
              onListenFailed: () => {},
              onAccept: (conn) => {
                const stream = new DownstreamSocket(owner, conn, new TrafficStats())
                accepted.resolve(stream)
                return stream
              },
            },
          )
        })
        sockets.push(client(port).resume())
        recorders.push(await accepted.promise)
      }
      const [left, right] = recorders as [DownstreamSocket, DownstreamSocket]
      const copy = new BidirectionalCopy({ left, right }, { onFinished: () => {} })
      copy.start()
      return { copy, left: sockets[0] as Socket, right: sockets[1] as Socket }
    }
  })
}

/** Closes with a FIN. The listener's side responds with its own. */
function closeCleanly(loop: Loop, conn: Conn): void {
  loop.shutdown(conn)
  loop.close(conn)
}

const countDescriptors = (): number => readdirSync('/proc/self/fd').length

/** A listener that never accepts, because its thread is blocked. */
class StuckListener implements AsyncDisposable {
  readonly port: number
  readonly #worker: Worker

  private constructor(port: number, worker: Worker) {
    this.port = port
    this.#worker = worker
  }

  static async start(): Promise<StuckListener> {
    const worker = new Worker(
      `const { parentPort } = require('node:worker_threads')
       const server = require('node:net').createServer()
       server.listen({ host: '127.0.0.1', port: 0, backlog: 1 }, () => {
         parentPort.postMessage(server.address().port)
         setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0))
       })`,
      { eval: true },
    )
    const [port] = (await once(worker, 'message')) as [number]
    await shortDelay()
    return new StuckListener(port, worker)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#worker.terminate()
  }
}

/** The size of all reachable `ArrayBuffer`s, after a garbage collection. */
function liveBufferBytes(): number {
  setFlagsFromString('--expose-gc')
  runInNewContext('gc')()
  return process.memoryUsage().arrayBuffers
}

/** Returns the time until the kernel's next keepalive probe, or null if keepalive is off. */
function keepAliveTimerSeconds(localPort: number, remotePort: number): number | null {
  const line = readFileSync('/proc/net/tcp', 'utf8')
    .split('\n')
    .find((row) => row.includes(`:${hex(localPort)} `) && row.includes(`:${hex(remotePort)} 01 `))
  // Fields: number, local, remote, state, queues, timer:when …; timer 2 is keep-alive, in 1/100 s.
  const [timer, when] = line?.trim().split(/\s+/)[5]?.split(':') ?? []
  return timer === '02' && when !== undefined ? Number.parseInt(when, 16) / 100 : null
}

const hex = (port: number): string => port.toString(16).toUpperCase().padStart(4, '0')
