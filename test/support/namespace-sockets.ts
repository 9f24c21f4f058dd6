import { spawn, type ChildProcess } from 'node:child_process'
import { createSocket, Socket as DatagramSocket } from 'node:dgram'
import { connect, Socket } from 'node:net'

interface SocketRequest {
  readonly id: number
  readonly kind: 'tcp' | 'udp'
  readonly from: string
  readonly host: string
  readonly port: number
}

interface SocketReply {
  readonly id: number
  /** Null on success. The socket is then attached to the message. */
  readonly error: string | null
}

type Handle = Socket | DatagramSocket

/**
 * Opens sockets in another network namespace for use in this process. A child process inside the
 * namespace opens them and passes the descriptors, so a test can use ordinary Node code on them.
 */
export class NamespaceSockets implements AsyncDisposable {
  readonly #child: ChildProcess
  readonly #waiting = new Map<number, PromiseWithResolvers<Handle>>()
  readonly #handles = new Set<Handle>()
  #lastId = 0

  /** @param prefix - The command that enters the namespace. */
  constructor(prefix: readonly string[]) {
    const [file, ...args] = [...prefix, process.execPath, import.meta.filename]
    this.#child = spawn(file, args, { stdio: ['ignore', 'inherit', 'inherit', 'ipc'] })
    this.#child.on('message', (message, handle) =>
      this.#onReply(message as SocketReply, handle as Handle),
    )
    this.#child.once('exit', () => {
      for (const { reject } of this.#waiting.values()) reject(new Error('the child process exited'))
    })
  }

  /** Connects from the address `from`. Rejects if the connection fails or takes more than 3 s. */
  async connect(to: { from: string; host: string; port: number }): Promise<Socket> {
    return (await this.#request({ kind: 'tcp', ...to })) as Socket
  }

  /** A UDP socket bound to `from`. */
  async datagrams(from: string): Promise<DatagramSocket> {
    return (await this.#request({ kind: 'udp', from, host: '', port: 0 })) as DatagramSocket
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const handle of this.#handles) {
      if (handle instanceof Socket) handle.destroy()
      else handle.close()
    }
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) return
    const exited = new Promise((resolve) => this.#child.once('exit', resolve))
    this.#child.kill('SIGKILL')
    await exited
  }

  #request(request: Omit<SocketRequest, 'id'>): Promise<Handle> {
    const id = ++this.#lastId
    const waiting = Promise.withResolvers<Handle>()
    this.#waiting.set(id, waiting)
    this.#child.send({ id, ...request } satisfies SocketRequest)
    return waiting.promise
  }

  #onReply({ id, error }: SocketReply, handle: Handle): void {
    const waiting = this.#waiting.get(id)
    this.#waiting.delete(id)
    if (error !== null) return waiting?.reject(new Error(error))
    this.#handles.add(handle)
    handle.on('error', () => {})
    handle.once('close', () => this.#handles.delete(handle))
    waiting?.resolve(handle)
  }
}

/** The main function of the child process. */
function serve(): void {
  process.on('message', (message) => {
    const request = message as SocketRequest
    const reply = (error: string | null, handle?: Handle): void => {
      process.send?.({ id: request.id, error } satisfies SocketReply, handle, () => {
        // Node closes a TCP socket that it has sent. A UDP socket would go on receiving here.
        if (handle instanceof DatagramSocket) handle.close()
      })
    }
    if (request.kind === 'tcp') openConnection(request, reply)
    else openDatagrams(request, reply)
  })
}

type Reply = (error: string | null, handle?: Handle) => void

function openConnection({ from, host, port }: SocketRequest, reply: Reply): void {
  const socket = connect({ host, port, localAddress: from, timeout: 3000 })
  // Data from the peer must stay in the socket until the parent reads it.
  socket.pause()
  socket.once('timeout', () => socket.destroy(new Error(`timed out connecting to ${host}:${port}`)))
  socket.once('error', (error) => reply(error.message))
  socket.once('connect', () => {
    socket.setTimeout(0)
    reply(null, socket)
  })
}

function openDatagrams({ from }: SocketRequest, reply: Reply): void {
  const socket = createSocket('udp4')
  socket.once('error', (error) => reply(error.message))
  socket.bind({ address: from }, () => reply(null, socket))
}

if (import.meta.main) serve()
