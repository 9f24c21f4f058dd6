import { X509Certificate } from 'node:crypto'
import { canonicalIp } from '#mesh/base/ip-address.ts'
import type { ClientCertificateMiddleware } from '#model/edge/middleware.ts'
import type { ClientTls } from '#platform/io/byte-stream.ts'
import { ascii } from '../http/message/char-classes.ts'
import { FieldName } from '../http/message/editable-fields.ts'
import type { MiddlewareStep } from './middleware-step.ts'

const pemName = new FieldName('X-Forwarded-Tls-Client-Cert')
const infoName = new FieldName('X-Forwarded-Tls-Client-Cert-Info')

/**
 * Traefik's `passtlsclientcert`: passes the client's certificate and a summary of it to the task,
 * in two header fields. The task takes both fields for the edge's own, so a trusted proxy's values
 * are removed too: a tunnel passes on whatever its visitors send.
 */
export function passClientCertificate(config: ClientCertificateMiddleware): MiddlewareStep {
  const hasInfo = config.subject.length + config.issuer.length + config.details.length > 0
  const encode = ({ certificates }: ClientTls): (readonly [FieldName, Uint8Array])[] => {
    const fields: [FieldName, Uint8Array][] = []
    const join = (format: (der: Uint8Array) => string): string => certificates.map(format).join(',')
    if (config.hasPem) {
      fields.push([pemName, ascii(join((der) => Buffer.from(der).toString('base64')))])
    }
    if (hasInfo) fields.push([infoName, ascii(escapeQuery(join((der) => summarize(der, config))))])
    return fields
  }
  const byConnection = new WeakMap<ClientTls, ReturnType<typeof encode>>()
  return {
    onRequest({ tls, fields }) {
      fields.remove(pemName)
      fields.remove(infoName)
      if (tls === null || tls.certificates.length === 0) return null
      for (const [name, value] of byConnection.getOrInsertComputed(tls, encode)) {
        fields.add(name, value)
      }
      return null
    },
  }
}

/** Percent-encodes text for a URL's query, like Go's `url.QueryEscape`. */
const escapeQuery = (text: string): string =>
  encodeURIComponent(text.toWellFormed())
    .replaceAll(/[!'()*]/g, (char) => `%${char.charCodeAt(0).toString(16).toUpperCase()}`)
    .replaceAll('%20', '+')

function summarize(der: Uint8Array, config: ClientCertificateMiddleware): string {
  const certificate = new X509Certificate(der)
  const { subject, issuer } = certificate.toLegacyObject()
  const { serialNumber, validFromDate, validToDate, subjectAltName = '' } = certificate
  const details = {
    SerialNumber: serialNumber.replace(/[\dA-F]+/i, (digits) => String(BigInt(`0x${digits}`))),
    NB: String(validFromDate.getTime() / 1000),
    NA: String(validToDate.getTime() / 1000),
    SAN: alternativeNamesOf(subjectAltName).join(','),
  }
  return [
    ['Subject', formatName(subject, config.subject)],
    ['Issuer', formatName(issuer, config.issuer)],
    ...config.details.map((name) => [name, details[name]]),
  ]
    .flatMap(([name, value]) => (value ? `${name}="${value}"` : []))
    .join(';')
}

/**
 * Formats the chosen attributes of a distinguished name, as in `O=…,CN=…`. Like Go, it keeps only
 * the last common name and the last serial number.
 */
function formatName(name: object | undefined, attributes: readonly string[]): string {
  const values = (name ?? {}) as Readonly<Record<string, string | string[] | undefined>>
  return attributes
    .flatMap((attribute) => {
      const all = [values[attribute === 'SN' ? 'serialNumber' : attribute] ?? []].flat()
      const retained = attribute === 'CN' || attribute === 'SN' ? all.slice(-1) : all
      return retained.flatMap((value) => (value === '' ? [] : `${attribute}=${value}`))
    })
    .join(',')
}

/**
 * Matches one `kind:value` entry of a certificate's `subjectAltName`. Node writes a value as a JSON
 * string if it has a comma or a quote.
 */
const alternativeName = /(?:^|, )([^:,]+):("(?:[^"\\]|\\.)*"|[^,]*)/g

function alternativeNamesOf(text: string): string[] {
  const byKind = Map.groupBy(text.matchAll(alternativeName), ([, kind]) => kind)
  return ['DNS', 'email', 'IP Address', 'URI'].flatMap((kind) =>
    (byKind.get(kind) ?? []).map(([, , value = '']) => {
      if (kind === 'IP Address') return canonicalIp(value.toLowerCase()) ?? value
      return value.startsWith('"') ? (JSON.parse(value) as string) : value
    }),
  )
}
