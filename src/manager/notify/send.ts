// Signs and posts one message.
import { createHmac, randomBytes } from 'node:crypto'
import { STATUS_CODES } from 'node:http'
import type { Clock } from '#mesh/base/clock.ts'
import type { NotifyReceiver } from '#model/notify/receiver.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import { requestUrl } from '#platform/runtime/http-request.ts'
import { renderMessage, type NotifyMessage } from '../alerts/message.ts'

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
  using limit = deadline(clock, timeoutMs, signal)
  try {
    const options = {
      method: 'POST',
      headers: { ...headers, ...signature, connection: 'close' },
      signal: limit.signal,
      ...(receiver.CaPem !== undefined && { ca: receiver.CaPem }),
    }
    const { statusCode: status = 0 } = (await requestUrl(receiver.Url, options, body)).destroy()
    if (status >= 200 && status < 300) return null
    return `the response was ${status} ${STATUS_CODES[status] ?? ''}`.trim()
  } catch (error) {
    if (limit.isExpired) return `no response in ${timeoutMs / 1000} s`
    // The message of an error may name the host, which can be the secret part of a URL.
    const { code = 'unknown error' } = error as NodeJS.ErrnoException
    return `the request failed with ${code}`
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
