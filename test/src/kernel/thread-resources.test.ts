import assert from 'node:assert/strict'
import { once } from 'node:events'
import { fstatSync, openSync } from 'node:fs'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import { getSyscalls } from '../../../src/kernel/syscalls.ts'
import { ThreadResources } from '../../../src/kernel/thread-resources.ts'
import { probeRing } from '../../../src/kernel/uring/ring-probe.ts'
import { Sockets } from '../../../src/kernel/sockets.ts'

const skip = probeRing() ?? false

for (const isClosed of [true, false]) {
  const how = isClosed ? 'closed its ring' : 'could not close its ring'
  test(`every client is found that a thread had not heard of, which ${how}`, { skip }, async () => {
    const calls = getSyscalls()
    assert.ok(calls !== null)
    const memory = ThreadResources.createMemory(1)
    const worker = new Worker(new URL('crowded-ring.ts', import.meta.url), {
      workerData: { memory, isClosed },
      trackUnmanagedFds: false,
    })
    const [[clients]] = await Promise.all([once(worker, 'message'), once(worker, 'exit')])
    const found = new ThreadResources(memory, 0).reclaim(calls, new Sockets(calls))
    assert.deepEqual(
      found.map(({ client }) => client),
      clients,
    )
    for (const { client } of found) calls.close(client)
  })
}

for (const isWritten of [false, true]) {
  const when = isWritten ? 'just after' : 'just before'
  test(`a client is found whose thread ends ${when} it writes it down`, { skip }, async () => {
    const calls = getSyscalls()
    assert.ok(calls !== null)
    const memory = ThreadResources.createMemory(1)
    const worker = new Worker(new URL('startled-ring.ts', import.meta.url), {
      workerData: { memory, isWritten },
      trackUnmanagedFds: false,
    })
    const [[client]] = await Promise.all([once(worker, 'message'), once(worker, 'exit')])
    const found = new ThreadResources(memory, 0).reclaim(calls, new Sockets(calls))
    assert.deepEqual(found, [{ client, ring: 0 }])
    assert.equal(calls.close(client), 0)
  })
}

test(
  'what a thread asked for is done when the kernel had not taken it, and only then',
  { skip },
  async () => {
    const calls = getSyscalls()
    assert.ok(calls !== null)
    const memory = ThreadResources.createMemory(1)
    const worker = new Worker(new URL('hasty-ring.ts', import.meta.url), {
      workerData: memory,
      trackUnmanagedFds: false,
    })
    const [[{ closed, closing, client, ring }]] = await Promise.all([
      once(worker, 'message'),
      once(worker, 'exit'),
    ])
    const found = new ThreadResources(memory, 0).reclaim(calls, new Sockets(calls))
    assert.deepEqual(found, [{ client, ring }])
    assert.throws(() => fstatSync(closing), { code: 'EBADF' })
    for (const fd of [closed, client]) assert.equal(calls.close(fd), 0)
  },
)

for (const isClosed of [false, true]) {
  const how = isClosed
    ? 'is left as it is once Node has closed it'
    : 'goes to others if Node never had it'
  test(`a descriptor that was left to Node ${how}`, { skip }, () => {
    const calls = getSyscalls()
    assert.ok(calls !== null)
    const estate = new ThreadResources(ThreadResources.createMemory(1), 0)
    const client = openSync(import.meta.filename, 'r')
    estate.trackFd(client)
    estate.transferToNode(client)
    const other = openSync('/dev/null', 'r')
    // Somebody else has that number now.
    if (isClosed) calls.dup3(other, client, 0)
    const found = estate.reclaim(calls, new Sockets(calls))
    assert.deepEqual(found, isClosed ? [] : [{ client, ring: 0 }])
    for (const fd of [client, other]) assert.equal(calls.close(fd), 0)
  })
}
