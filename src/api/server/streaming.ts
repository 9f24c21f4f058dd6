// Helpers for responses that are written incrementally: logs, events and long lists.
import type { IncomingMessage, ServerResponse } from 'node:http'
import { setImmediate } from 'node:timers/promises'
import type { EndpointName, ResponseOf } from '#model/responses/endpoints/endpoints.ts'
import { unavailable } from './api-error.ts'
import { writeJson } from './request-context.ts'

/** Limits the number of concurrent streaming responses. */
export class StreamLimiter {
  readonly #maxStreams: number
  readonly #kind: string
  #activeStreams = 0

  constructor(maxStreams = 256, kind = 'log and event streams') {
    this.#maxStreams = maxStreams
    this.#kind = kind
  }

  /**
   * Counts `res` as a stream until it closes.
   *
   * @throws ApiError 503 if the limit is reached.
   */
  acquire(res: ServerResponse): void {
    // A client can leave while its handler waits for the leader. No `close` event would follow.
    if (res.destroyed) return

    if (this.#activeStreams >= this.#maxStreams) {
      throw unavailable(
        'too many open streams on this node',
        `it serves at most ${this.#maxStreams} ${this.#kind} at a time`,
        'close one of them, or use another node',
      )
    }
    this.#activeStreams++
    res.once('close', () => this.#activeStreams--)
  }
}

/** Returns a signal that aborts when the client disconnects or the response is complete. */
export function closingSignal(req: IncomingMessage, res: ServerResponse): AbortSignal {
  const controller = new AbortController()
  if (res.destroyed || (req.destroyed && !req.complete)) controller.abort()
  res.once('close', () => controller.abort())
  return controller.signal
}

/** Writes with backpressure. Resolves with false if the client has disconnected. */
export async function writeChunk(res: ServerResponse, data: string | Uint8Array): Promise<boolean> {
  if (res.destroyed) return false
  if (res.write(data)) return true
  await new Promise<void>((resolve) => {
    const finish = (): void => {
      res.off('drain', finish)
      res.off('close', finish)
      resolve()
    }
    res.once('drain', finish)
    res.once('close', finish)
  })
  return !res.destroyed
}

type ItemOf<List> = List extends readonly (infer Item)[] ? Item : never

const maxUnchunkedItems = 100
const chunkLength = 256 * 1024

/**
 * Sends a JSON array. A long one is rendered in chunks, yielding to the event loop after each, so
 * that Raft heartbeats are not delayed.
 */
export async function sendList<T, Name extends EndpointName = never>(
  request: { readonly res: ServerResponse; readonly endpoint?: Name },
  items: readonly T[],
  render: (item: T) => NoInfer<ItemOf<ResponseOf<Name>>>,
  { hasLargeItems = false } = {},
): Promise<void> {
  const isShort = items.length <= maxUnchunkedItems && !hasLargeItems
  if (isShort) return writeJson<unknown[]>(request, 200, items.map(render))
  const { res } = request
  res.writeHead(200, { 'content-type': 'application/json' })
  let chunk = '['
  for (const [index, item] of items.entries()) {
    chunk += (index === 0 ? '' : ',') + JSON.stringify(render(item))
    if (chunk.length < chunkLength) continue
    if (!(await writeChunk(res, chunk))) return
    chunk = ''
    await setImmediate()
  }
  res.end(`${chunk}]\n`)
}
