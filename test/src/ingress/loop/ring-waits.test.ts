import assert from 'node:assert/strict'
import { afterEach, beforeEach, test, type TestContext } from 'node:test'
import type { Conn, Slab } from '../../../../src/io/loop.ts'
import { RingLoop } from '../../../../src/io/uring/ring-loop.ts'
import { NetDatagrams } from '../../../../src/ingress/udp/net-datagrams.ts'
import { getSyscalls } from '../../../../src/kernel/syscalls.ts'
import { probeRing } from '../../../../src/kernel/uring/ring-probe.ts'
import { systemClock } from '../../../../src/runtime/system-clock.ts'
import { listen, Recorder, sendText, shortDelay } from '../../../support/io/loop-recorder.ts'

const skip = probeRing() ?? false
let loop: RingLoop

beforeEach(() => {
  if (skip === false) loop = new RingLoop(systemClock)
})

afterEach(() => {
  if (skip === false) loop.stop()
})

/** Tells of what it hears while the loop is still in that turn. */
class Hearer extends Recorder {
  readonly #onHeard: (conn: Conn) => void

  constructor(onHeard: (conn: Conn) => void) {
    super(loop)
    this.#onHeard = onHeard
  }

  override onReceive(conn: Conn, slab: Slab): void {
    loop.release(slab)
    this.#onHeard(conn)
  }
}

/**
 * How often the ring waits for the kernel between what `act` asks for, in the middle of a turn, and
 * `over`. The other side reads nothing: so nothing else is done that could end the waiting.
 */
async function waitsUntil(
  t: TestContext,
  act: (conn: Conn, over: () => void) => void,
): Promise<number> {
  const calls = getSyscalls()
  assert.ok(calls !== null)
  let waits = 0
  const { enter } = calls
  t.mock.method(calls, 'enter', (...given: Parameters<typeof enter>) => {
    waits += given[3]
    return enter(...given)
  })
  const { port, accepted } = await listen(loop, { isPaused: true })
  const counted = Promise.withResolvers<number>()
  let isBegun = false
  const hearer = new Hearer((heard) => {
    const before = waits
    // A ring that has not slept yet does not know how to wait.
    if (before === 0 || isBegun) return
    isBegun = true
    act(heard, () => counted.resolve(waits - before))
  })
  const conn = loop.connect({ host: '127.0.0.1', port }, hearer, 2000)
  await hearer.connected
  loop.resume(conn)
  const speaker = (await accepted).conn
  while (!isBegun) {
    sendText(loop, speaker, 'go')
    await shortDelay()
  }
  return counted.promise
}

const bytes = Buffer.from('answer')

test('whoever goes on once a send is over hears of it at once', { skip }, async (t) => {
  const waits = await waitsUntil(t, (conn, onFreed) => {
    loop.send(conn, loop.wrap(bytes, { onFreed, isWaiting: true }), 0, bytes.length)
  })
  assert.equal(waits, 0)
})

test('for others, one call hands over and waits for what comes next', { skip }, async (t) => {
  const waits = await waitsUntil(t, (conn, onFreed) => {
    loop.send(conn, loop.wrap(bytes, { onFreed }), 0, bytes.length)
  })
  assert.equal(waits, 1)
})

test('what the end of one turn leaves to the next one waits for nothing', { skip }, async (t) => {
  const waits = await waitsUntil(t, (_conn, over) => {
    loop.defer(() => loop.defer(over))
  })
  assert.equal(waits, 0)
})

test('nor does the end of a connection behind its last bytes', { skip }, async (t) => {
  const calls = getSyscalls()
  assert.ok(calls !== null)
  const waits = await waitsUntil(t, (conn, over) => {
    const { shutdown } = calls
    t.mock.method(calls, 'shutdown', (...given: Parameters<typeof shutdown>) => {
      over()
      return shutdown(...given)
    })
    sendText(loop, conn, 'the last word')
    loop.close(conn)
  })
  assert.equal(waits, 0)
})

test('nor a datagram out of a tunnel, to a new task or back to its client', { skip }, async (t) => {
  const datagrams = new NetDatagrams(loop)
  t.after(() => datagrams.stop())
  const deaf = { onBound: () => {}, onDatagram: () => {}, onFailed: () => {} }
  const nobody = { host: '127.0.0.1', port: 9 }
  const bound = datagrams.bind({ ...nobody, port: 0, reusePort: false }, deaf)
  for (const act of [() => datagrams.connect(nobody, deaf), () => bound.send(bytes, nobody)]) {
    const waits = await waitsUntil(t, (_conn, over) => {
      act()
      // Node does either of them only then.
      process.nextTick(over)
    })
    assert.equal(waits, 0)
  }
})
