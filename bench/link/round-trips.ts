// Small requests to the server of `server.ts`, with and without a download beside them.

import { once } from 'node:events'
import type { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { quantile } from '../result.ts'

export type Connect = () => Promise<Socket>

export interface LinkSample {
  /** The median round trip of the slowest connection. */
  readonly worstMedianMs: number
  readonly p99Ms: number
  readonly downloadMbps: number
}

const connections = 8
const requestBytes = 200
const pauseMs = 200
/** Requests start when the download has filled the queues. */
const rampUpMs = 2000

/** The connections are open before the download starts, as those of a pool are. */
export async function measurePath(
  connect: Connect,
  seconds: number,
  hasDownload = true,
): Promise<LinkSample> {
  const sockets = await Promise.all(Array.from({ length: connections }, connect))
  const download = await connect()
  let bytes = 0
  download.on('data', (chunk: Buffer) => (bytes += chunk.length))
  if (hasDownload) download.resume().write('download')
  const endMs = performance.now() + seconds * 1000
  const times = await Promise.all(
    sockets.map(async (socket, at) => {
      const samples: number[] = []
      await sleep(rampUpMs + (pauseMs * at) / connections)
      do {
        samples.push(await roundTripMs(socket))
        await sleep(pauseMs)
      } while (performance.now() < endMs)
      return samples
    }),
  )
  const elapsedMs = performance.now() - endMs + seconds * 1000
  for (const socket of [download, ...sockets]) socket.resetAndDestroy()
  return {
    worstMedianMs: Math.max(...times.map((samples) => quantile(samples, 0.5))),
    p99Ms: quantile(times.flat(), 0.99),
    downloadMbps: (bytes * 8) / 1000 / elapsedMs,
  }
}

export async function roundTripMs(socket: Socket): Promise<number> {
  const startMs = performance.now()
  const signal = AbortSignal.timeout(20_000)
  socket.setNoDelay().resume().write(Buffer.alloc(requestBytes))
  for (let left = requestBytes; left > 0;) {
    const [chunk] = (await once(socket, 'data', { signal })) as [Buffer]
    left -= chunk.length
  }
  return performance.now() - startMs
}
