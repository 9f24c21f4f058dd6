// Submits one message to a mail server.
import { createTransport } from 'nodemailer'
import { assert } from '#mesh/base/assert.ts'
import { isLoopbackHost, parseMailUrl } from '#model/notify/mail-url.ts'
import type { NotifyReceiver } from '#model/notify/receiver.ts'
import { renderMail } from '../alerts/formats.ts'
import type { NotifyMessage } from '../alerts/message.ts'
import { explainCode } from './error-codes.ts'

/** The fields of nodemailer's errors that quote neither the URL nor the server. */
interface MailError {
  readonly code?: string
  /** The code of Node's own error, such as `ECONNREFUSED`. */
  readonly originalCode?: string
  /** The SMTP command that was refused, and the number of the reply. */
  readonly command?: string
  readonly responseCode?: number
}

/**
 * A password leaves the machine only over TLS with a verified certificate. Without one, and without a CA,
 * any offer of STARTTLS is taken unverified, as mail servers do among themselves (RFC 7435).
 *
 * @returns Null once the server has accepted the message, and otherwise the reason.
 * @throws The abort of `signal`.
 */
export async function sendMail(
  { Url, CaPem }: NotifyReceiver,
  message: NotifyMessage,
  signal: AbortSignal,
): Promise<string | null> {
  const target = parseMailUrl(new URL(Url))
  assert('host' in target, 'the API has checked the URL')
  const { host, port, isImplicitTls, login, from, to } = target
  const needsTls = isImplicitTls || CaPem !== undefined || (login !== null && !isLoopbackHost(host))
  const transport = createTransport({
    host,
    port,
    secure: isImplicitTls,
    requireTLS: needsTls,
    // Postfix offers STARTTLS even if it cannot load its certificate, and then replies with 454.
    opportunisticTLS: !needsTls,
    tls: { rejectUnauthorized: needsTls, ...(CaPem !== undefined && { ca: CaPem }) },
    // Otherwise the login is skipped if the server offers no AUTH, and a sample proves nothing about it.
    ...(login && { auth: login, forceAuth: true }),
  })
  try {
    await transport.sendMail({
      ...renderMail(message),
      from: { name: 'meshd', address: from },
      to: { name: '', address: to },
      // A mailbox can drop a repeated message by this id. RFC 3834 keeps automatic replies away.
      messageId: `<${message.events.at(-1)?.id}.${message.cluster}@${from.split('@')[1]}>`,
      headers: { 'Auto-Submitted': 'auto-generated' },
      signal,
    })
    return null
  } catch (error) {
    signal.throwIfAborted()
    return describeFailure(error as MailError)
  }
}

const refusedParts: Readonly<Record<string, string>> = {
  STARTTLS: 'STARTTLS, without which nothing is sent to it',
  'MAIL FROM': "the sender's address",
  'RCPT TO': "the recipient's address",
}

function describeFailure({ code, originalCode, command = '', responseCode }: MailError): string {
  if (responseCode === undefined)
    return `the connection failed with ${explainCode(originalCode ?? code)}`
  // RFC 4954 §6: 530 asks for a login, in reply to any command.
  if (responseCode === 530) return 'the server requires a login or TLS (530)'
  const part = code === 'EAUTH' ? 'the login' : (refusedParts[command] ?? 'the message')
  return `the server refused ${part} (${responseCode})`
}
