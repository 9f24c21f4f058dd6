// What operators see of certificates and orders. It names each field, so no key can get into it.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { ApiHealth } from '../health.ts'
import { formatRfc3339 } from '../formats/rfc3339.ts'
import { orderFor, type AcmeOrder } from './acme-order.ts'
import {
  certificatesOf,
  isValidAt,
  type CertificateView,
  type StoredCertificate,
} from './certificate.ts'
import { servedCertificate } from './derive-credentials.ts'
import {
  isSparedFromStaging,
  orderableNames,
  whyNotOrderable,
  type CertificateDemand,
} from './order-plan.ts'
import { plannedRenewalMs } from './renewal-info.ts'

/**
 * What the API reports about a certificate, or about a requested name that has none. Times are RFC
 * 3339.
 */
export interface CertificateReport {
  /** The certificate's id. Empty for a name without a certificate. */
  readonly ID: string
  readonly Names: readonly string[]
  /**
   * Where the certificate came from. `self-signed`: the name has no certificate, and gets the
   * default certificate.
   */
  readonly Source: StoredCertificate['Source'] | 'self-signed'
  /**
   * The state of the certificate or of its order. `unused`: no route requests it, so it is not
   * renewed. `none`: it cannot be ordered.
   */
  readonly Status:
    | 'valid'
    | 'renewing'
    | 'unused'
    | 'expired'
    | 'not yet valid'
    | 'ordering'
    | 'failed'
    | 'none'
  /** The names that routes request and that `cert renew` orders for it. */
  readonly OrderedNames: readonly string[]
  readonly IsDefault?: true | undefined
  /** The type of its key, such as `P-384` or `RSA-2048`. The API adds it, because it is read from the chain. */
  readonly KeyType?: string
  readonly Issuer?: string
  readonly NotBefore?: string
  readonly NotAfter?: string
  readonly RenewAt?: string
  readonly Fingerprint?: string
  readonly LastError?: string
  readonly LastErrorAt?: string
  readonly NextAttemptAt?: string | undefined
  /** The certificate chain. Only in the report of a single certificate. */
  readonly ChainPem?: string
}

/** A report with the verdict of the doctor's rules. */
export interface JudgedCertificate extends CertificateReport {
  readonly Health: ApiHealth
}

const stagingReason =
  'a staging CA replaces no working certificate; see meshctl edge update --acme-directory'

/** Reports every certificate, and every requested name that none matches, sorted by name. */
export function reportCertificates(
  catalog: CatalogReader,
  demand: CertificateDemand,
  nowMs: number,
): CertificateReport[] {
  const orderable = new Set(orderableNames(demand))
  const byCertificate = Map.groupBy(
    demand.names,
    (name) => servedCertificate(catalog, name, nowMs)?.id,
  )

  const stored = certificatesOf(catalog).map((certificate): CertificateReport => {
    const names = byCertificate.get(certificate.id) ?? []
    const isSpared = (name: string): boolean =>
      isSparedFromStaging(catalog, name, demand.acme, nowMs)
    const OrderedNames = names.filter((name) => orderable.has(name) && !isSpared(name))
    const orders = OrderedNames.flatMap((name) => orderFor(catalog, name)?.body ?? [])
    const Status = statusOf(certificate.body, names.length > 0, orders.length > 0, nowMs)
    const report = { ...describe(certificate), Status, OrderedNames, ...describeFailure(orders) }
    if (certificate.body.Source === 'own' || names[0] === undefined) return report
    if (OrderedNames.length > 0) {
      return { ...report, RenewAt: formatRfc3339(plannedRenewalMs(catalog, certificate)) }
    }
    const why =
      whyNotOrderable(names[0], demand.acme) ?? (isSpared(names[0]) ? stagingReason : null)
    return why === null ? report : { ...report, LastError: `it will not be renewed: ${why}` }
  })

  // The requested names that no certificate matches.
  const missing = (byCertificate.get(undefined) ?? []).flatMap((name): CertificateReport[] => {
    const report = { ID: '', Names: [name], Source: 'self-signed' } as const
    const why = whyNotOrderable(name, demand.acme)
    if (why !== null) return [{ ...report, Status: 'none', OrderedNames: [], LastError: why }]
    // The order for its wildcard is reported instead.
    if (!orderable.has(name)) return []
    const order = orderFor(catalog, name)?.body
    const Status = nowMs < (order?.Failure?.RetryAtMs ?? 0) ? 'failed' : 'ordering'
    return [{ ...report, Status, OrderedNames: [name], ...describeFailure(order ? [order] : []) }]
  })

  const sortKey = ({ Names }: CertificateReport): string => Names[0] ?? ''
  return [...stored, ...missing].sort((a, b) => (sortKey(a) < sortKey(b) ? -1 : 1))
}

function statusOf(
  certificate: StoredCertificate,
  isRequested: boolean,
  hasOrder: boolean,
  nowMs: number,
): CertificateReport['Status'] {
  if (nowMs >= certificate.NotAfterMs) return 'expired'
  if (!isValidAt(certificate, nowMs)) return 'not yet valid'
  if (hasOrder) return 'renewing'
  return isRequested || certificate.Source === 'own' ? 'valid' : 'unused'
}

const describe = ({
  id,
  body,
}: CertificateView): Omit<CertificateReport, 'Status' | 'OrderedNames'> => ({
  ID: id,
  Names: body.Names,
  Source: body.Source,
  IsDefault: body.IsDefault || undefined,
  Issuer: body.Issuer,
  NotBefore: formatRfc3339(body.NotBeforeMs),
  NotAfter: formatRfc3339(body.NotAfterMs),
  Fingerprint: body.Fingerprint,
})

function describeFailure(
  orders: readonly AcmeOrder[],
): Pick<CertificateReport, 'LastError' | 'LastErrorAt' | 'NextAttemptAt'> {
  const failure = orders.find(({ Failure }) => Failure !== undefined)?.Failure
  if (failure === undefined) return {}
  return {
    LastError: failure.Message,
    LastErrorAt: formatRfc3339(failure.AtMs),
    NextAttemptAt: failure.RetryAtMs > 0 ? formatRfc3339(failure.RetryAtMs) : undefined,
  }
}
