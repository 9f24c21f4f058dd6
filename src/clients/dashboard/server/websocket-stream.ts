// Sends a stream of the cluster to the browser over a WebSocket (RFC 6455). A browser allows six HTTP/1.1
// connections to an origin for all its windows together, and WebSockets do not count against that limit.
import { hash } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { describeFailure, refusal } from './messages.ts'

/** The constant from which a server derives its answer to the client's key (RFC 6455 §1.3). */
const handshakeGuid = '258EAFA5-E914-47DA-95CA-C5AB0DC85B11'
const opcodes = { text: 1, binary: 2, close: 8 } as const
const finalFrameBit = 0x80
/** The largest payload of a frame with a 16-bit length. A longer chunk becomes several messages. */
const maxPayloadBytes = 0xffff

/** Opens the source of a stream, which must end when `signal` aborts. */
type StreamOpener = (signal: AbortSignal) => Promise<AsyncIterable<Buffer>>

/**
 * Accepts a WebSocket with the subprotocol that it asks for, and sends it the source until either ends.
 * An empty binary message says that the source is open, further binary messages are its bytes, and a
 * text message is its error.
 *
 * @throws ClientError 400 if the request is no WebSocket handshake.
 */
export function sendOverWebSocket(req: IncomingMessage, socket: Duplex, open: StreamOpener): void {
  socket.write(handshakeResponse(req))

  // The page sends no messages, so the browser's only frame is its close, and no frame is parsed.
  const closed = new AbortController()
  const close = (): void => closed.abort()
  socket.on('data', close).once('end', close).once('close', close)

  // The browser closes the connection, because a reset from here could discard the last messages.
  pipeline(framesOf(open, closed.signal), socket).catch(close)
}

function handshakeResponse({ headers }: IncomingMessage): string {
  const { 'sec-websocket-key': key, 'sec-websocket-protocol': protocol } = headers
  if (key === undefined || protocol === undefined) {
    throw refusal(400, 'bad-request', 'the request is no WebSocket handshake')
  }
  const lines = [
    'HTTP/1.1 101 Switching Protocols',
    'Connection: Upgrade',
    'Upgrade: websocket',
    `Sec-WebSocket-Accept: ${hash('sha1', key + handshakeGuid, 'base64')}`,
    `Sec-WebSocket-Protocol: ${protocol}`,
  ]
  return `${lines.join('\r\n')}\r\n\r\n`
}

async function* framesOf(open: StreamOpener, signal: AbortSignal): AsyncGenerator<Buffer> {
  try {
    const chunks = await open(signal)
    yield encodeFrame('binary')
    for await (const chunk of chunks) {
      for (let at = 0; at < chunk.length; at += maxPayloadBytes) {
        yield encodeFrame('binary', chunk.subarray(at, at + maxPayloadBytes))
      }
    }
  } catch (error) {
    const message = Buffer.from(describeFailure(error).body.message)
    if (!signal.aborted) yield encodeFrame('text', message.subarray(0, maxPayloadBytes))
  }
  yield encodeFrame('close')
}

/** Encodes a whole message as one frame (RFC 6455 §5.2). The length 126 announces a 16-bit length. */
function encodeFrame(kind: keyof typeof opcodes, payload: Buffer = Buffer.alloc(0)): Buffer {
  const { length } = payload
  const lengthBytes = length < 126 ? [length] : [126, length >> 8, length & 0xff]
  return Buffer.concat([Buffer.of(finalFrameBit | opcodes[kind], ...lengthBytes), payload])
}
