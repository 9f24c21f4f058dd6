// A client of the dashboard's server and of the watch stream, without a browser.
import assert from 'node:assert/strict'
import { on, once } from 'node:events'
import { request, type IncomingMessage } from 'node:http'
import { text } from 'node:stream/consumers'
import type { WatchEvent } from '#model/cluster/watch.ts'

/** A request to the dashboard. One with a body is a POST of that body as JSON. */
export interface DashboardCall {
  readonly method?: string
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: unknown
}

/** Sends requests to the port of a printed address. */
export class DashboardSession {
  readonly #address: URL
  #session = ''

  constructor(address: string) {
    this.#address = new URL(address)
  }

  /** Exchanges the token of the address, and returns the status. */
  async signIn(): Promise<number> {
    const Token = this.#address.hash.replace('#token=', '')
    const { status, body } = await this.call('/session', { body: { Token } })
    if (status === 200) this.#session = (JSON.parse(body) as { Session: string }).Session
    return status
  }

  /** Resolves when the head of the response has arrived. `path` is sent as it is. */
  async open(path: string, call: DashboardCall = {}): Promise<IncomingMessage> {
    const { body, method = body === undefined ? 'GET' : 'POST' } = call
    const { hostname, port } = this.#address
    const common = { authorization: `Bearer ${this.#session}`, 'content-type': 'application/json' }
    const headers = { ...common, ...call.headers }
    const req = request({ hostname, port, path, method, headers, agent: false })
    const [res] = (await once(req.end(JSON.stringify(body)), 'response')) as [IncomingMessage]
    return res
  }

  async call(path: string, call: DashboardCall = {}) {
    const res = await this.open(path, call)
    return { status: res.statusCode ?? 0, headers: res.headers, body: await text(res) }
  }

  /** Yields the bytes of a stream, and throws its error. */
  async *stream(path: string): AsyncGenerator<Buffer, void> {
    const socket = new WebSocket(`ws://${this.#address.host}${path}`, this.#session)
    socket.binaryType = 'arraybuffer'
    try {
      for await (const [event] of on(socket, 'message', { close: ['close'] })) {
        const { data } = event as MessageEvent<ArrayBuffer | string>
        if (typeof data === 'string') throw new Error(data)
        yield Buffer.from(data)
      }
    } finally {
      socket.close()
    }
  }

  /** Opens the watch stream. */
  watch(): AsyncGenerator<WatchMessage, void> {
    return parseWatch(this.stream('/api/mesh/watch'))
  }

  /** Returns the status of a WebSocket handshake with these further header fields. */
  async handshake(path: string, fields: Readonly<Record<string, string>>): Promise<number> {
    const { hostname, port } = this.#address
    const headers = {
      connection: 'Upgrade',
      upgrade: 'websocket',
      'sec-websocket-key': Buffer.alloc(16).toString('base64'),
      'sec-websocket-protocol': this.#session,
      ...fields,
    }
    const req = request({ hostname, port, path, headers, agent: false }).end()
    const [res] = (await Promise.race([once(req, 'response'), once(req, 'upgrade')])) as [
      IncomingMessage,
    ]
    res.socket.destroy()
    return res.statusCode ?? 0
  }
}

/** One message of the watch stream. The name of a comment is its text. */
export interface WatchMessage {
  readonly name: string
  readonly data: WatchEvent
}

/** Parses the watch stream, at the pace of the caller. */
export function readWatch(res: IncomingMessage): AsyncGenerator<WatchMessage, void> {
  assert.equal(res.headers['content-type'], 'text/event-stream')
  return parseWatch(res)
}

async function* parseWatch(chunks: AsyncIterable<Buffer>): AsyncGenerator<WatchMessage, void> {
  const decoder = new TextDecoder()
  let rest = ''
  for await (const chunk of chunks) {
    const messages = `${rest}${decoder.decode(chunk, { stream: true })}`.split('\n\n')
    rest = messages.pop() ?? ''
    for (const message of messages) {
      const [, name = message, json = '{}'] = /^event: (\w+)\ndata: (.*)$/.exec(message) ?? []
      yield { name, data: JSON.parse(json) as WatchEvent }
    }
  }
}

/** Returns the next message that is not a heartbeat. */
export async function nextEvent(stream: ReturnType<typeof readWatch>): Promise<WatchMessage> {
  for (;;) {
    const { value } = await stream.next()
    assert.ok(value, 'the stream ended')
    if (value.name !== ': heartbeat') return value
  }
}
