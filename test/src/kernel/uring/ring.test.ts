import assert from 'node:assert/strict'
import { once } from 'node:events'
import { fstatSync, openSync, readFileSync } from 'node:fs'
import { connect, createServer, type AddressInfo } from 'node:net'
import { test, type TestContext } from 'node:test'
import { getSyscalls } from '../../../../src/kernel/syscalls.ts'
import { probeRing } from '../../../../src/kernel/uring/ring-probe.ts'
import { cqEntries } from '../../../../src/kernel/uring/ring-setup.ts'
import { noopRingEvents, Ring } from '../../../../src/kernel/uring/ring.ts'

const skip = probeRing() ?? false
const slabs = { small: 512, large: 16 }
/** -EBADF. */
const badDescriptor = -9

test(
  'a long send is told of, since more waits behind it; a short one is not',
  { skip },
  async () => {
    const server = createServer((socket) => socket.resume()).listen(0, '127.0.0.1')
    await once(server, 'listening')
    const socket = connect((server.address() as AddressInfo).port, '127.0.0.1')
    await once(socket, 'connect')
    const { _handle: handle } = socket as unknown as { readonly _handle: { readonly fd: number } }
    const { fd } = handle
    const sent: number[] = []
    const onSent = (_slot: number, _generation: number, value: number): number => sent.push(value)
    const ring = new Ring(slabs, { ...noopRingEvents, onSent })
    const slab = ring.arena.acquireLarge() ?? -1
    for (const length of [1000, 100_000, 2000]) {
      ring.iovecs.add(slab, 0, length)
      ring.send({ fd, slot: 0, generation: 1 })
      ring.runOnce()
      assert.equal(ring.isSubmitted, true)
    }
    assert.deepEqual(sent, [100_000])
    ring.close()
    socket.destroy()
    server.close()
  },
)

/** Linux before 6.6 refuses a ring without an array of submissions, as all that it does not know. */
function useOldKernel(t: TestContext): void {
  const calls = getSyscalls()
  assert.ok(calls !== null)
  const { setup } = calls
  const [flagsAt, noSubmissionArray, unknown] = [2, 1 << 16, 1 << 31]
  t.mock.method(calls, 'setup', (number: number, entries: number, params: bigint) => {
    const words = new Int32Array(calls.view(params, 12))
    const flags = words[flagsAt] ?? 0
    if ((flags & noSubmissionArray) !== 0) words[flagsAt] = flags | unknown
    return setup(number, entries, params)
  })
}

test('Linux 6.1 does each thing that it is asked for, not the first again', { skip }, (t) => {
  useOldKernel(t)
  const heard: number[] = []
  const ring = new Ring(slabs, { ...noopRingEvents, onWritable: (slot) => heard.push(slot) })
  for (const slot of [1, 2, 3]) ring.pollConnected({ fd: -1, slot, generation: 0 })
  ring.runOnce()
  ring.close()
  assert.deepEqual(heard, [1, 2, 3])
})

test('a ring that does nothing is none', { skip }, (t) => {
  const calls = getSyscalls()
  assert.ok(calls !== null)
  t.mock.method(calls, 'enter', (_number: number, _ring: number, count: number) => count)
  assert.match(probeRing() ?? '', /does not do what it is asked/)
})

/** The kernel keeps a ring for as long as somebody sees its memory. */
const keptRings = (): number =>
  readFileSync('/proc/self/maps', 'utf8').split('anon_inode:[io_uring]').length - 1

test(
  "a closed ring is the kernel's again, and whoever still asks it is not heard",
  { skip },
  () => {
    const before = keptRings()
    const ring = new Ring(slabs, noopRingEvents)
    assert.ok(keptRings() > before)
    ring.close()
    assert.equal(keptRings(), before)
    ring.pollConnected({ fd: -1, slot: 1, generation: 0 })
    assert.equal(ring.runOnce(), 'when-woken')
  },
)

test('so is one that could not be finished', { skip }, (t) => {
  const calls = getSyscalls()
  assert.ok(calls !== null)
  const before = keptRings()
  const { register } = calls
  t.mock.method(calls, 'register', (number: number) => register(number, -1, 0, 0n, 0))
  assert.throws(() => new Ring(slabs, noopRingEvents), /io_uring_register/)
  assert.equal(keptRings(), before)
})

test('all is handed over once that is told, too, for which the queue had no room', { skip }, () => {
  const sent: number[] = []
  const onSent = (_slot: number, _generation: number, value: number): number => sent.push(value)
  const ring = new Ring(slabs, { ...noopRingEvents, onSent })
  const nowhere = { fd: -1, slot: 0, generation: 0 }
  for (let at = 0; at < cqEntries; at++) ring.pollConnected(nowhere)
  ring.iovecs.add(ring.arena.acquire() ?? -1, 0, 1000)
  ring.send(nowhere)
  let turns = 0
  do ring.runOnce()
  while (!ring.isSubmitted && ++turns < 10)
  ring.close()
  assert.deepEqual(sent, [badDescriptor])
})

test('a client that no other ring takes while its own closes is closed with it', { skip }, () => {
  const client = openSync('/dev/null', 'r')
  const ring = new Ring(slabs, noopRingEvents)
  ring.handOff(client, -1)
  ring.close()
  assert.throws(() => fstatSync(client), { code: 'EBADF' })
})

test('so is one of whom the kernel could not tell, as nobody had taken the rest', { skip }, () => {
  const clients = [0, 1].map(() => openSync('/dev/null', 'r'))
  const ring = new Ring(slabs, noopRingEvents)
  const nowhere = { fd: -1, slot: 0, generation: 0 }
  for (const client of clients) {
    ring.handOff(client, -1)
    for (let at = 0; at < cqEntries; at++) ring.pollConnected(nowhere)
  }
  ring.close()
  for (const client of clients) assert.throws(() => fstatSync(client), { code: 'EBADF' })
})
