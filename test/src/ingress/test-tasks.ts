import { randomInt } from 'node:crypto'
import { once } from 'node:events'
import { createSocket, type Socket as UdpSocket } from 'node:dgram'
import { connect, createServer, isIPv6, type AddressInfo, type Server, type Socket } from 'node:net'

/** A UDP echo server and its `host:port`. */
export interface UdpTask {
  readonly socket: UdpSocket
  readonly address: string
}

/** Creates the servers that stand in for tasks, and client sockets. `close` ends them all. */
export class TestTasks {
  /** The servers and their accepted connections, by address. */
  readonly #servers = new Map<string, { readonly server: Server; readonly accepted: Socket[] }>()
  readonly #sockets = new Set<Socket>()
  readonly #udpSockets: UdpSocket[] = []

  /** Starts a task that passes each connection to `onSocket`. Returns its `host:port`. */
  async serve(onSocket: (socket: Socket) => void, port = 0): Promise<string> {
    const accepted: Socket[] = []
    const server = createServer({ allowHalfOpen: true }, (socket) => {
      this.#track(socket)
      accepted.push(socket)
      onSocket(socket)
    })
    server.listen(port, '127.0.0.1')
    await once(server, 'listening')
    const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
    this.#servers.set(address, { server, accepted })
    return address
  }

  /** Simulates SIGKILL: the task's connections are reset, and its port is closed. */
  kill(address: string): void {
    const task = this.#servers.get(address)
    task?.server.close()
    for (const socket of task?.accepted ?? []) socket.resetAndDestroy()
  }

  /** Starts a task that echoes its input until the client half-closes. */
  echo(): Promise<string> {
    return this.serve((socket) => socket.pipe(socket))
  }

  /** Starts a task that sends its name and closes. */
  named(name: string): Promise<string> {
    return this.serve((socket) => {
      socket.resume()
      socket.end(name)
    })
  }

  /** Starts a UDP task that replies with `name:` and the datagram. */
  async datagramEcho(name: string): Promise<UdpTask> {
    const socket = await this.datagramSocket('127.0.0.1')
    socket.on('message', (bytes, { address, port }) => {
      socket.send(Buffer.concat([Buffer.from(`${name}:`), bytes]), port, address)
    })
    return { socket, address: `127.0.0.1:${socket.address().port}` }
  }

  /** Opens a UDP socket on a free port. */
  async datagramSocket(host: string): Promise<UdpSocket> {
    const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4')
    socket.on('error', () => {})
    this.#udpSockets.push(socket)
    socket.bind(0, host)
    await once(socket, 'listening')
    return socket
  }

  client(host: string, port: number): Socket {
    const socket = connect({ host, port, allowHalfOpen: true })
    this.#track(socket)
    return socket
  }

  close(): void {
    for (const socket of this.#sockets) socket.destroy()
    for (const { server } of this.#servers.values()) server.close()
    for (const socket of this.#udpSockets) closeUdp(socket)
  }

  #track(socket: Socket): void {
    this.#sockets.add(socket)
    socket.on('error', () => {})
    socket.on('close', () => this.#sockets.delete(socket))
  }
}

/** Below the kernel's ephemeral range, which concurrent tests use all the time. */
const testPorts = { from: 20_000, count: 12_000 }
let portCursor = randomInt(testPorts.count)

/** Returns a port that is free on all IPv4 addresses, and a different one on each call. */
export async function freePort(): Promise<number> {
  for (let tries = 0; tries < testPorts.count; tries++) {
    const port = testPorts.from + (portCursor++ % testPorts.count)
    if (await isFree(port)) return port
  }
  throw new Error('no port is free')
}

async function isFree(port: number): Promise<boolean> {
  const probe = createServer().listen(port, '0.0.0.0')
  try {
    await once(probe, 'listening')
  } catch {
    return false
  }
  probe.close()
  await once(probe, 'close')
  return true
}

/** Reads until the peer's FIN. It rejects if the connection is reset. */
export function readAll(socket: Socket): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = []
    socket.on('data', (chunk: Buffer) => chunks.push(chunk))
    socket.once('end', () => resolve(Buffer.concat(chunks)))
    socket.once('error', reject)
    socket.once('close', () => reject(new Error('closed before its end')))
  })
}

/** Sends `text`, half-closes, and returns the entire response. */
export async function roundTrip(socket: Socket, text: string): Promise<string> {
  const response = readAll(socket)
  socket.end(text)
  return (await response).toString()
}

/** Resolves with `connected` and closes the socket, or resolves with the connect error's code. */
export function connectResult(socket: Socket): Promise<string | undefined> {
  return new Promise((resolve) => {
    socket.once('error', (error: NodeJS.ErrnoException) => resolve(error.code))
    socket.once('connect', () => {
      socket.destroy()
      resolve('connected')
    })
  })
}

/** Resolves with the code of the error that ends a connection, or with `closed`. */
export async function closeReason(socket: Socket): Promise<string | undefined> {
  return new Promise((resolve) => {
    socket.resume()
    socket.once('error', (error: NodeJS.ErrnoException) => resolve(error.code))
    socket.once('close', () => resolve('closed'))
  })
}

/** Closes a UDP socket that may already be closed. */
export function closeUdp(socket: UdpSocket): void {
  try {
    socket.close()
  } catch {
    // The socket is already closed.
  }
}

/** A UDP client that records the replies it receives. */
export class UdpClient {
  readonly #socket: UdpSocket
  readonly #to: { readonly host: string; readonly port: number }
  readonly received: string[] = []

  constructor(socket: UdpSocket, to: { readonly host: string; readonly port: number }) {
    this.#socket = socket
    this.#to = to
    socket.on('message', (bytes) => this.received.push(bytes.toString()))
  }

  get port(): number {
    return this.#socket.address().port
  }

  send(text: string | Buffer): void {
    this.#socket.send(text, this.#to.port, this.#to.host)
  }

  /** Sends `text` until a `datagramEcho` task replies, and returns that task's name. */
  async roundTrip(text: string): Promise<string> {
    const deadline = performance.now() + 15_000
    const isReply = (received: string): boolean => received.endsWith(`:${text}`)
    for (;;) {
      this.send(text)
      for (let at = 0; at < 20; at++) {
        await new Promise((resolve) => setTimeout(resolve, 10))
        const response = this.received.find(isReply)
        if (response !== undefined) return response.slice(0, response.length - text.length - 1)
      }
      if (performance.now() > deadline) throw new Error(`no reply to ${text}`)
    }
  }
}
