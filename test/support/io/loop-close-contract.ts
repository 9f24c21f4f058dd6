import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { connect, createServer, type AddressInfo, type Server, type Socket } from 'node:net'
import { afterEach, beforeEach, describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Conn, Loop } from '../../../src/io/loop.ts'
import { nativeSockets } from '../../../src/io/node/node-socket.ts'
import { handleOf } from '../../../src/io/node/tcp-handle.ts'
import { getSyscalls } from '../../../src/kernel/syscalls.ts'
import { eventually } from '../eventually.ts'
import { closeAll, isStalled, listen, Recorder, sendText, turn } from './loop-recorder.ts'

const host = '127.0.0.1'
const skip = process.platform !== 'linux'

/** The third part of the loop's contract: what was said before a reset counts, either way. */
export function loopEndingsContract(name: string, makeLoop: () => Loop): void {
  describe(`${name} before a reset`, () => {
    let loop: Loop
    const opened: (Socket | Server)[] = []

    beforeEach(() => {
      loop = makeLoop()
    })

    afterEach(() => {
      loop.stop()
      closeAll(opened)
    })

    /** A connection to somebody who says his last at once; nothing of it has been read. */
    const dial = async (
      sayLast: (socket: Socket) => void,
    ): Promise<{ readonly end: Recorder; readonly conn: Conn }> => {
      const server = createServer({ allowHalfOpen: true })
      opened.push(server)
      server.listen(0, host)
      await once(server, 'listening')
      const accepted = once(server, 'connection') as Promise<[Socket]>
      const end = new Recorder(loop)
      const { port } = server.address() as AddressInfo
      const conn = loop.connect({ host, port }, end, 2000)
      await end.connected
      const [socket] = await accepted
      socket.on('error', () => {})
      opened.push(socket)
      const gone = once(socket, 'close')
      sayLast(socket)
      await gone
      return { end, conn }
    }

    const sendInVain = async (conn: Conn): Promise<void> => {
      for (let at = 0; at < 3; at++) {
        sendText(loop, conn, 'too late')
        await turn()
      }
    }

    test('whoever takes nothing any more is heard out, then told as reset', async () => {
      const { end, conn } = await dial((socket) => {
        socket.write('answer', () => socket.resetAndDestroy())
      })
      await sendInVain(conn)
      assert.equal(await end.closed, 'reset')
      assert.equal(end.text(), 'answer')
      assert.equal(end.hasEnded, false)
    })

    test('who had said that it was all has ended, though it is reset thereafter', async () => {
      const { end, conn } = await dial((socket) => {
        socket.end('answer', () => socket.destroy())
      })
      await sendInVain(conn)
      assert.equal(await end.closed, 'reset')
      assert.equal(end.text(), 'answer')
      assert.equal(end.hasEnded, true)
    })

    test('whoever is heard out takes whatever is sent to it', async () => {
      const { end, conn } = await dial((socket) => {
        socket.write('answer', () => socket.resetAndDestroy())
      })
      const bytes = new Uint8Array(300 * 1024)
      for (let at = 0; at < 10; at++) loop.send(conn, loop.wrap(bytes), 0, 64)
      await turn()
      for (let at = 0; at < 10; at++) loop.send(conn, loop.wrap(bytes), 0, bytes.length)
      assert.equal(await end.closed, 'reset')
      assert.equal(end.text(), 'answer')
    })

    /** It has said more than is told past a pause, and our kernel has it all. */
    const dialTalker = async (): Promise<{ end: Recorder; conn: Conn; saidBytes: number }> => {
      const { port, accepted } = await listen(loop, { isPaused: true })
      const socket = connect({ host, port })
      opened.push(socket)
      const end = await accepted
      widen(port)
      const saidBytes = 450_000
      await new Promise((resolve) => void socket.write(Buffer.alloc(saidBytes), resolve))
      await eventually(() => assert.ok(nativeSockets()?.isFullyAcked(handleOf(socket)?.fd ?? -1)))
      socket.resetAndDestroy()
      await sendInVain(end.conn)
      await sleep(100)
      return { end, conn: end.conn, saidBytes }
    }

    test('long last words wait for whoever has paused', { skip }, async () => {
      const { end, conn, saidBytes } = await dialTalker()
      assert.ok(end.length < saidBytes && !end.isClosed)
      loop.resume(conn)
      assert.equal(await end.closed, 'reset')
      assert.equal(end.length, saidBytes)
    })

    test('meanwhile nobody sends into the void for ever', { skip }, async () => {
      const { conn } = await dialTalker()
      const bytes = new Uint8Array(2 ** 19)
      const send = (): boolean => loop.send(conn, loop.wrap(bytes), 0, bytes.length)
      const hadRoom = Array.from({ length: 100 }, send)
      assert.deepEqual([hadRoom[0], hadRoom.at(-1)], [true, false])
    })

    for (const who of ['a client', 'a client that has said its last']) {
      test(`${who} hears the end that was said before a reset`, async () => {
        const { port, accepted } = await listen(loop)
        const socket = connect({ host, port, allowHalfOpen: true })
        opened.push(socket)
        const end = await accepted
        if (who !== 'a client') {
          socket.end()
          await end.ended
        }
        sendText(loop, end.conn, 'answer')
        await once(socket, 'data')
        loop.shutdown(end.conn)
        loop.resetAfterFlush(end.conn)
        const events: string[] = []
        socket.on('end', () => events.push('end')).on('error', () => events.push('error'))
        await eventually(() => assert.ok(events.length > 0))
        assert.equal(events[0], 'end')
      })
    }

    for (const how of ['close', 'resetAfterFlush'] as const) {
      test(`after ${how} there is something unsent until the peer has read on`, async () => {
        const { port, accepted } = await listen(loop)
        const socket = connect({ host, port }).on('error', () => {})
        opened.push(socket.pause())
        const { conn } = await accepted
        assert.equal(loop.hasUnsent(), false)
        const bytes = new Uint8Array(64 * 1024)
        while (!(await isStalled(loop))) loop.send(conn, loop.wrap(bytes), 0, bytes.length)
        loop[how](conn)
        await turn()
        assert.equal(loop.hasUnsent(), true)
        socket.resume()
        await eventually(() => assert.equal(loop.hasUnsent(), false))
      })
    }

    test('a reset may wait until the peer has got all, however slowly it reads', async () => {
      const { port, accepted } = await listen(loop)
      const socket = connect({ host, port, allowHalfOpen: true }).pause()
      opened.push(socket)
      const end = await accepted
      const bytes = new Uint8Array(64 * 1024)
      let sent = 0
      for (let hasRoom = true; hasRoom; sent += bytes.length) {
        hasRoom = loop.send(end.conn, loop.wrap(bytes), 0, bytes.length)
        await turn()
      }
      loop.resetAfterFlush(end.conn)
      await turn()
      let received = 0
      socket.on('data', (piece: Buffer) => {
        received += piece.length
        socket.pause()
        setImmediate(() => socket.resume())
      })
      socket.resume()
      const [error] = (await once(socket, 'error')) as [NodeJS.ErrnoException]
      assert.equal(error.code, 'ECONNRESET')
      assert.equal(received, sent)
      assert.equal(end.isClosed, false)
    })
  })
}

/**
 * The sockets of a port hold a megabyte, as after a while of quick reading. Linux makes room for what
 * SO_RCVLOWAT asks, without the rights that SO_RCVBUF would need, and leaves it there.
 */
function widen(port: number): void {
  const [levelSocket, lowWater] = [1, 18]
  for (const fd of readdirSync('/proc/self/fd').map(Number)) {
    if (nativeSockets()?.localAddress(fd)?.port !== port) continue
    for (const bytes of [2 ** 20, 1]) {
      getSyscalls()?.setsockopt(fd, levelSocket, lowWater, Int32Array.of(bytes), 4)
    }
  }
}
