import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noopHandler, parseAddress, type Conn } from '#platform/io/loop.ts'
import { RingLoop } from '#platform/io/ring-loop/ring-loop.ts'
import { Ring } from '#platform/kernel/uring/ring.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { TestTasks } from '#test/src/ingress/test-tasks.ts'
import { eventually } from '#test/support/eventually.ts'
import { testEngine } from '#test/support/io/test-loop.ts'

const body = Buffer.alloc(600_000)

for (const downloads of [200, 400]) {
  test(`${downloads} downloads take turns in the provided buffers`, async (t) => {
    const tasks = new TestTasks()
    const loop = new RingLoop(testEngine, systemClock)
    t.after(() => {
      tasks.close()
      loop.stop()
    })
    let started = 0
    const server = await tasks.serve((socket) => {
      socket.write(body)
      started++
    })

    // The connections are paused until each has data waiting.
    const conns: Conn[] = []
    const reads: Conn[] = []
    let receivedBytes = 0
    for (let at = 0; at < downloads; at++) {
      loop.connect(
        parseAddress(server) ?? assert.fail(),
        {
          ...noopHandler,
          onConnected(conn) {
            loop.pause(conn)
            conns.push(conn)
          },
          onReceive(conn, slab, _offset, length) {
            reads.push(conn)
            receivedBytes += length
            loop.release(slab)
          },
        },
        10_000,
      )
    }
    await eventually(() => assert.deepEqual([started, conns.length], [downloads, downloads]))

    let attempts = 0
    const { recv } = Object.getOwnPropertyDescriptors(Ring.prototype)
    t.after(() => Object.defineProperties(Ring.prototype, { recv }))
    Ring.prototype.recv = function (...args) {
      attempts++
      recv.value?.apply(this, args)
    }
    for (const conn of conns) loop.resume(conn)
    await eventually(() => assert.equal(receivedBytes, downloads * body.length))

    const lastStart = Math.max(...conns.map((conn) => reads.indexOf(conn)))
    assert.ok(lastStart < 4 * downloads, `a connection waited for ${lastStart} reads of others`)
    assert.ok(attempts < 2 * reads.length, `${attempts} attempts for ${reads.length} reads`)
  })
}
