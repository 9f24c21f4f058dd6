import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { afterEach, beforeEach, describe, test } from 'node:test'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { Worker } from 'node:worker_threads'
import { IdleTimeout } from '../../../src/io/idle-timeout.ts'
import type { Indexed } from '../../../src/io/indexed-set.ts'
import { BidirectionalCopy } from '../../../src/io/bidirectional-copy.ts'
import type { Conn, Loop, Slab } from '../../../src/io/loop.ts'
import { DownstreamSocket } from '../../../src/io/socket-stream.ts'
import { TrafficStats } from '../../../src/ingress/stats/traffic-stats.ts'
import { systemClock } from '../../../src/runtime/system-clock.ts'
import { DescriptorLimit } from '../load/descriptor-limit.ts'
import { eventually } from '../eventually.ts'
import { closeAll, listen, Recorder, sendText, turn } from './loop-recorder.ts'

const host = '127.0.0.1'
const isLinux = process.platform === 'linux'

/** The second part of the loop's contract: many connections, too many, silent ones. */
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

    test('a dial that got there while the thread was busy did not take too long', async () => {
      const { port } = await listen(loop)
      const end = new Recorder(loop)
      loop.connect({ host, port }, end, 50)
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100)
      assert.equal(await Promise.race([end.connected, end.closed]), undefined)
    })

    test('5,000 connections opened and closed give every descriptor back', async () => {
      const { port } = await listen(loop, { answersEnd: true })
      const before = descriptors()
      for (let round = 0; round < 20; round++) {
        const ends = Array.from({ length: 250 }, () => new Recorder(loop))
        const conns = ends.map((end) => loop.connect({ host, port }, end, 20_000))
        await Promise.all(ends.map((end) => end.connected))
        assert.ok(descriptors() >= before + 250)
        conns.forEach((conn, at) => {
          if (at % 3 === 0) loop.reset(conn)
          else if (at % 3 === 1) loop.close(conn)
          else end(loop, conn)
        })
        await eventually(() => assert.ok(descriptors() <= before))
      }
    })

    test('tells a peer that reads slowly from one that does not, before there is room', async () => {
      const { port, accepted } = await listen(loop)
      const socket = client(port).pause()
      const end = await accepted
      const piece = new Uint8Array(64 * 1024)
      while (loop.send(end.conn, loop.wrap(piece), 0, piece.length)) await turn()
      let isDrained = false
      void end.drained.then(() => (isDrained = true))
      let taken = -1
      await eventually(async () => {
        const before = taken
        taken = loop.ackedBytes(end.conn)
        for (let at = 0; at < 20; at++) await turn()
        assert.equal(taken, before)
      })
      assert.ok(taken > 0)
      await eventually(async () => {
        socket.once('data', () => socket.pause()).resume()
        await turn()
        assert.ok(loop.ackedBytes(end.conn) > taken)
      })
      assert.equal(isDrained, false)
    })

    test('a dial that nobody answers is given up in time', async () => {
      await using stuck = await StuckListener.start()
      const ends = Array.from({ length: 12 }, () => new Recorder(loop))
      for (const each of ends) loop.connect({ host, port: stuck.port }, each, 400)
      // The kernel accepts a few for the listener that never does; the others hear nothing.
      await eventually(() => {
        for (const each of ends) assert.ok(each.isConnected || each.isClosed)
      })
      const late = ends.filter((each) => !each.isConnected)
      assert.ok(late.length > 0)
      assert.deepEqual(
        [...new Set(await Promise.all(late.map((each) => each.closed)))],
        ['timed-out'],
      )
    })

    test(
      'without descriptors dials fail, clients are refused, and all is well again later',
      {
        skip: !isLinux,
      },
      async () => {
        const { port } = await listen(loop)
        const first = new Recorder(loop)
        const kept = loop.connect({ host, port }, first, 5000)
        await first.connected
        await using limit = await DescriptorLimit.lower(12)
        const ends = Array.from({ length: 40 }, () => new Recorder(loop))
        for (const each of ends) loop.connect({ host, port }, each, 5000)
        await eventually(() => {
          for (const each of ends) assert.ok(each.isConnected || each.isClosed)
        })
        const causes = await Promise.all(
          ends.filter((each) => each.isClosed).map((end) => end.closed),
        )
        assert.ok(causes.includes('no-descriptors'), String(causes))
        await limit.restore()
        assert.equal(first.isClosed, false)
        sendText(loop, kept, 'still here')
        await turn()
        const later = new Recorder(loop)
        await eventually(async () => {
          loop.connect({ host, port }, later, 5000)
          await Promise.race([later.connected, later.closed])
          assert.equal(later.isConnected, true)
        })
      },
    )

    test('a quiet connection is reset to both sides, one that is in use is not', async () => {
      const reset = Promise.withResolvers<void>()
      const sweep = new IdleTimeout<BidirectionalCopy & Indexed>(systemClock, 400, (junction) => {
        junction.reset('timed-out')
        reset.resolve()
      })
      const quiet = await joined(loop)
      const busy = await joined(loop)
      sweep.add(Object.assign(quiet.junction, { setIndex: 0 }))
      sweep.add(Object.assign(busy.junction, { setIndex: 0 }))
      const failures = [once(quiet.left, 'error'), once(quiet.right, 'error')]
      const talk = setInterval(() => busy.left.write('x'), 20)
      await reset.promise
      clearInterval(talk)
      sweep.stop()
      const errors = (await Promise.all(failures)) as [NodeJS.ErrnoException][]
      assert.deepEqual(
        errors.map(([error]) => error.code),
        ['ECONNRESET', 'ECONNRESET'],
      )
      assert.deepEqual([busy.left.destroyed, busy.right.destroyed], [false, false])
    })

    test(
      'the kernel looks after silent connections, accepted and dialled',
      {
        skip: !isLinux,
      },
      async () => {
        const { port, accepted } = await listen(loop)
        const near = new Recorder(loop)
        const conn = loop.connect({ host, port }, near, 2000)
        await near.connected
        const far = await accepted
        await eventually(() => {
          for (const each of [conn, far.conn]) {
            const seconds = keepAliveSeconds(
              loop.localAddress(each).port,
              loop.remoteAddress(each).port,
            )
            assert.ok(seconds !== null && seconds > 5 && seconds <= 15.1, String(seconds))
          }
        })
      },
    )

    test('a client that does not read costs at most a megabyte', async () => {
      const count = 10
      const before = heldBytes()
      for (let at = 0; at < count; at++) {
        const { port, accepted, close } = await listen(loop)
        client(port).pause()
        const { conn } = await accepted
        const send = (): boolean => loop.send(conn, loop.wrap(new Uint8Array(65_536)), 0, 65_536)
        while (send()) await new Promise((resolve) => setImmediate(resolve))
        close()
      }
      // Freed memory is swept beside us: a moment may pass before it is seen.
      await eventually(() => {
        const grown = heldBytes() - before
        assert.ok(grown <= count * 2 ** 20, `${Math.round(grown / count / 1024)} KiB each`)
      })
    })

    test('whoever keeps what came leaves neighbours all they need, and still has it', async () => {
      const count = 1200
      const kept: { readonly slab: Slab; readonly offset: number; readonly length: number }[] = []
      const keeper = Object.assign(new Recorder(loop), {
        onReceive: (_conn: Conn, slab: Slab, offset: number, length: number) => {
          kept.push({ slab, offset, length })
        },
      })
      const port = await new Promise<number>((resolve) => {
        const onAccept = (conn: Conn): Recorder => {
          loop.defer(() => loop.resume(conn))
          return keeper
        }
        const onListening = (at: { readonly port: number }): void => resolve(at.port)
        loop.listen(
          { host, port: 0, reusePort: false },
          { onListening, onListenFailed: assert.fail, onAccept },
        )
      })
      const said = Array.from({ length: count }, (_, at) => `client ${at}`)
      for (const text of said) client(port).write(text)
      const neighbour = await listen(loop)
      client(neighbour.port).write('served')
      const { received } = await neighbour.accepted
      await received
      await eventually(() => assert.equal(kept.length, count))
      const texts = kept.map(({ slab, offset, length }) => {
        const text = Buffer.from(loop.bytesOf(slab).subarray(offset, offset + length)).toString()
        loop.release(slab)
        return text
      })
      assert.deepEqual(texts.toSorted(), said.toSorted())
    })

    test('whoever owns bytes hears when they have left, or are dropped, and not before', async () => {
      let held = 0
      const owner = { onFreed: (bytes: number): void => void (held -= bytes) }
      const fill = async (): Promise<{ readonly socket: Socket; readonly conn: Conn }> => {
        const { port, accepted, close } = await listen(loop)
        const socket = client(port).pause()
        const { conn } = await accepted
        for (let hasRoom = true; hasRoom;) {
          held += 65_536
          hasRoom = loop.send(conn, loop.wrap(new Uint8Array(65_536), owner), 0, 65_536)
          await new Promise((resolve) => setImmediate(resolve))
        }
        close()
        return { socket, conn }
      }
      const slow = await fill()
      assert.ok(held > 0)
      slow.socket.resume()
      await eventually(() => assert.equal(held, 0))
      const { conn } = await fill()
      assert.ok(held > 0)
      loop.reset(conn)
      await eventually(() => assert.equal(held, 0))
      loop.release(loop.wrap(new Uint8Array(5), { onFreed: (bytes) => (held = bytes) }))
      assert.equal(held, 5)
    })

    /** Two sockets of the test, joined in the loop. */
    async function joined(of: Loop) {
      const ends: DownstreamSocket[] = []
      const sockets: Socket[] = []
      for (let at = 0; at < 2; at++) {
        const accepted = Promise.withResolvers<DownstreamSocket>()
        const { port } = await new Promise<{ port: number }>((resolve) => {
          of.listen(
            { host, port: 0, reusePort: false },
            {
              onListening: resolve,
              onListenFailed: () => {},
              onAccept: (conn) => {
                const made = new DownstreamSocket(of, conn, new TrafficStats())
                accepted.resolve(made)
                return made
              },
            },
          )
        })
        sockets.push(client(port).resume())
        ends.push(await accepted.promise)
      }
      const [left, right] = ends as [DownstreamSocket, DownstreamSocket]
      const junction = new BidirectionalCopy({ left, right }, { onFinished: () => {} })
      junction.start()
      return { junction, left: sockets[0] as Socket, right: sockets[1] as Socket }
    }
  })
}

/** The orderly way; the other side of the test's connections answers with the same. */
function end(loop: Loop, conn: Conn): void {
  loop.shutdown(conn)
  loop.close(conn)
}

const descriptors = (): number => readdirSync('/proc/self/fd').length

/** A port whose owner accepts nothing: its thread is asleep. */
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
    await turn()
    return new StuckListener(port, worker)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#worker.terminate()
  }
}

/** Of buffers that somebody still holds. */
function heldBytes(): number {
  setFlagsFromString('--expose-gc')
  runInNewContext('gc')()
  return process.memoryUsage().arrayBuffers
}

/** When the kernel will look whether the other side is still there; null when it never will. */
function keepAliveSeconds(localPort: number, remotePort: number): number | null {
  const line = readFileSync('/proc/net/tcp', 'utf8')
    .split('\n')
    .find(
      (each) => each.includes(`:${hex(localPort)} `) && each.includes(`:${hex(remotePort)} 01 `),
    )
  // Fields: number, local, remote, state, queues, timer:when …; timer 2 is keep-alive, in 1/100 s.
  const [timer, when] = line?.trim().split(/\s+/)[5]?.split(':') ?? []
  return timer === '02' && when !== undefined ? Number.parseInt(when, 16) / 100 : null
}

const hex = (port: number): string => port.toString(16).toUpperCase().padStart(4, '0')
