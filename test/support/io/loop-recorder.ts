import { once } from 'node:events'
import { createServer, type AddressInfo, type Server, type Socket } from 'node:net'
import type {
  ListenerHandler,
  CloseCause,
  Conn,
  ConnectionHandler,
  Loop,
  Slab,
} from '#platform/io/loop.ts'

const host = '127.0.0.1'

/** Records the events and the data of one connection. */
export class Recorder implements ConnectionHandler {
  readonly #loop: Loop
  readonly #chunks: Buffer[] = []
  readonly #connected = Promise.withResolvers<void>()
  readonly #received = Promise.withResolvers<void>()
  readonly #ended = Promise.withResolvers<void>()
  readonly #drained = Promise.withResolvers<void>()
  readonly #closed = Promise.withResolvers<CloseCause>()
  conn = 0 as Conn
  remote = { host: '', port: 0 }
  isConnected = false
  hasEnded = false
  isClosed = false
  closeCount = 0
  echoesFin = false

  constructor(loop: Loop) {
    this.#loop = loop
  }

  get connected(): Promise<void> {
    return this.#connected.promise
  }

  /** The number of bytes received so far. */
  get length(): number {
    return this.#chunks.reduce((sum, chunk) => sum + chunk.length, 0)
  }

  get received(): Promise<void> {
    return this.#received.promise
  }

  get ended(): Promise<void> {
    return this.#ended.promise
  }

  get drained(): Promise<void> {
    return this.#drained.promise
  }

  get closed(): Promise<CloseCause> {
    return this.#closed.promise
  }

  text(): string {
    return Buffer.concat(this.#chunks).toString()
  }

  onConnected(): void {
    this.isConnected = true
    this.#connected.resolve()
  }

  onReceive(_conn: Conn, slab: Slab, offset: number, length: number): void {
    this.#chunks.push(Buffer.from(this.#loop.bytesOf(slab).subarray(offset, offset + length)))
    this.#loop.release(slab)
    this.#received.resolve()
  }

  onEnd(): void {
    this.hasEnded = true
    this.#ended.resolve()
    if (this.echoesFin) this.#loop.shutdown(this.conn)
  }

  onDrained(): void {
    this.#drained.resolve()
  }

  onClosed(_conn: Conn, cause: CloseCause): void {
    this.isClosed = true
    this.closeCount += 1
    this.#closed.resolve(cause)
  }
}

/** A listener that `listen` has opened. */
export interface TestListener {
  readonly port: number
  readonly accepted: Promise<Recorder>
  readonly close: () => void
}

/** Options of `listen`. */
export interface TestListenOptions {
  readonly isPaused?: boolean
  readonly host?: string
  readonly port?: number
  readonly isV6Only?: boolean
  /** Half-closes as soon as the peer has. */
  readonly echoesFin?: boolean
}

/** Listens on the loop. `accepted` resolves with the recorder of the first connection. */
export function listen(loop: Loop, options: TestListenOptions = {}): Promise<TestListener> {
  const accepted = Promise.withResolvers<Recorder>()
  return new Promise((resolve, reject) => {
    const handler: ListenerHandler = {
      onListening: ({ port }) => {
        resolve({ port, accepted: accepted.promise, close: () => loop.unlisten(listener) })
      },
      onListenFailed: (code) => reject(new Error(code)),
      onAccept: (conn) => {
        const recorder = new Recorder(loop)
        recorder.echoesFin = options.echoesFin === true
        recorder.conn = conn
        recorder.remote = loop.remoteAddress(conn)
        if (options.isPaused !== true) loop.defer(() => loop.resume(conn))
        accepted.resolve(recorder)
        return recorder
      },
    }
    const { host: at = host, port = 0, isV6Only = false } = options
    const listener = loop.listen({ host: at, port, reusePort: false, isV6Only }, handler)
  })
}

/** Sends a string on a connection of the loop. */
export function sendText(loop: Loop, conn: Conn, text: string): void {
  const bytes = Buffer.from(text)
  loop.send(conn, loop.wrap(bytes), 0, bytes.length)
}

/** Reads a socket to EOF. */
export async function readAll(socket: Socket): Promise<Buffer> {
  const chunks: Buffer[] = []
  socket.on('data', (chunk: Buffer) => chunks.push(chunk))
  socket.resume()
  await once(socket, 'end')
  return Buffer.concat(chunks)
}

/** Returns a TCP port on which nothing listens. */
export async function freePort(): Promise<number> {
  const probe = createServer().listen(0, host)
  await once(probe, 'listening')
  const { port } = probe.address() as AddressInfo
  probe.close()
  await once(probe, 'close')
  return port
}

/** Waits 2 ms, which lets the loop run at least one iteration. */
export const shortDelay = (): Promise<void> => new Promise((resolve) => setTimeout(resolve, 2))

/**
 * Whether data stays unsent for 300 ms, long enough for the last ACKs to have freed buffer space.
 */
export async function isStalled(loop: Loop): Promise<boolean> {
  for (let attempt = 0; attempt < 150 && loop.hasUnsent(); attempt++) await shortDelay()
  return loop.hasUnsent()
}

/** Closes the sockets and servers of a test, and empties the list. */
export function closeAll(opened: (Socket | Server)[]): void {
  for (const resource of opened.splice(0)) {
    if ('destroy' in resource) resource.destroy()
    else resource.close()
  }
}
