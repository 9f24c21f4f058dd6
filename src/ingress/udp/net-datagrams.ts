import { createSocket, type Socket } from 'node:dgram'
import { isIPv6 } from 'node:net'
import { plainHost } from '../../../mesh/base/host-port.ts'
import type { Address, ListenSpec, Loop } from '../../io/loop.ts'
import { askable } from '../../io/node/node-socket.ts'
import type { DatagramHandler, DatagramLoop, DatagramSocket } from './datagram-loop.ts'

/** Waiting to be sent, per socket: the kernel takes datagrams at once, or its own queue is full. */
const queuedBytesLimit = 256 * 1024
/** Faults of one datagram, or of one answer that could not be delivered: the socket is as good as ever. */
const passing: ReadonlySet<string> = new Set(['EMSGSIZE', 'EPERM', 'EHOSTUNREACH', 'ENETUNREACH'])

/** Node connects and sends only once whoever asked for it has returned. */
type Beside = Pick<Loop, 'yieldToNode'>

/** UDP over `node:dgram`, beside either loop. */
export class NetDatagrams implements DatagramLoop {
  readonly #sockets = new Set<NetDatagramSocket>()
  readonly #beside: Beside

  constructor(beside: Beside) {
    this.#beside = beside
  }

  bind(spec: ListenSpec, handler: DatagramHandler): DatagramSocket {
    const socket = this.#open(spec.host, { reusePort: spec.reusePort })
    const made = this.#keep(socket, handler, false)
    const tellBound = (): void => {
      if (!made.isClosed) handler.onBound()
    }
    // Of a held socket Node says so before `bind` returns.
    socket.once('listening', () => process.nextTick(tellBound))
    bindTo(spec, socket)
    return made
  }

  connect(to: Address, handler: DatagramHandler): DatagramSocket {
    const socket = this.#open(to.host, {})
    const made = this.#keep(socket, handler, true)
    socket.once('connect', () => made.connected())
    socket.connect(to.port, to.host)
    this.#beside.yieldToNode()
    return made
  }

  stop(): void {
    for (const socket of this.#sockets) socket.close()
  }

  #open(host: string, more: { readonly reusePort?: boolean }): Socket {
    const type = isIPv6(host) ? 'udp6' : 'udp4'
    return createSocket({ ...more, type, ipv6Only: isIPv6(host), lookup })
  }

  #keep(socket: Socket, handler: DatagramHandler, isConnecting: boolean): NetDatagramSocket {
    const made = new NetDatagramSocket({ socket, beside: this.#beside }, handler, isConnecting)
    this.#sockets.add(made)
    socket.once('close', () => this.#sockets.delete(made))
    return made
  }
}

class NetDatagramSocket implements DatagramSocket {
  readonly #socket: Socket
  readonly #beside: Beside
  /** What was sent before the connection stood, which takes a turn; null once it does. */
  #early: Uint8Array[] | null
  #earlyBytes = 0
  isClosed = false

  constructor(
    { socket, beside }: { readonly socket: Socket; readonly beside: Beside },
    handler: DatagramHandler,
    isConnecting: boolean,
  ) {
    this.#socket = socket
    this.#beside = beside
    this.#early = isConnecting ? [] : null
    socket.on('message', (bytes, { address, port }) => {
      if (!this.isClosed) handler.onDatagram(bytes, { host: plainHost(address), port })
    })
    socket.on('error', (error: NodeJS.ErrnoException) => {
      const code = error.code ?? error.message
      if (this.isClosed || (passing.has(code) && error.syscall !== 'bind')) return
      this.close()
      handler.onFailed(code)
    })
  }

  connected(): void {
    const early = this.#early ?? []
    this.#early = null
    if (!this.isClosed) for (const bytes of early) this.#socket.send(bytes)
  }

  send(bytes: Uint8Array, to?: Address): boolean {
    if (this.isClosed) return false
    if (this.#early !== null) return this.#keep(this.#early, bytes)
    if (this.#socket.getSendQueueSize() + bytes.length > queuedBytesLimit) return false
    if (to === undefined) this.#socket.send(bytes)
    else {
      // Without a callback a failed send would be an error of the socket.
      this.#socket.send(bytes, to.port, to.host, () => {})
      this.#beside.yieldToNode()
    }
    return true
  }

  close(): void {
    if (this.isClosed) return
    this.isClosed = true
    this.#socket.close()
  }

  #keep(early: Uint8Array[], bytes: Uint8Array): boolean {
    if (this.#earlyBytes + bytes.length > queuedBytesLimit) return false
    this.#earlyBytes += bytes.length
    early.push(bytes)
    return true
  }
}

function bindTo({ host, port, boundFd }: ListenSpec, socket: Socket): void {
  const kernel = askable()
  const fd = boundFd === undefined ? null : (kernel?.duplicateBoundUdp(boundFd, port) ?? null)
  if (fd === null) socket.bind({ address: host, port, exclusive: true })
  else {
    socket.bind({ fd, exclusive: true })
    // Node has just allowed others to bind there, too.
    kernel?.disableReuseAddress(fd)
  }
}

/** Hosts are addresses already. One turn later all the same: nobody is called before `bind` returns. */
function lookup(
  host: string,
  _options: unknown,
  callback: (error: null, address: string, family: number) => void,
): void {
  process.nextTick(callback, null, host, isIPv6(host) ? 6 : 4)
}
