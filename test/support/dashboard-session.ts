// A client of the dashboard's server and of the watch stream, without a browser.
import assert from 'node:assert/strict'
import { once } from 'node:events'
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
}

/** One message of the watch stream. The name of a comment is its text. */
export interface WatchMessage {
  readonly name: string
  readonly data: WatchEvent
}

/** Parses the watch stream, at the pace of the caller. */
export async function* readWatch(res: IncomingMessage): AsyncGenerator<WatchMessage, void> {
  assert.equal(res.headers['content-type'], 'text/event-stream')
  let rest = ''
  for await (const chunk of res.setEncoding('utf8')) {
    const messages = `${rest}${String(chunk)}`.split('\n\n')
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
