import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { mock } from 'node:test'
import { setImmediate as nextIteration, setTimeout as sleep } from 'node:timers/promises'
import type { ConnectionOptions } from 'node:tls'
import { recordHello } from '#test/src/ingress/entry-point/record-hello.ts'

/** It is below the limit of unauthenticated connections for one address. */
const burstSize = 120
const handshakeRecordType = 22

/**
 * Sends a burst of ClientHellos to a listener of this process, which therefore finds them all at once.
 * It asserts that the event loop runs between the first and the last answer, and that each client
 * gets a ServerHello.
 *
 * @param open - Opens a connection up to the point at which the client sends its ClientHello.
 */
export async function assertBurstIsSpread(
  open: () => Promise<Socket>,
  options: ConnectionOptions,
): Promise<void> {
  const hello = await recordHello(options)
  const sockets = await Promise.all(Array.from({ length: burstSize }, open))
  // A listener that accepted the connections one by one would spread their handshakes by chance.
  await sleep(100)

  // A listener gives handshakes as much CPU time as its other work. Here that includes the clients and
  // their garbage collections, and one of those can outlast the whole burst. So the clock stands still.
  const cpuClock = mock.method(process, 'threadCpuUsage', () => ({ user: 0, system: 0 }))
  let answered = 0
  const answers = sockets.map(async (socket) => {
    socket.write(hello)
    const [bytes] = (await once(socket, 'data')) as [Buffer]
    answered += 1
    return bytes[0]
  })
  try {
    await Promise.race(answers)
    await nextIteration()
    await nextIteration()
    assert.ok(answered < burstSize, 'all handshakes ran before anything else was served')
    assert.deepEqual(new Set(await Promise.all(answers)), new Set([handshakeRecordType]))
  } finally {
    cpuClock.mock.restore()
    for (const socket of sockets) socket.destroy()
  }
}

/** Resolves with a new socket once it is connected. */
export async function connected(socket: Socket): Promise<Socket> {
  await once(socket, 'connect')
  return socket.on('error', () => {})
}
