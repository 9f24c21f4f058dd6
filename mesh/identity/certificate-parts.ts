import { X509Certificate } from 'node:crypto'
import asn1 from 'node-forge/lib/asn1.js'
import { fromBytes, oids, type Der } from './der.ts'

/** The fields of a CA certificate that issuing needs and that `node:crypto` does not expose. */
export interface CertificateParts {
  /** The subject as encoded. Issued certificates must repeat it byte for byte as their issuer. */
  readonly subject: Der
  /** The subject key identifier, or null if the extension is absent. */
  readonly keyIdentifier: Uint8Array | null
  /** `pathLenConstraint`: how many intermediate CAs may follow. Null means no limit. */
  readonly pathLength: number | null
}

const versionTag = 0
const extensionsTag = 3

/**
 * Reads the fields from the certificate's DER (RFC 5280 §4.1).
 *
 * @throws Error if the ASN.1 structure is not that of a certificate.
 */
export function readCertificateParts(certificate: X509Certificate): CertificateParts {
  const [body] = children(fromBytes(certificate.raw))
  const fields = children(body)
  // The version field is absent in a v1 certificate. It is recognised by its context tag.
  const subject = fields[contextTag(fields[0]) === versionTag ? 5 : 4]
  if (subject === undefined) throw new Error('the certificate has no subject')
  const extensions = readExtensions(fields)
  const keyIdentifier = extensions.get(oids.subjectKeyIdentifier)
  return {
    subject,
    keyIdentifier: keyIdentifier === undefined ? null : contentOf(keyIdentifier),
    pathLength: pathLengthOf(extensions.get(oids.basicConstraints)),
  }
}

/** Returns the parsed value of each extension, keyed by OID. */
function readExtensions(fields: readonly Der[]): Map<string, Der> {
  const holder = fields.find((field) => contextTag(field) === extensionsTag)
  const [list] = children(holder)
  const extensions = new Map<string, Der>()
  for (const extension of children(list)) {
    const parts = children(extension)
    const [name] = parts
    const value = parts.at(-1)
    if (name === undefined || value === undefined) continue
    extensions.set(asn1.derToOid(binaryOf(name)), fromBytes(contentOf(value)))
  }
  return extensions
}

function pathLengthOf(constraints: Der | undefined): number | null {
  const length = constraints === undefined ? undefined : children(constraints)[1]
  if (length === undefined) return null
  return contentOf(length).reduce((value, byte) => value * 256 + byte, 0)
}

/** Returns the number of a context-specific tag, or null for any other class. */
function contextTag(item: Der | undefined): number | null {
  return item?.tagClass === asn1.Class.CONTEXT_SPECIFIC ? item.type : null
}

const children = (item: Der | undefined): readonly Der[] =>
  item !== undefined && Array.isArray(item.value) ? item.value : []

const binaryOf = (item: Der): string => (typeof item.value === 'string' ? item.value : '')

const contentOf = (item: Der): Uint8Array => Uint8Array.from(Buffer.from(binaryOf(item), 'latin1'))
