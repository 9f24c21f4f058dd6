// A receiver of notifications, by default on loopback.
import assert from 'node:assert/strict'
import { createHmac } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type IncomingHttpHeaders, type RequestListener } from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import type { NotifyEvent, NotifyMessage } from '#manager/alerts/message.ts'

/** One request that the receiver has read. */
export interface WebhookRequest {
  readonly url: string
  readonly headers: IncomingHttpHeaders
  readonly body: string
}

export interface TestWebhook extends Disposable {
  readonly port: number
  /** Its path and its query contain `MARKER`. */
  readonly url: string
  readonly requests: WebhookRequest[]
  /** The status of the next responses. With null, there is none. */
  status: number | null
  /** The events of all requests, which must have the format `json`. */
  events(): NotifyEvent[]
}

/** Starts a receiver. The body of each response repeats the URL. */
export async function startWebhook(
  tls?: { cert: string; key: string },
  host = '127.0.0.1',
): Promise<TestWebhook> {
  const requests: WebhookRequest[] = []
  const handle: RequestListener = (req, res) => {
    void text(req).then((body) => {
      requests.push({ url: req.url ?? '', headers: req.headers, body })
      if (webhook.status !== null) res.writeHead(webhook.status, { location: req.url }).end(req.url)
    })
  }
  const server = tls ? createTlsServer(tls, handle) : createServer(handle)
  await once(server.listen(0, host), 'listening')
  const { port } = server.address() as AddressInfo
  const webhook: TestWebhook = {
    port,
    url: `${tls ? 'https://localhost' : `http://${host}`}:${port}/MARKER?token=MARKER`,
    requests,
    status: 200,
    events: () => requests.flatMap(({ body }) => (JSON.parse(body) as NotifyMessage).events),
    [Symbol.dispose]: () => server.close().closeAllConnections(),
  }
  return webhook
}

/** Checks a signature with the key in the output of `notify add`. */
export function assertSigned({ headers, body }: WebhookRequest, output: string): void {
  const key = Buffer.from(/whsec_(\S+)/.exec(output)?.[1] ?? '', 'base64')
  const signed = [headers['webhook-id'], headers['webhook-timestamp'], body].join('.')
  assert.equal(key.length, 32)
  const expected = createHmac('sha256', key).update(signed).digest('base64')
  assert.equal(headers['webhook-signature'], `v1,${expected}`)
}
