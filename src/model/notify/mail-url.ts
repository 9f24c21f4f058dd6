// The URL of a receiver that gets e-mail: `smtp://USER:PASSWORD@HOST:PORT?to=ADDRESS&from=ADDRESS`.
import { isLoopbackIp } from '#mesh/base/ip-address.ts'
import { orNull, type Cause } from '#mesh/base/mesh-error.ts'

/** Where and how a message is submitted. */
export interface MailTarget {
  /** The SMTP server's name or IP address. An IPv6 address has no brackets. */
  readonly host: string
  readonly port: number
  /** The connection begins with TLS (RFC 8314), and not with STARTTLS. */
  readonly isImplicitTls: boolean
  readonly login: { readonly user: string; readonly pass: string } | null
  readonly from: string
  readonly to: string
  /** The name with which to greet the server, or empty for the default. */
  readonly helo: string
}

/** The parts of a parsed `URL`. */
type UrlParts = Readonly<
  Record<
    'protocol' | 'username' | 'password' | 'hostname' | 'port' | 'pathname' | 'search' | 'hash',
    string
  >
>

const form = 'write it as smtp://USER:PASSWORD@HOST:PORT?to=ADDRESS'
const parameters = new Set(['to', 'from', 'helo'])
const address = /^[\w.!#$%&'*+/=?^`{|}~-]+@[\w.-]+$/

/** Whether the scheme is `smtp` or `smtps`. */
export const isMailUrl = ({ protocol }: UrlParts): boolean => /^smtps?:$/.test(protocol)

/**
 * Reads a URL for which `isMailUrl` holds. Its user and password must be valid percent-encoding.
 * The cause of a refusal quotes no part of the URL.
 */
export function parseMailUrl(url: UrlParts): MailTarget | Required<Cause> {
  const query = orNull(() => parseQuery(url.search))
  const names = query?.map(([name]) => name) ?? []
  const hasRest = url.pathname.length > 1 || url.hash !== ''
  const hasUnknownParameter = names.some((it) => !parameters.has(it))
  if (!query || !url.hostname || hasRest || hasUnknownParameter) {
    const why = 'it must have a host, no path, and no other parameters than to, from and helo'
    return { why, hint: `${form}; in a password, write / ? # and % as %2F %3F %23 and %25` }
  }

  const valueOf = (name: string): string =>
    query.flatMap(([key, value]) => (key === name ? value : [])).join(',')
  const to = valueOf('to')
  const user = decodeURIComponent(url.username)
  const from = valueOf('from') || (address.test(user) ? user : to)
  if (to.includes(',')) {
    const hint = 'add a receiver for each address, so that a failure of one affects no other'
    return { why: 'it has more than one recipient', hint }
  }
  if (!address.test(to) || !address.test(from)) {
    return {
      why: `its parameter ${address.test(to) ? 'from' : 'to'} is not an address`,
      hint: form,
    }
  }

  if ((user === '') !== (url.password === '')) {
    return { why: 'it needs both a user and a password, or neither', hint: form }
  }
  const helo = valueOf('helo')
  if (!/^(?:[a-z\d.-]{0,253}|\[[\w.:]+\])$/i.test(helo)) {
    return { why: 'its parameter helo is not a host name', hint: 'write it as helo=n1.example.com' }
  }

  const isImplicitTls = url.protocol === 'smtps:'
  return {
    host: withoutBrackets(url.hostname),
    port: Number(url.port) || (isImplicitTls ? 465 : 587),
    isImplicitTls,
    login: user === '' ? null : { user, pass: decodeURIComponent(url.password) },
    from,
    to,
    helo,
  }
}

/**
 * Splits a query string into its names and decoded values. `URLSearchParams` would turn the `+` of
 * `ops+alerts@example.com` into a space.
 */
const parseQuery = (search: string): (readonly [name: string, value: string])[] =>
  [...search.slice(1).matchAll(/([^&=]+)=?([^&]*)/g)].map(([, name = '', value = '']) => [
    name,
    decodeURIComponent(value),
  ])

/** Whether a host, with or without brackets, is the sender's own machine. */
export const isLoopbackHost = (host: string): boolean =>
  host === 'localhost' || isLoopbackIp(withoutBrackets(host))

const withoutBrackets = (host: string): string => host.replace(/^\[|\]$/g, '')
