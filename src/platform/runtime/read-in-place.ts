// Reads a socket into one buffer, as Node's option `onread` does. That option exists only for a socket's
// constructor, which an HTTP upgrade and a child process do not expose. So this sets its private fields.
import type { Socket } from 'node:net'
import { assert } from '#mesh/base/assert.ts'

interface SocketInternals extends Record<symbol, unknown> {
  readonly _handle: { useUserBuffer(buffer: Buffer): void } | null
}

/**
 * Passes all data of a socket to `onData`, in place of `data` events, which allocate a buffer for each read.
 * A chunk is valid only during the call. `pause`, `resume` and the other events work as before.
 *
 * @param bufferBytes - The most that one read takes.
 */
export function readInPlace(
  socket: Socket,
  bufferBytes: number,
  onData: (chunk: Buffer) => void,
): void {
  const internals = socket as unknown as SocketInternals
  const symbols = Object.getOwnPropertySymbols(socket)
  const [bufferKey, callbackKey] = ['kBuffer', 'kBufferCb'].map((name) =>
    symbols.find(({ description }) => description === name),
  )
  assert(bufferKey !== undefined && callbackKey !== undefined, 'a socket has the fields of onread')

  const buffer = Buffer.allocUnsafeSlow(bufferBytes)
  internals[bufferKey] = buffer
  internals[callbackKey] = (bytes: number) => onData(buffer.subarray(0, bytes))
  const { _handle: handle } = internals
  handle?.useUserBuffer(buffer)

  // What has arrived already comes first.
  const arrived: Buffer[] = []
  while (socket.readableLength > 0) {
    const chunk = socket.read() as Buffer | null
    if (chunk === null) break
    arrived.push(chunk)
  }
  socket.resume()
  for (const chunk of arrived) onData(chunk)
}
