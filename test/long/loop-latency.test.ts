import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { listen } from '../support/io/loop-recorder.ts'
import { testLoop } from '../support/io/test-loop.ts'

// Some ways of waiting for io_uring completions wake the thread one to four clock ticks late.
test('an idle loop echoes a byte without waiting for a kernel clock tick', async (t) => {
  const loop = testLoop()
  const { port, accepted } = await listen(loop)
  const socket = connect({ host: '127.0.0.1', port })
  t.after(() => {
    socket.destroy()
    loop.stop()
  })
  const recorder = await accepted
  recorder.onReceive = (conn, slab, offset, length) => void loop.send(conn, slab, offset, length)
  let fastestMs = Number.POSITIVE_INFINITY
  for (let round = 0; round < 20; round++) {
    await sleep(20)
    const sentAtMs = performance.now()
    socket.write('?')
    await once(socket, 'data')
    fastestMs = Math.min(fastestMs, performance.now() - sentAtMs)
  }
  assert.ok(fastestMs < 4, `${fastestMs} ms`)
})
