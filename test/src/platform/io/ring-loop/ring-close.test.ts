import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { test } from 'node:test'
import { TrafficStats } from '#ingress/stats/traffic-stats.ts'
import { BidirectionalCopy } from '#platform/io/bidirectional-copy.ts'
import type { CloseCause } from '#platform/io/loop.ts'
import { RingLoop } from '#platform/io/ring-loop/ring-loop.ts'
import { DownstreamSocket, UpstreamSocket } from '#platform/io/socket-stream.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { testEngine } from '#test/support/io/test-loop.ts'

const host = '127.0.0.1'

test('stops draining a reset client if the task reads nothing', async () => {
  const clock = new FakeClock()
  const loop = new RingLoop(testEngine, clock)
  const server = createServer().listen(0, host)
  let client: Socket | null = null
  let task: Socket | null = null
  let finished: CloseCause | null = null
  try {
    await once(server, 'listening')
    const accepted = once(server, 'connection') as Promise<[Socket]>
    const port = await relay(loop, server.address() as AddressInfo, (cause) => (finished = cause))
    client = connect({ host, port })
    client.on('error', () => {})
    ;[task] = await accepted
    task.on('error', () => {})
    task.pause()
    await fillBuffers(client, task)
    client.resetAndDestroy()
    const taskSocket = task
    await eventually(() => {
      taskSocket.write('to a reset client')
      assert.ok(taskSocket.bytesWritten > 1000)
    })
    assert.equal(finished, null)
    clock.advance(61_000)
    assert.equal(finished, 'reset')
  } finally {
    client?.destroy()
    task?.destroy()
    server.close()
    loop.stop()
  }
})

/** Listens, and relays the client to the task. Returns the port. */
function relay(
  loop: RingLoop,
  address: AddressInfo,
  onFinished: (cause: CloseCause) => void,
): Promise<number> {
  const traffic = new TrafficStats()
  const to = { host, port: address.port }
  const dialOptions = {
    address: to,
    timeoutMs: 5000,
    preface: null,
    traffic,
    onExhausted: assert.fail,
  }
  return new Promise((resolve) => {
    loop.listen(
      { host, port: 0, reusePort: false },
      {
        onListening: ({ port }) => resolve(port),
        onListenFailed: assert.fail,
        onAccept: (conn) => {
          const left = new DownstreamSocket(loop, conn, traffic)
          const onOpen = (right: UpstreamSocket): void =>
            new BidirectionalCopy({ left, right }, { onFinished }).start()
          loop.defer(
            () => new UpstreamSocket(loop, dialOptions, { onOpen, onFailed: () => assert.fail() }),
          )
          return left
        },
      },
    )
  })
}

/** Writes more than the path holds, and waits until the relay can neither send nor receive. */
async function fillBuffers(client: Socket, task: Socket): Promise<void> {
  client.write(Buffer.alloc(64 * 1024 * 1024))

  // The relay runs in this thread, so it has had a turn between two polls, however slow the machine is.
  const polls: (string | null)[][] = []
  await eventually(() => {
    const queues = [
      blockedQueueOf(client.localPort, client.remotePort),
      blockedQueueOf(task.remotePort, task.localPort),
    ]
    polls.push(queues)
    assert.ok(!queues.includes(null), 'both receive windows are closed')
    assert.deepEqual(polls.at(-20), queues)
  })
}

/** Returns the queue sizes of a socket whose peer has closed its receive window, and null for any other socket. */
function blockedQueueOf(localPort = 0, remotePort = 0): string | null {
  const [local, remote] = [localPort, remotePort].map((port) => port.toString(16).padStart(4, '0'))
  // State 01 is ESTABLISHED, and timer 04 is the zero window probe.
  const row = new RegExp(`:${local} \\w+:${remote} 01 (\\S+) 04:`, 'i')
  return row.exec(readFileSync('/proc/net/tcp', 'utf8'))?.[1] ?? null
}
