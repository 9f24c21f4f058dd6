import type { Socket } from 'node:net'
import type { TestHttpListener } from './test-listener.ts'

/**
 * A task that records every byte it receives, and responds to each request head with fixed bytes.
 */
export class RawTask {
  /** The bytes received on each connection, in the order of the connections. */
  readonly received: string[] = []
  readonly sockets: Socket[] = []
  address = ''

  /** Starts the task and routes to it. A function as the response is called on every read. */
  static async serve(
    proxy: TestHttpListener,
    response: string | ((socket: Socket, received: string) => void) = ok,
  ): Promise<RawTask> {
    const task = new RawTask()
    task.address = await proxy.tasks.serve((socket) => {
      const at = task.received.push('') - 1
      task.sockets.push(socket)
      let heads = 0
      socket.on('data', (chunk: Buffer) => {
        task.received[at] += chunk.toString('latin1')
        const seen = (task.received[at] ?? '').split('\r\n\r\n').length - 1
        if (typeof response === 'function') response(socket, task.received[at] ?? '')
        else for (; heads < seen; heads++) socket.write(response, 'latin1')
      })
      socket.on('end', () => socket.end())
    })
    // Use a new task id each time, so that pooled connections to the previous task are not reused.
    proxy.route({ [`raw-${task.address}`]: task.address })
    return task
  }

  get allReceived(): string {
    return this.received.join('')
  }

  /** The number of request lines that it has received. */
  get requests(): number {
    return this.allReceived.split(/^[A-Z]+ \S+ HTTP\/1\.1\r\n/m).length - 1
  }
}

/** A minimal successful response. */
export const ok = 'HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok'

/** Sends `text` on a new connection, and returns all that is received until it closes. */
export async function sendRaw(proxy: TestHttpListener, text: string): Promise<string> {
  const socket = proxy.client()
  socket.write(text, 'latin1')
  return readToEnd(socket)
}

/** Reads until the connection ends. It appends `reset` if the connection was reset. */
export function readToEnd(socket: Socket): Promise<string> {
  return new Promise((resolve) => {
    let received = ''
    socket.on('data', (chunk: Buffer) => (received += chunk.toString('latin1')))
    socket.once('end', () => {
      socket.end()
      resolve(received)
    })
    socket.once('error', (error: NodeJS.ErrnoException) => {
      resolve(`${received}${error.code === 'ECONNRESET' ? 'reset' : error.code}`)
    })
  })
}

/** Returns the status code of a raw response. */
export const statusOf = (response: string): number =>
  Number(/^HTTP\/1\.1 (\d{3}) /.exec(response)?.[1])

/** Builds a request head with `Connection: close` from a request line and further fields. */
export function get(...lines: readonly string[]): string {
  const [start = 'GET / HTTP/1.1', ...fields] = lines
  return [start, 'Host: web', 'Connection: close', ...fields, '', ''].join('\r\n')
}
