// Signs and posts one message.
import { createHmac, randomBytes } from 'node:crypto'
import { request as httpRequest, STATUS_CODES } from 'node:http'
import { request as httpsRequest } from 'node:https'
import { withTimeout, type Clock } from '#mesh/base/clock.ts'
import type { NotifyReceiver } from '#model/notify/receiver.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { renderMessage, type NotifyMessage, type RenderedMessage } from '../alerts/message.ts'

/** `signal` abandons the request. */
export interface SendContext {
  readonly clock: Clock
  readonly signal?: AbortSignal
}

const timeoutMs = 15_000
const keyPrefix = 'whsec_'

/** Returns a new key, in the form that the libraries of Standard Webhooks take. */
export const generateSigningKey = (): string => keyPrefix + randomBytes(32).toString('base64')

/**
 * Posts a message. It follows no redirect, and reads no body. It never rejects.
 *
 * @returns Null after a 2xx status, and otherwise the reason, which has no part of the URL.
 */
export async function sendMessage(
  receiver: NotifyReceiver,
  message: NotifyMessage,
  { clock, signal }: SendContext,
): Promise<string | null> {
  const { headers, body } = renderMessage(receiver.Format, message)
  const id = message.events.at(-1)?.id ?? ''
  const signature = receiver.SigningKey && sign(receiver.SigningKey, id, body, clock.nowMs())
  const ended = new AbortController()
  try {
    const signals = AbortSignal.any(signal ? [signal, ended.signal] : [ended.signal])
    const posted = post(receiver, { headers: { ...headers, ...signature }, body }, signals)
    const status = await withTimeout(clock, timeoutMs, posted, () => null)
    if (status === null) return `no response in ${timeoutMs / 1000} s`
    if (status >= 200 && status < 300) return null
    return `the response was ${status} ${STATUS_CODES[status] ?? ''}`.trim()
  } catch (error) {
    // The message of an error may name the host, which can be the secret part of a URL.
    const { code = 'unknown error' } = error as NodeJS.ErrnoException
    return `the request failed with ${code}`
  } finally {
    ended.abort()
  }
}

/** Standard Webhooks 1.0.0, with a symmetric key: https://www.standardwebhooks.com. */
function sign(key: string, id: string, body: string, nowMs: number): Record<string, string> {
  const timestamp = String(Math.floor(nowMs / 1000))
  const hmac = createHmac('sha256', Buffer.from(key.slice(keyPrefix.length), 'base64'))
  return {
    'webhook-id': id,
    'webhook-timestamp': timestamp,
    'webhook-signature': `v1,${hmac.update(`${id}.${timestamp}.${body}`).digest('base64')}`,
  }
}

/** Resolves with the status. Node turns the user and password of a URL into Basic authentication. */
function post(
  { Url, CaPem }: NotifyReceiver,
  { headers, body }: RenderedMessage,
  signal: AbortSignal,
): Promise<number> {
  const request = Url.startsWith('http:') ? httpRequest : httpsRequest
  const options = {
    method: 'POST',
    headers: { ...headers, 'user-agent': `meshd/${productVersion}`, connection: 'close' },
    signal,
    ...(CaPem !== undefined && { ca: CaPem }),
  }
  return new Promise((resolve, reject) => {
    request(Url, options, (response) => resolve(response.resume().statusCode ?? 0))
      .on('error', reject)
      .end(body)
  })
}
