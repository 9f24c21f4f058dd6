import type { Socket } from 'node:net'
import { sampleAllocations } from '../../support/load/allocations.ts'

/** Requests in one round, from all clients together. */
const perRound = 4000

/**
 * Measures the heap bytes that code under `src/` allocates for one request. It returns the minimum
 * of several rounds, and stops early once that is at most `targetBytes`.
 */
export async function garbagePerRequest(
  clients: readonly Socket[],
  request: string,
  enough: number,
): Promise<number> {
  const askAll = async (): Promise<void> => {
    await Promise.all(
      clients.map((socket) => askInTurn(socket, request, perRound / clients.length)),
    )
  }
  let least = Number.POSITIVE_INFINITY
  // Code that V8 has not optimised yet allocates more, so repeat until it has warmed up.
  for (let round = 0; round < 30 && least > enough; round++) {
    least = Math.min(least, bytesOfOurs(await sampleAllocations(askAll)) / perRound)
  }
  return least
}

function askInTurn(socket: Socket, request: string, times: number): Promise<void> {
  return new Promise((resolve) => {
    let left = times
    const onAnswer = (): void => {
      left -= 1
      if (left > 0) {
        socket.write(request)
        return
      }
      socket.off('data', onAnswer)
      resolve()
    }
    socket.on('data', onAnswer)
    socket.write(request)
  })
}

function bytesOfOurs(allocations: ReadonlyMap<string, number>): number {
  const sources = import.meta.resolve('../../../src/')
  let bytes = 0
  for (const [place, made] of allocations) if (place.startsWith(sources)) bytes += made
  return bytes
}
