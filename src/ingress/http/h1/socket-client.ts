import { on } from 'node:events'
import { validateHeaderName, validateHeaderValue } from 'node:http'
import type { Socket } from 'node:net'
import type { ServerRequest, ServerResponse } from '../../upstream/server-sockets.ts'
import { listFields, plainBody } from '../message/message.ts'
import { BodyReader } from './body-reader.ts'
import { HeadBuffer } from './head-buffer.ts'
import { ResponseParser } from './response-parser.ts'

/**
 * Sends one HTTP/1.1 request on a Node socket and returns its response, as a `SocketSender`. It
 * reads the response with the parsers for tasks, because Node's client refuses mistakes that
 * Traefik tolerates.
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
  if (socket.errored !== null) throw socket.errored
  return reader.end()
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

/** Collects one final response. Its methods throw if that is invalid, too large or incomplete. */
class ResponseReader {
  readonly #request: ServerRequest
  readonly #parser = new ResponseParser()
  readonly #headBuffer = new HeadBuffer()
  readonly #bodyReader = new BodyReader('tolerant')
  #head: Pick<ServerResponse, 'status' | 'fields'> | null = null
  #body = ''

  constructor(request: ServerRequest) {
    this.#request = request
    this.#beginHead()
  }

  /** Takes the next received bytes. Returns the response, or null while it is incomplete. */
  read(bytes: Buffer): ServerResponse | null {
    const { maxBodyBytes } = this.#request
    let from = 0
    while (this.#head === null) {
      const progress = this.#headBuffer.feed(bytes, from, bytes.length)
      if (progress === 'incomplete') return null
      if (progress !== 'complete') throw new Error(this.#parser.error)
      from = this.#headBuffer.endsAt
      if (this.#parser.isInterim) this.#beginHead()
      else this.#head = this.#beginBody()
    }

    if (maxBodyBytes === null) return { ...this.#head, body: '', isReusable: false }
    const reader = this.#bodyReader
    const end = reader.read(bytes, from, bytes.length)
    if (end === null) throw new Error('invalid chunked encoding')
    if (reader.dataBytes > maxBodyBytes) throw new Error('the response is too large')
    for (let at = 0; at < reader.ranges.length; at += 2) {
      this.#body += bytes.toString('latin1', reader.ranges[at], reader.ranges[at + 1])
    }
    if (!reader.isDone) return null
    const isInStep = end === bytes.length && !reader.isDoubtful && this.#head.status !== 101
    return { ...this.#head, body: this.#body, isReusable: isInStep && this.#parser.isKeepAlive }
  }

  /** Returns the response whose body the server has ended by closing the connection. */
  end(): ServerResponse {
    if (this.#head === null) throw new Error('the connection closed without a response')
    if (!this.#bodyReader.isCloseDelimited) throw new Error('the response is incomplete')
    return { ...this.#head, body: this.#body, isReusable: false }
  }

  #beginHead(): void {
    const { maxHeadBytes, method } = this.#request
    this.#parser.begin(maxHeadBytes, method === 'HEAD')
    this.#headBuffer.begin(this.#parser, maxHeadBytes)
  }

  #beginBody(): Pick<ServerResponse, 'status' | 'fields'> {
    const { status, framing } = this.#parser
    this.#bodyReader.begin(framing, plainBody)
    return { status, fields: listFields(this.#parser) }
  }
}
