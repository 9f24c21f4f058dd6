// What only epoll can get wrong. The contract of `Loop` covers the rest.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { test, type TestContext } from 'node:test'
import { handleOf } from '#platform/io/tcp-handle.ts'
import { headroom } from '#platform/kernel/arena.ts'
import { EpollEngine } from '#platform/kernel/epoll/epoll-engine.ts'
import { noopIoEvents, type IoEvents } from '#platform/kernel/io-engine.ts'
import { lazyNative } from '#platform/kernel/native.ts'
import { Sockets } from '#platform/kernel/sockets.ts'
import {
  hasForeignSeccompFilter,
  readThreadStatus,
  requireSyscalls,
  trackResources,
} from '#platform/kernel/syscalls.ts'
import { ThreadResources } from '#platform/kernel/thread-resources.ts'
import { eventually } from '#test/support/eventually.ts'

const calls = requireSyscalls()
const sockets = new Sockets(calls)
const datagramCalls = lazyNative((binder) => binder.bindFunctions('datagrams'))()
const host = '127.0.0.1'
const MSG_OOB = 1
const ENOSPC = 28
const policy = { normal: 0, batch: 3 }

/** An engine that receives until EOF, and records what it is told. */
class RecordingEngine {
  readonly received: string[] = []
  readonly handoffs: [fd: number, isCounted: boolean][] = []
  readonly engine: EpollEngine

  constructor(t: TestContext, events: Partial<IoEvents> = {}) {
    const onReceived: IoEvents['onReceived'] = (fd, _generation, { result, slab }) => {
      const { arena } = this.engine
      const bytes = result > 0 ? arena.view(slab).subarray(headroom, headroom + result) : null
      this.received.push(bytes === null ? `result ${result}` : Buffer.from(bytes).toString())
      if (slab >= 0) arena.release(slab)
      if (result > 0) this.receive(fd)
    }
    const onHandoff = (fd: number, isCounted: boolean) => this.handoffs.push([fd, isCounted])
    const all = { ...noopIoEvents, onReceived, onHandoff, ...events }
    this.engine = new EpollEngine({ small: 4, large: 0 }, all)
    t.after(() => this.engine.close())
  }

  receive(fd: number): void {
    this.engine.recvMultishot({ fd, slot: fd, generation: 0 })
  }

  runUntilIdle(): void {
    while (this.engine.runOnce() !== 'when-woken');
  }
}

/** Returns a connected pair: a Node socket, and the descriptor of the other end. */
async function socketPair(t: TestContext): Promise<{ peer: Socket; fd: number }> {
  const listener = sockets.listen({ host, port: 0, reusePort: false }, 1)
  assert.ok('fd' in listener)
  const peer = connect({ host, port: sockets.localAddress(listener.fd)?.port ?? 0, noDelay: true })
  t.after(() => peer.destroy())
  await once(peer, 'connect')
  const fd = sockets.accept(listener.fd)
  sockets.close(listener.fd)
  assert.ok(fd !== null)
  return { peer: peer.on('error', () => {}), fd }
}

/** Sends from a Node socket at once, with the flags of send(2). */
function sendNow(peer: Socket, text: string, flags = 0): void {
  assert.equal(
    datagramCalls?.send(handleOf(peer)?.fd ?? -1, Buffer.from(text), text.length, flags),
    text.length,
  )
}

test("Node's event loop wakes the engine for every arrival", async (t) => {
  const recorder: RecordingEngine = new RecordingEngine(t, {
    onWake: () => recorder.runUntilIdle(),
  })
  const { peer, fd } = await socketPair(t)
  recorder.receive(fd)

  for (const text of ['one', 'two', 'three']) {
    sendNow(peer, text)
    await eventually(() => assert.equal(recorder.received.at(-1), text))
  }
  recorder.engine.closeFd(fd)
})

test('reads on after a short read if the FIN came with the same event', async (t) => {
  const recorder = new RecordingEngine(t)
  const { peer, fd } = await socketPair(t)
  await once(peer.end('last'), 'finish')

  recorder.receive(fd)
  recorder.runUntilIdle()
  assert.deepEqual(recorder.received, ['last', 'result 0'])
  recorder.engine.closeFd(fd)
})

test('reads on after a short read that stopped at urgent data', async (t) => {
  const recorder = new RecordingEngine(t)
  const { peer, fd } = await socketPair(t)
  sendNow(peer, 'before!', MSG_OOB)
  sendNow(peer, 'after')

  recorder.receive(fd)
  recorder.runUntilIdle()
  assert.deepEqual(recorder.received, ['before', 'after'])
  recorder.engine.closeFd(fd)
})

test('gets no event of a closed descriptor whose duplicate is still open', async (t) => {
  const recorder = new RecordingEngine(t)
  const { peer, fd } = await socketPair(t)
  const duplicate = sockets.duplicate(fd) ?? -1
  recorder.receive(fd)
  recorder.engine.closeFd(fd)

  sendNow(peer, 'for the duplicate')
  recorder.runUntilIdle()
  assert.deepEqual(recorder.handoffs, [])
  assert.deepEqual(recorder.received, ['result -125'])
  sockets.close(duplicate)
})

test('fails a receive if the kernel refuses to watch the socket, and tries again', async (t) => {
  const recorder = new RecordingEngine(t)
  const { peer, fd } = await socketPair(t)
  t.mock.method(calls, 'epoll_ctl', () => -1, { times: 1 })
  t.mock.method(calls, 'errno', () => ENOSPC, { times: 1 })
  recorder.receive(fd)
  recorder.runUntilIdle()

  sendNow(peer, 'hello')
  recorder.receive(fd)
  recorder.runUntilIdle()
  assert.deepEqual(recorder.received, [`result ${-ENOSPC}`, 'hello'])
  recorder.engine.closeFd(fd)
})

test('hands off a client that has sent nothing, and keeps it if the target is gone', async (t) => {
  const sender = new RecordingEngine(t)
  const target = new RecordingEngine(t)
  const first = await socketPair(t)
  const second = await socketPair(t)
  const targetFd = target.engine.fd

  sender.engine.handOff(first.fd, targetFd, 1)
  target.runUntilIdle()
  target.engine.closeFd(first.fd)
  target.engine.close()
  sender.engine.handOff(second.fd, targetFd, 1)
  sender.runUntilIdle()

  assert.deepEqual(target.handoffs, [[first.fd, true]])
  assert.deepEqual(sender.handoffs, [[second.fd, false]])
  sender.engine.closeFd(second.fd)
})

test('a client in transit survives a thread that dies before it has seen the client', async (t) => {
  const sender = new RecordingEngine(t)
  const target = new RecordingEngine(t)
  const { fd } = await socketPair(t)
  const memory = ThreadResources.createMemory(2)

  trackResources(new ThreadResources(memory, 0))
  sender.engine.handOff(fd, target.engine.fd, 1)
  trackResources(null)

  assert.deepEqual(new ThreadResources(memory, 0).reclaim(calls, sockets), [])
  assert.deepEqual(new ThreadResources(memory, 1).reclaim(calls, sockets), [
    { client: fd, ring: 0 },
  ])
  assert.notEqual(sockets.remoteAddress(fd), null)
  sockets.close(fd)
})

test('leaves SCHED_BATCH after a burst, without a further request', async (t) => {
  const recorder = new RecordingEngine(t)
  const { fd } = await socketPair(t)
  let current = policy.normal
  t.mock.method(calls, 'sched_getscheduler', () => current)
  t.mock.method(calls, 'sched_setscheduler', (_thread: number, wanted: number) => {
    current = wanted
    return 0
  })

  for (let count = 0; count < 100; count++) {
    recorder.engine.pollWritable({ fd, slot: 0, generation: 0 }, 'writable')
  }
  recorder.runUntilIdle()
  // Under a seccomp filter, as in a container, the engine leaves the policy alone.
  assert.equal(current, hasForeignSeccompFilter(readThreadStatus()) ? policy.normal : policy.batch)
  await eventually(() => assert.equal(current, policy.normal))
  recorder.engine.closeFd(fd)
})
