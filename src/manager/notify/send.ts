// Sends one message: as a signed or plain POST request, or by e-mail.
import { createHmac, randomBytes } from 'node:crypto'
import { STATUS_CODES } from 'node:http'
import type { Clock } from '#mesh/base/clock.ts'
import type { NotifyReceiver, WebhookFormat } from '#model/notify/receiver.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import { requestUrl } from '#platform/runtime/http-request.ts'
import { renderMessage } from '../alerts/formats.ts'
import type { NotifyMessage } from '../alerts/message.ts'
import { explainCode } from './error-codes.ts'

/** The clock for a message's timeout, and a signal that abandons the request. */
export interface SendContext {
  readonly clock: Clock
  readonly signal?: AbortSignal
}

const timeoutMs = 15_000
const keyPrefix = 'whsec_'

/** Returns a new key, in the form that the libraries of Standard Webhooks take. */
export const generateSigningKey = (): string => keyPrefix + randomBytes(32).toString('base64')

/**
 * Sends a message. It never rejects.
 *
 * @returns Null if the receiver has accepted it, and otherwise the reason, which has no part of the URL.
 */
export async function sendMessage(
  receiver: NotifyReceiver,
  message: NotifyMessage,
  { clock, signal }: SendContext,
): Promise<string | null> {
  using limit = deadline(clock, timeoutMs, signal)
  try {
    const { Format } = receiver
    if (Format !== 'email') {
      return await post(receiver, Format, message, { clock, signal: limit.signal })
    }
    // Most daemons never need the SMTP library.
    return await (await import('./send-mail.ts')).sendMail(receiver, message, limit.signal)
  } catch (error) {
    if (limit.isExpired) return `no response in ${timeoutMs / 1000} s`
    // The message of an error may name the host, which can be the secret part of a URL.
    return `the request failed with ${explainCode((error as NodeJS.ErrnoException).code)}`
  }
}

/**
 * Posts a message to a webhook, and returns null for any 2xx status, or else the reason. It follows
 * no redirect, and reads no body.
 */
async function post(
  { Url, SigningKey, CaPem }: NotifyReceiver,
  format: WebhookFormat,
  message: NotifyMessage,
  { clock, signal }: Required<SendContext>,
): Promise<string | null> {
  const { headers, body, query = {} } = renderMessage(format, message)
  const id = message.events.at(-1)?.id ?? ''
  const signature = SigningKey && sign(SigningKey, id, body, clock.nowMs())
  const url = new URL(Url)
  for (const [name, value] of Object.entries(query)) url.searchParams.set(name, value)
  const options = {
    method: 'POST',
    headers: { ...headers, ...signature, connection: 'close' },
    signal,
    ...(CaPem !== undefined && { ca: CaPem }),
  }
  const { statusCode: status = 0 } = (await requestUrl(url.href, options, body)).destroy()
  if (status >= 200 && status < 300) return null
  return `the response was ${status} ${STATUS_CODES[status] ?? ''}`.trim()
}

/**
 * Returns the headers that sign a body with a symmetric key, by Standard Webhooks 1.0.0:
 * https://www.standardwebhooks.com.
 */
function sign(key: string, id: string, body: string, nowMs: number): Record<string, string> {
  const timestamp = String(Math.floor(nowMs / 1000))
  const hmac = createHmac('sha256', Buffer.from(key.slice(keyPrefix.length), 'base64'))
  return {
    'webhook-id': id,
    'webhook-timestamp': timestamp,
    'webhook-signature': `v1,${hmac.update(`${id}.${timestamp}.${body}`).digest('base64')}`,
  }
}
