import type { Socket } from 'node:net'
import { sampleAllocations } from '#test/support/load/allocations.ts'

/** Requests in one round, from all clients together. */
const requestsPerRound = 4000

/**
 * Measures the heap bytes that code under `src/` allocates for one request. It returns the minimum
 * of several rounds, and stops early once that is at most `targetBytes`.
 */
export function allocatedBytesPerRequest(
  clients: readonly Socket[],
  request: string,
  targetBytes: number,
): Promise<number> {
  const senders = clients.map(
    (socket) => (times: number) => sendSequentially(socket, request, times),
  )
  return allocatedBytesOf(senders, targetBytes)
}

/** The same for any kind of client. Each sender sends the given number of requests, one at a time. */
export async function allocatedBytesOf(
  senders: readonly ((times: number) => Promise<void>)[],
  targetBytes: number,
): Promise<number> {
  const runRound = async (): Promise<void> => {
    await Promise.all(senders.map((send) => send(requestsPerRound / senders.length)))
  }
  let minBytes = Number.POSITIVE_INFINITY
  // Code that V8 has not optimised yet allocates more, so repeat until it has warmed up.
  for (let round = 0; round < 30 && minBytes > targetBytes; round++) {
    minBytes = Math.min(
      minBytes,
      sumSourceBytes(await sampleAllocations(runRound)) / requestsPerRound,
    )
  }
  return minBytes
}

function sendSequentially(socket: Socket, request: string, times: number): Promise<void> {
  return new Promise((resolve) => {
    let remaining = times
    const onResponse = (): void => {
      remaining -= 1
      if (remaining > 0) {
        socket.write(request)
        return
      }
      socket.off('data', onResponse)
      resolve()
    }
    socket.on('data', onResponse)
    socket.write(request)
  })
}

function sumSourceBytes(allocations: ReadonlyMap<string, number>): number {
  const sources = import.meta.resolve('../../../src/')
  let bytes = 0
  for (const [location, allocated] of allocations) {
    if (location.startsWith(sources)) bytes += allocated
  }
  return bytes
}
