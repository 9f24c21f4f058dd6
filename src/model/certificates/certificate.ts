// The kind `certificate`: a key pair that the edge serves.
import type { CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import { deleteChange, memoize, newObject, putChange, typedBody } from '../catalog-object.ts'
import { isStagingDirectory } from '../edge/acme-settings.ts'

/** The catalog kind of the edge's certificates. */
export const certificateKind = 'certificate'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [certificateKind]: StoredCertificate
  }
}

/** A certificate chain with its private key, and what was read from the leaf when it was stored. */
export interface CertifiedKey {
  /** The certificate chain, with the leaf first. */
  readonly ChainPem: string
  readonly KeyPem: string
  /** DNS names in lower case, sorted. A name may start with `*.`. */
  readonly Names: readonly string[]
  readonly Issuer: string
  readonly NotBeforeMs: number
  readonly NotAfterMs: number
  /** SHA-256 of the leaf, as OpenSSL prints it. */
  readonly Fingerprint: string
}

/** Body of a catalog object of kind `certificate`. */
export interface StoredCertificate extends CertifiedKey {
  /**
   * Where the certificate came from. The leader renews and removes `acme` and `imported`
   * certificates, and never an operator's `own`.
   */
  readonly Source: 'own' | 'imported' | 'acme'
  /** The ACME directory that it was ordered from. */
  readonly Directory?: string
  /**
   * Whether it is the edge's default certificate, which is served instead of the self-signed
   * certificate.
   */
  readonly IsDefault?: boolean
}

/** A certificate in the catalog. */
export interface CertificateView {
  readonly id: string
  readonly body: StoredCertificate
  readonly object: StoredObject
}

const certificateView = memoize((object: StoredObject): CertificateView => {
  return { id: object.id, body: typedBody(certificateKind, object), object }
})

const rank = ({ body }: CertificateView): number => (body.Source === 'own' ? 0 : 1)

const sortCertificates = memoize((objects: readonly StoredObject[]) =>
  objects
    .map(certificateView)
    .sort((a, b) => rank(a) - rank(b) || b.object.version - a.object.version),
)

/** Lists the certificates by preference: own ones first, and then the one that was stored last. */
export const certificatesOf = (catalog: CatalogReader): readonly CertificateView[] =>
  sortCertificates(catalog.list(certificateKind))

const indexByName = memoize((certificates: readonly CertificateView[]) => {
  const index = new Map<string, CertificateView[]>()
  for (const certificate of certificates) {
    for (const name of certificate.body.Names) index.getOrInsert(name, []).push(certificate)
  }
  return index
})

/** Lists the certificates that have exactly this name, by preference. */
export const certificatesNamed = (
  catalog: CatalogReader,
  name: string,
): readonly CertificateView[] => indexByName(certificatesOf(catalog)).get(name) ?? []

/** Returns the wildcard that matches `name` (RFC 9525 §6.3), or null for a wildcard or one label. */
export function wildcardOf(name: string): string | null {
  const dot = name.indexOf('.')
  return dot < 0 || name.startsWith('*.') ? null : `*${name.slice(dot)}`
}

/** Lists the certificates that match a name, valid or not: exact ones, and then wildcards. */
export function certificatesFor(catalog: CatalogReader, name: string): readonly CertificateView[] {
  const wildcard = wildcardOf(name)
  const exact = certificatesNamed(catalog, name)
  return wildcard === null ? exact : [...exact, ...certificatesNamed(catalog, wildcard)]
}

/**
 * How long before the start of its validity a certificate is already used, because the node's clock
 * may be behind the CA's.
 */
const clockSkewMs = 5 * 60_000

/** Whether `nowMs` is in the certificate's validity period. */
export const isValidAt = ({ NotBeforeMs, NotAfterMs }: CertifiedKey, nowMs: number): boolean =>
  NotBeforeMs - clockSkewMs <= nowMs && nowMs < NotAfterMs

/** Whether a certificate is from a staging CA. An imported certificate has only its issuer to tell. */
export const isFromStaging = ({
  Directory = '',
  Issuer = '',
}: Partial<Pick<StoredCertificate, 'Directory' | 'Issuer'>>): boolean =>
  isStagingDirectory(Directory) || Issuer.includes('(STAGING)')

/** Whether clients may accept a certificate: it is valid, and not from a staging CA. */
export const isWorkingAt = (certificate: StoredCertificate, nowMs: number): boolean =>
  isValidAt(certificate, nowMs) && !isFromStaging(certificate)

/** Returns the time at which two thirds of the lifetime have passed. */
export const renewalTimeMs = ({ NotBeforeMs, NotAfterMs }: CertifiedKey): number =>
  NotBeforeMs + Math.floor(((NotAfterMs - NotBeforeMs) * 2) / 3)

/** Builds the change that stores a certificate. It replaces one with the same source and names. */
export function putCertificate(
  catalog: CatalogReader,
  certificate: StoredCertificate,
  newId: string,
): { readonly id: string; readonly change: Change } {
  const { Source, Names } = certificate
  const previous = certificatesNamed(catalog, Names[0] ?? '').find(
    ({ body }) => body.Source === Source && body.Names.join() === Names.join(),
  )
  const id = previous?.id ?? newId
  const object = newObject(certificateKind, id, certificate)
  return { id, change: putChange(object, previous?.object.version) }
}

/** Builds the change that removes a certificate, unless it was replaced meanwhile. */
export const deleteCertificate = ({ id, object }: CertificateView): Change =>
  deleteChange(certificateKind, id, object.version)
