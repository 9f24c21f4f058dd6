// The kind `renewal-info`: when the CA wants a certificate to be renewed (ARI, RFC 9773). It is no
// field of the certificate, because a write of that would reach every worker, and change its preference.
import { hash32 } from '#mesh/base/hash.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { deleteChange, getBody, newObject, putChange } from '../catalog-object.ts'
import { certificateKind, renewalTimeMs, type CertificateView } from './certificate.ts'

/** The catalog kind. An object has the id of its certificate. */
const kind = 'renewal-info'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    /** `Fingerprint` tells a certificate from its successor, which has the same id. */
    readonly 'renewal-info': { readonly Fingerprint: string; readonly RenewAtMs: number }
  }
}

/** The CA's `suggestedWindow` for a renewal, and its Retry-After (§4.2). */
export interface RenewalWindow {
  readonly startMs: number
  readonly endMs: number
  readonly retryAfterMs: number | null
}

const hourMs = 3600 * 1000
/** The wait between two requests about a certificate, and the bounds of a CA's own wait (§4.3). */
const defaultWaitMs = 6 * hourMs
const minWaitMs = 60_000
const maxWaitMs = 24 * hourMs
/** The share of the lifetime beyond which no CA can delay a renewal, so that a failure leaves time to act. */
const maxLifetimeShare = 5 / 6

/** Returns when a certificate is renewed: in the CA's window, or else after two thirds of its lifetime. */
export function plannedRenewalMs(catalog: CatalogReader, { id, body }: CertificateView): number {
  const info = getBody(catalog, kind, id)
  return info?.Fingerprint === body.Fingerprint ? info.RenewAtMs : renewalTimeMs(body)
}

/**
 * Returns the change that moves a certificate's renewal into the window, or none if it is there. The
 * fingerprint stands in for the random choice of §4.2, so that an unchanged window needs no write.
 */
export function followWindow(
  catalog: CatalogReader,
  certificate: CertificateView,
  { startMs, endMs }: RenewalWindow,
): Change[] {
  const { Fingerprint, NotBeforeMs, NotAfterMs } = certificate.body
  const chosenMs = startMs + (endMs - startMs) * (hash32(Fingerprint) / 2 ** 32)
  const latestMs = NotBeforeMs + (NotAfterMs - NotBeforeMs) * maxLifetimeShare
  const RenewAtMs = Math.floor(Math.min(chosenMs, latestMs))
  if (RenewAtMs === plannedRenewalMs(catalog, certificate)) return []

  const object = newObject(kind, certificate.id, { Fingerprint, RenewAtMs })
  return [putChange(object, catalog.get(kind, certificate.id)?.version)]
}

/**
 * Returns the wait until the CA is asked again about a certificate or its successor. After a window
 * that has begun it is at least an hour, so that a CA which calls every certificate due causes no flood of orders.
 *
 * @param window - Null if the CA has given none.
 */
export function waitAfterWindowMs(window: RenewalWindow | null, nowMs: number): number {
  const hasBegun = window !== null && window.startMs <= nowMs
  const wantedMs = window?.retryAfterMs ?? defaultWaitMs
  return Math.min(Math.max(wantedMs, hasBegun ? hourMs : minWaitMs), maxWaitMs)
}

/** Returns the changes that delete the information about removed certificates. */
export const deleteOrphanedInfo = (catalog: CatalogReader): Change[] =>
  catalog
    .list(kind)
    .filter(({ id }) => catalog.get(certificateKind, id) === undefined)
    .map(({ id, version }) => deleteChange(kind, id, version))
