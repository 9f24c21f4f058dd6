// Builders for the DER values (ITU-T X.690) that a certificate needs, on top of node-forge's ASN.1
// codec. Keys, signatures and verification are left to `node:crypto`.
import type forge from 'node-forge'
// The rest of the library is ten times as large, and every ingress thread would load it.
import asn1 from 'node-forge/lib/asn1.js'

/** An ASN.1 value. */
export type Der = forge.asn1.Asn1

const { Class, Type } = asn1

/** Object identifiers of the name attributes and extensions in our certificates. */
export const oids = {
  extensionRequest: '1.2.840.113549.1.9.14',
  commonName: '2.5.4.3',
  organization: '2.5.4.10',
  organizationalUnit: '2.5.4.11',
  subjectKeyIdentifier: '2.5.29.14',
  keyUsage: '2.5.29.15',
  subjectAltName: '2.5.29.17',
  basicConstraints: '2.5.29.19',
  authorityKeyIdentifier: '2.5.29.35',
  extendedKeyUsage: '2.5.29.37',
  acmeIdentifier: '1.3.6.1.5.5.7.1.31',
  serverAuth: '1.3.6.1.5.5.7.3.1',
  clientAuth: '1.3.6.1.5.5.7.3.2',
} as const

const binary = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1')

const primitive = (type: forge.asn1.Type, bytes: Uint8Array): Der =>
  asn1.create(Class.UNIVERSAL, type, false, binary(bytes))

export const sequence = (...items: Der[]): Der =>
  asn1.create(Class.UNIVERSAL, Type.SEQUENCE, true, items)

/** A SET. The items are not sorted, so pass them in DER order. */
export const set = (...items: Der[]): Der => asn1.create(Class.UNIVERSAL, Type.SET, true, items)

/** An OBJECT IDENTIFIER from its dotted form, such as `2.5.4.3`. */
export const oid = (dotted: string): Der =>
  asn1.create(Class.UNIVERSAL, Type.OID, false, asn1.oidToDer(dotted).getBytes())

/** An INTEGER from big-endian two's-complement bytes. */
export const integer = (bytes: Uint8Array): Der => primitive(Type.INTEGER, bytes)

/** A BOOLEAN. DER encodes true as 0xff. */
export const boolean = (value: boolean): Der =>
  primitive(Type.BOOLEAN, Uint8Array.of(value ? 0xff : 0))

export const nullValue = (): Der => primitive(Type.NULL, new Uint8Array(0))

/** An OCTET STRING. */
export const octets = (bytes: Uint8Array): Der => primitive(Type.OCTETSTRING, bytes)

/** A BIT STRING. The lowest `unusedBits` of the last byte are not part of it. */
export const bits = (bytes: Uint8Array, unusedBits = 0): Der =>
  primitive(Type.BITSTRING, Uint8Array.of(unusedBits, ...bytes))

/** A UTF8String. */
export const utf8 = (text: string): Der => primitive(Type.UTF8, Buffer.from(text, 'utf8'))

/** An EXPLICIT context-specific tag around other values. */
export const tagged = (tag: number, ...items: Der[]): Der => inContext(tag, true, items)

/** An IMPLICIT context-specific tag on primitive content. */
export const taggedBytes = (tag: number, bytes: Uint8Array): Der =>
  inContext(tag, false, binary(bytes))

function inContext(tag: number, isConstructed: boolean, value: Der[] | string): Der {
  // forge's enum lists only universal types, but a context tag can be any small number.
  // oxlint-disable-next-line typescript/no-unsafe-enum-assignment
  return asn1.create(Class.CONTEXT_SPECIFIC, tag, isConstructed, value)
}

/**
 * Encodes a time as UTCTime before 2050, and as GeneralizedTime from then on (RFC 5280 §4.1.2.5).
 */
export function time(atMs: number): Der {
  const date = new Date(atMs)
  const isGeneralized = date.getUTCFullYear() >= 2050
  const type = isGeneralized ? Type.GENERALIZEDTIME : Type.UTCTIME
  const text = isGeneralized ? asn1.dateToGeneralizedTime(date) : asn1.dateToUtcTime(date)
  return asn1.create(Class.UNIVERSAL, type, false, text)
}

/** An extension that a verifier must know to accept the certificate (RFC 5280 §4.2). */
export const criticalExtension = (id: string, value: Der): Der =>
  sequence(oid(id), boolean(true), octets(toBytes(value)))

/** An extension that a verifier may ignore. */
export const nonCriticalExtension = (id: string, value: Der): Der =>
  sequence(oid(id), octets(toBytes(value)))

/** A subjectAltName extension of `dNSName` entries (RFC 5280 §4.2.1.6). */
export function dnsNamesExtension(names: readonly string[]): Der {
  const entries = names.map((name) => taggedBytes(2, Buffer.from(name)))
  return nonCriticalExtension(oids.subjectAltName, sequence(...entries))
}

/** Parses encoded DER, such as a key exported by `node:crypto`. */
export const fromBytes = (der: Uint8Array): Der => asn1.fromDer(binary(der))

/** Encodes a value as DER. */
export const toBytes = (item: Der): Uint8Array =>
  Uint8Array.from(Buffer.from(asn1.toDer(item).getBytes(), 'latin1'))
