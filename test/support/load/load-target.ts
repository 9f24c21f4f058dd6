/**
 * The program that tasks run in load tests. It responds with its pid and the size of the request
 * body, and echoes over WebSocket. On SIGTERM it completes the requests in progress.
 */
import { createHash } from 'node:crypto'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { createServer as createTcpServer, type Socket } from 'node:net'
import type { Duplex } from 'node:stream'

/** The command line that runs this program. */
export const loadTargetCommand: readonly string[] = [process.execPath, import.meta.filename]

const webSocketGuid = '258EAFA5-E914-47DA-95CA-C5AB0DC85B11'
const textFrame = 0x81
const closeFrame = 0x88
const goingAway = Buffer.from([0x03, 0xe9])

function serve(port: number, host: string): void {
  const unused = new Set<Socket>()
  const webSockets = new Set<Duplex>()
  let isStopping = false
  const http = createServer((request, response) => {
    unused.delete(request.socket)
    if (isStopping) response.setHeader('Connection', 'close')
    respond(request, response)
  })
  http.keepAliveTimeout = 75_000
  http.requestTimeout = 0
  // `http.Server.close` would close idle keep-alive connections without notice, so a TCP server
  // accepts.
  const server = createTcpServer({ allowHalfOpen: true }, (socket) => {
    unused.add(socket)
    socket.once('close', () => unused.delete(socket))
    http.emit('connection', socket)
  })
  http.on('upgrade', (request, socket) => {
    unused.delete(request.socket)
    webSockets.add(socket)
    socket.once('close', () => webSockets.delete(socket))
    echo(request, socket)
    if (isStopping) socket.write(frame(closeFrame, goingAway))
  })
  process.once('SIGTERM', () => {
    isStopping = true
    server.close()
    for (const socket of webSockets) socket.write(frame(closeFrame, goingAway))
    for (const socket of unused) socket.destroy()
  })
  server.listen(port, host)
}

function respond(request: IncomingMessage, response: ServerResponse): void {
  let received = 0
  request.on('data', (chunk: Buffer) => (received += chunk.length))
  request.once('end', () => response.end(`pid: ${process.pid}\nreceived: ${received}\n`))
}

/**
 * A minimal WebSocket echo (RFC 6455). It supports only the frames of up to 125 bytes that the
 * tests send.
 */
function echo(request: IncomingMessage, socket: Duplex): void {
  const key = `${request.headers['sec-websocket-key']}${webSocketGuid}`
  const accept = createHash('sha1').update(key).digest('base64')
  socket.write(
    'HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n' +
      `Sec-WebSocket-Accept: ${accept}\r\n\r\n`,
  )
  let read = Buffer.alloc(0)
  socket.on('error', () => socket.destroy())
  socket.on('end', () => socket.end())
  socket.on('data', (chunk: Buffer) => {
    read = Buffer.concat([read, chunk])
    for (;;) {
      const length = (read[1] ?? 0) & 0x7f
      if (read.length < 6 + length) return
      const mask = read.subarray(2, 6)
      const text = read.subarray(6, 6 + length).map((byte, at) => byte ^ (mask[at % 4] ?? 0))
      const isClose = read[0] === closeFrame
      read = read.subarray(6 + length)
      if (isClose) return void socket.end(frame(closeFrame, text))
      socket.write(frame(textFrame, text))
    }
  })
}

const frame = (kind: number, payload: Uint8Array): Buffer =>
  Buffer.concat([Buffer.from([kind, payload.length]), payload])

if (import.meta.main) serve(Number(process.env['PORT']), process.env['HOST'] ?? '127.0.0.1')
