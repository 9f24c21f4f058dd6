// Finds out for whom a request to a private entry point was made. A tunnel on the node connects from a
// private address, and only its header fields show that it brings the internet's requests.
import { ascii, latin1 } from '../http/message/char-classes.ts'
import { forwardedAddressOf, type DownstreamPeer } from '../http/message/forwarding.ts'
import { field } from '../http/message/known-headers.ts'
import { indexOfField, type HeaderFields } from '../http/message/message.ts'

const forwardingCodes: ReadonlySet<number> = new Set([
  field.forwarded,
  field.via,
  field.xForwardedFor,
  field.xForwardedHost,
  field.xForwardedOther,
  field.xForwardedPort,
  field.xForwardedPrefix,
  field.xForwardedProto,
  field.xForwardedServer,
  field.xOriginalForwardedFor,
  field.xRealIp,
])
/** The codes of the fields whose value is a list of addresses. */
const addressCodes: ReadonlySet<number> = new Set([
  field.xForwardedFor,
  field.xOriginalForwardedFor,
  field.xRealIp,
])
/** Finds the `for` parameters of Forwarded (RFC 7239 §5.2). It ignores quoting, so that a client's open quote hides none. */
const forPattern = /(?:^|[,;])\s*for="?([^",;]*)/gi
const vendorNames = ['cf-connecting-ip', 'true-client-ip'].map(ascii)

/** Whether a request has a header field that only a proxy adds. */
export function isForwarded(fields: HeaderFields): boolean {
  for (let index = 0; index < fields.fieldCount; index++) {
    if (forwardingCodes.has(fields.code(index))) return true
  }
  return vendorNames.some((name) => indexOfField(fields, name) >= 0)
}

/**
 * Whether a trusted proxy has made a request for an admitted client, which is the first hop of X-Forwarded-For.
 * Every later hop must be a trusted proxy: any other may be a tunnel, whatever its own address.
 *
 * A proxy sets some forwarding fields, and passes on the client's own values of the others. So no field may name
 * anyone but an admitted client or a trusted proxy.
 */
export function isForAdmittedClient(
  fields: HeaderFields,
  { isTrusted, trustedProxies }: DownstreamPeer,
  isAdmitted: (client: string) => boolean,
): boolean {
  if (!isTrusted) return false

  const hops: string[] = []
  for (let index = 0; index < fields.fieldCount; index++) {
    const clients = clientsNamedBy(fields, index)
    if (fields.code(index) === field.xForwardedFor) hops.push(...clients)
    else if (!clients.every((it) => isAdmitted(it) || trustedProxies.has(it))) return false
  }

  const [first, ...proxies] = hops
  return first !== undefined && isAdmitted(first) && proxies.every((it) => trustedProxies.has(it))
}

/** Lists the clients and proxies that one field names. They need not be addresses. */
function clientsNamedBy(fields: HeaderFields, index: number): string[] {
  const code = fields.code(index)
  const isList =
    addressCodes.has(code) ||
    vendorNames.some((name) =>
      fields.equalsIgnoreCase(fields.nameFrom(index), fields.nameTo(index), name),
    )
  if (!isList && code !== field.forwarded) return []

  const value = latin1(fields.bytes, fields.valueFrom(index), fields.valueTo(index))
  const names = isList
    ? value.split(',')
    : Array.from(value.matchAll(forPattern), ([, name = '']) => name)
  return names.map(forwardedAddressOf)
}
