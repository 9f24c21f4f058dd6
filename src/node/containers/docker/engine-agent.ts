import { Agent } from 'node:http'
import { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { requireEngineNotStopped } from '../socket-activation.ts'

type Done = (error?: Error | null) => void
type Chunks = { chunk: unknown; encoding: BufferEncoding }[]

/**
 * A connection that stays readable after a write fails. The engine closes without reading all input
 * when it rejects an upload or a container exits. Node would destroy the socket on that `EPIPE`, and
 * with it the error response or the last output.
 */
class EngineSocket extends Socket {
  override _write(chunk: unknown, encoding: BufferEncoding, done: Done): void {
    super._write(chunk, encoding, () => done())
  }

  override _writev(chunks: Chunks, done: Done): void {
    super._writev?.(chunks, () => done())
  }
}

/**
 * Opens one connection to the engine per request. There is no pool, so streams cannot block other
 * calls, and no idle connection is left over from an engine that has restarted.
 */
export class EngineAgent extends Agent {
  readonly #socketPath: string

  constructor(socketPath: string) {
    super({ keepAlive: false })
    this.#socketPath = socketPath
  }

  override createConnection(
    _options: unknown,
    done?: (error: Error | null, socket: Duplex) => void,
  ): undefined {
    const socket = new EngineSocket()
    void requireEngineNotStopped(this.#socketPath).then(
      () => done?.(null, socket.connect(this.#socketPath)),
      (error: Error) => done?.(error, socket),
    )
  }
}
