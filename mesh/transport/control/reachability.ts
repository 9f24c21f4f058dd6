// The reachability check of a join. The joining node replies with a nonce on each of its ports, and
// the manager probes them before it admits the node. This finds closed firewalls and wrong addresses.

import { createSocket, type Socket as UdpSocket } from 'node:dgram'
import { once } from 'node:events'
import { connect, createServer, isIP, type Server, type Socket } from 'node:net'
import { parseHostPort, type HostPort } from '../../base/host-port.ts'
import { bindUdp, dualStackHost, listenOrThrow } from '../local-address.ts'

/**
 * Time limit for probing one port. It allows for two lost SYNs, which are retransmitted after 1 s
 * and 3 s (RFC 6298).
 */
const probeTimeoutMs = 4000
const udpResendMs = 250

/** A protocol and address, as in a firewall rule. */
export interface PortAddress {
  readonly protocol: 'tcp' | 'udp'
  /** `host:port`. */
  readonly address: string
}

/** Checks that `port` replies with `nonce`. Returns the reason for failure, or null. */
export function probePort(port: PortAddress, nonce: string): Promise<string | null> {
  return port.protocol === 'tcp' ? probeTcp(port.address, nonce) : probeUdp(port.address, nonce)
}

/** Checks that a TCP connection to `address` succeeds. Returns the reason for failure, or null. */
export async function probeTcpConnect(
  address: string,
  localAddress?: string,
): Promise<string | null> {
  const reason = await probeTcp(address, '', localAddress)
  // The server has accepted the connection, and has reset it before this process saw the connection open.
  return reason === 'ECONNRESET' ? null : reason
}

/** The result of a probe that timed out. */
export const noResponse = 'no response'

/**
 * Starts the timer that fails a probe with `no response`. After a pause of this process, timers run
 * before sockets are read, so the failure waits for one more read.
 */
const startProbeTimeout = (resolve: (reason: string) => void): NodeJS.Timeout =>
  setTimeout(() => setImmediate(resolve, noResponse), probeTimeoutMs)

function probeTcp(address: string, nonce: string, localAddress?: string): Promise<string | null> {
  const target = parseHostPort(address)
  if (target === null) return Promise.resolve('not an address')
  const { promise, resolve } = Promise.withResolvers<string | null>()
  const socket = connect({ ...target, localAddress })
  let received = ''
  const timer = startProbeTimeout(resolve)
  const check = (): void => {
    if (received.startsWith(nonce)) resolve(null)
    else if (received.length >= nonce.length) resolve('another program uses the port')
  }
  socket.once('connect', check)
  socket.on('data', (data) => {
    received = (received + data.toString('latin1')).slice(0, 1024)
    check()
  })
  socket.once('error', (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message))
  socket.once('end', () => resolve('another program uses the port'))
  return promise.finally(() => {
    clearTimeout(timer)
    socket.destroy()
  })
}

function probeUdp(address: string, nonce: string): Promise<string | null> {
  const target = parseHostPort(address)
  if (target === null) return Promise.resolve('not an address')
  const { promise, resolve } = Promise.withResolvers<string | null>()
  const socket = createSocket(isIP(target.host) === 6 ? 'udp6' : 'udp4')
  // A failed DNS lookup goes to this callback. Other errors are emitted on the socket.
  const send = (): void => socket.send(nonce, target.port, target.host, () => {})
  const timer = startProbeTimeout(resolve)
  const resend = setInterval(send, udpResendMs)
  socket.on('message', (packet) => {
    if (packet.toString('latin1') === nonce) resolve(null)
  })
  socket.once('error', (error) => resolve(error.message))
  send()
  return promise.finally(() => {
    clearTimeout(timer)
    clearInterval(resend)
    socket.close()
  })
}

/** The ports of a joining node. */
export interface ResponderOptions {
  readonly host: string
  readonly tcpPorts: readonly number[]
  readonly udpPort: number
  /** Another TCP port, which may be on another address. */
  readonly dataPath?: HostPort
  /** A random value that no other program at this address could send. */
  readonly nonce: string
}

/**
 * Most concurrent connections on each TCP port of the responder. The responder runs for a few
 * seconds and expects one manager.
 */
const maxConnections = 64

/**
 * Binds a joining node's ports and replies on each with the nonce, until it is disposed. This also
 * detects ports that are already in use.
 *
 * @throws MeshError `transport/cannot-listen`.
 */
export async function startReachabilityResponder(
  options: ResponderOptions,
): Promise<AsyncDisposable> {
  await using scope = new AsyncDisposableStack()
  for (const port of options.tcpPorts) scope.use(await respondOnTcp(options, port))
  const { dataPath } = options
  if (dataPath) scope.use(await respondOnTcp({ ...options, ...dataPath }, dataPath.port))
  for (const socket of await bindUdp({ host: options.host, port: options.udpPort })) {
    respondOnUdp(scope.use(socket), options.nonce)
  }
  return scope.move()
}

async function respondOnTcp({ host, nonce }: ResponderOptions, port: number) {
  const sockets = new Set<Socket>()
  const server: Server = createServer((socket) => {
    sockets.add(socket)
    socket.once('close', () => sockets.delete(socket))
    socket.on('error', () => socket.destroy())
    socket.end(nonce)
  })
  server.maxConnections = maxConnections
  server.listen({ host: dualStackHost(host), port })
  await listenOrThrow(once(server, 'listening'), { protocol: 'tcp', host, port })
  return {
    async [Symbol.asyncDispose]() {
      const closed = once(server, 'close')
      server.close()
      for (const socket of sockets) socket.destroy()
      await closed
    },
  }
}

function respondOnUdp(socket: UdpSocket, nonce: string): void {
  // The reply is never longer than the request, so it is useless for traffic amplification.
  socket.on('message', (packet, from) => {
    if (packet.length >= nonce.length) socket.send(nonce, from.port, from.address)
  })
  socket.on('error', () => {})
}
