import { on } from 'node:events'
import { validateHeaderName, validateHeaderValue } from 'node:http'
import type { Socket } from 'node:net'
import type { ServerRequest, ServerResponse } from '../../upstream/health-checker.ts'
import { listFields } from '../message/message.ts'
import { HeadBuffer } from './head-buffer.ts'
import { ResponseParser } from './response-parser.ts'

const maxHeadBytes = 1024 * 1024

/**
 * Sends the request of a health check on a Node socket, and returns the head of the response. It uses
 * the parser for tasks, because Node's client refuses mistakes that Traefik tolerates.
 */
export async function sendOnSocket(
  socket: Socket,
  request: ServerRequest,
): Promise<ServerResponse> {
  const reader = new ResponseReader(request)
  if (!socket.destroyed) {
    const events = on(socket, 'data', { signal: request.signal, close: ['end', 'close'] })
    socket.write(encodeHead(request), 'latin1')
    for await (const [bytes] of events) {
      const response = reader.read(bytes as Buffer)
      if (response !== null) return response
    }
  }
  throw socket.errored ?? new Error('the connection closed without a response')
}

/**
 * Encodes the request line and the fields.
 *
 * @throws Error if a configured part has a character that would end it.
 */
function encodeHead({ method, target, fields }: ServerRequest): string {
  validateHeaderName(method)
  if (!/^[!-\xff]+$/.test(target)) throw new Error('the path has unescaped characters')
  const lines = fields.map(([name, value]) => {
    validateHeaderName(name)
    validateHeaderValue(name, value)
    return `${name}: ${value}\r\n`
  })
  return `${method} ${target} HTTP/1.1\r\n${lines.join('')}\r\n`
}

/** Reads the head of the final response. */
class ResponseReader {
  readonly #request: ServerRequest
  readonly #parser = new ResponseParser()
  readonly #headBuffer = new HeadBuffer()

  constructor(request: ServerRequest) {
    this.#request = request
    this.#beginHead()
  }

  /** Takes the next received bytes. Returns null while the head is incomplete, and throws if it is invalid. */
  read(bytes: Buffer): ServerResponse | null {
    const parser = this.#parser
    for (let from = 0; ; this.#beginHead()) {
      const progress = this.#headBuffer.feed(bytes, from, bytes.length)
      if (progress === 'incomplete') return null
      if (progress !== 'complete') throw new Error(parser.error)
      if (!parser.isInterim) return { status: parser.status, fields: listFields(parser) }
      from = this.#headBuffer.endsAt
    }
  }

  #beginHead(): void {
    const { method } = this.#request
    this.#parser.begin(maxHeadBytes, method === 'HEAD')
    this.#headBuffer.begin(this.#parser, maxHeadBytes)
  }
}
