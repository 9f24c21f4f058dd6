// Submits one message to a mail server.
import { once } from 'node:events'
import { connect, isIP } from 'node:net'
import { hostname } from 'node:os'
import { createTransport } from 'nodemailer'
import { assert } from '#mesh/base/assert.ts'
import { isLoopbackHost, parseMailUrl } from '#model/notify/mail-url.ts'
import type { NotifyReceiver } from '#model/notify/receiver.ts'
import { renderMail } from '../alerts/formats.ts'
import type { NotifyMessage } from '../alerts/message.ts'
import { explainCode } from './error-codes.ts'

/** The fields of nodemailer's errors. Their message may quote the URL. */
interface MailError {
  readonly code?: string
  /** The code of Node's own error, such as `ECONNREFUSED`. */
  readonly originalCode?: string
  /** The SMTP command that was refused, and the number of the reply. */
  readonly command?: string
  readonly responseCode?: number
  /** The text of the reply. It is never shown, because it may repeat an address or a login. */
  readonly response?: string
}

/**
 * Sends a message by SMTP. A password leaves the machine only over TLS with a verified certificate.
 * Without a password and without a CA, any offer of STARTTLS is taken unverified, as mail servers
 * do among themselves (RFC 7435).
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
  const { host, port, isImplicitTls, login, from, to, helo } = target
  const needsTls = isImplicitTls || CaPem !== undefined || (login !== null && !isLoopbackHost(host))

  // nodemailer would greet as [127.0.0.1], because it chooses the name before it connects.
  const connection = connect({ host, port, signal })
  try {
    await once(connection, 'connect')
    // A reset can arrive before nodemailer listens for errors.
    connection.on('error', () => {})

    const transport = createTransport({
      connection,
      name: helo || greetingName(hostname(), connection.localAddress ?? ''),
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
  } finally {
    connection.destroy()
  }
}

/** Returns the machine's name if it can be a public name, and else its address (RFC 5321 §4.1.4). */
export function greetingName(name: string, localAddress: string): string {
  const isPrivate = /^localhost\.|\.(?:local|localdomain|lan|home|internal|arpa)$/i.test(name)
  if (name.includes('.') && isIP(name) === 0 && !isPrivate) return name
  return isIP(localAddress) === 6 ? `[IPv6:${localAddress}]` : `[${localAddress}]`
}

const heloAdvice = 'add &helo=NAME to the URL, with a public name of this machine'

const refusedParts: Readonly<Record<string, string>> = {
  CONN: 'the connection',
  STARTTLS: 'STARTTLS, without which nothing is sent to it',
  'MAIL FROM': "the sender's address",
  'RCPT TO': "the recipient's address",
}

function describeFailure(error: MailError): string {
  const { code, originalCode = code, command = '', responseCode, response = '' } = error
  if (responseCode === undefined) {
    return originalCode === 'ECONNECTION'
      ? `the server closed the connection; if it refuses the greeting, ${heloAdvice}`
      : `the connection failed with ${explainCode(originalCode)}`
  }
  // RFC 4954 §6: 530 asks for a login, in reply to any command.
  if (responseCode === 530) return 'the server requires a login or TLS (530)'

  // The enhanced status code of RFC 3463, such as 5.7.1.
  const status = /^\d{3}[ -]([45]\.\d{1,3}\.\d{1,3})\b/.exec(response)?.[1]
  const codes = status === undefined ? responseCode : `${responseCode} ${status}`
  // Postfix delays its refusal of a greeting until it knows the recipient.
  if (/\b(?:EHLO|HELO)\b/i.test(`${command} ${response}`)) {
    return `the server refused the greeting (${codes}); ${heloAdvice}`
  }
  if (/relay(?:ing)? (?:access )?(?:denied|not permitted)|unable to relay/i.test(response)) {
    return `the server does not relay mail for this sender (${codes}); add a login to the URL, or allow the managers' addresses there`
  }
  const part = code === 'EAUTH' ? 'the login' : (refusedParts[command] ?? 'the message')
  return `the server refused ${part} (${codes})`
}
