// Decides which names need an ACME order, and which orders and certificates are no longer needed.
import { isLocalhostName } from './localhost.ts'
import { isBackingOff } from './order-machine.ts'
import { hash32 } from '#mesh/base/hash.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { ordersOf, type AcmeOrder, type OrderView } from './acme-order.ts'
import {
  defaultDirectory,
  directoryOf,
  isStagingDirectory,
  type AcmeSettings,
} from '../edge/acme-settings.ts'
import {
  certificatesFor,
  certificatesNamed,
  certificatesOf,
  isFromStaging,
  isValidAt,
  isWorkingAt,
  wildcardOf,
  type CertificateView,
} from './certificate.ts'
import { servedCertificate } from './derive-credentials.ts'
import { accountVersionOf } from './edge-keys.ts'
import { plannedRenewalMs } from './renewal-info.ts'
import { servedEdgeOf } from '../cluster/edge-containers.ts'
import { edgeSettingsOf } from '../cluster/edge.ts'
import type { ClusterView } from '../observed.ts'
import { dataByName } from '../secrets/data-object.ts'

/** The certificates that the edge's routes need, and the settings for ordering them. */
export interface CertificateDemand {
  /** The edge's ACME settings, or null if ACME is off. */
  readonly acme: AcmeSettings | null
  /** The names for which routes request a certificate, in lower case. */
  readonly names: readonly string[]
}

/**
 * Returns the names for which routes request a certificate, with the ACME settings. A disabled edge
 * requests none.
 */
export const demandOf = (view: ClusterView): CertificateDemand => ({
  acme: edgeSettingsOf(view.catalog)?.Acme ?? null,
  names: servedEdgeOf(view)?.certificateNames ?? [],
})

/** The orders that the leader has to run, and the orders and certificates that it has to remove. */
export interface OrderPlan {
  /** The names whose order may run now, the most urgent first. */
  readonly due: readonly string[]
  /** Orders that are no longer needed. */
  readonly obsolete: readonly OrderView[]
  /** Certificates to remove. */
  readonly removals: readonly CertificateView[]
}

/** An own certificate is replaced through ACME this long before it expires. */
const ownMarginMs = 3600 * 1000
/**
 * Longest wait that is taken for a limit of the whole account, and pauses all new orders. Let's Encrypt
 * demands 36 s for that limit, and up to hours for those of one domain or one name.
 */
const maxAccountWaitMs = 60_000

const dnsName =
  /^(?:\*\.)?(?:[a-z\d](?:[a-z\d-]{0,61}[a-z\d])?\.)*[a-z\d](?:[a-z\d-]{0,61}[a-z\d])?$/
/**
 * Matches the names for which no public CA issues certificates: those of RFC 6761, RFC 6762 and RFC
 * 8375, and ICANN's private-use name.
 */
const privateName = /^(?:\*\.)?[^.]+$|\.(?:test|example|invalid|local|internal|home\.arpa)$/

/** Returns why no certificate can be ordered for a name, or null if one can. */
export function whyNotOrderable(name: string, acme: AcmeSettings | null): string | null {
  if (/:|\.\d+$/.test(name)) return 'certificates are not ordered for IP addresses'
  if (isLocalhostName(name)) return 'certificates are not ordered for localhost'
  if (name.length > 253 || !dnsName.test(name)) return 'a CA does not accept this as a DNS name'
  if (acme === null) return 'ACME is off; run meshctl edge enable --acme-email ADDRESS'
  if (directoryOf(acme) === defaultDirectory && privateName.test(name)) {
    return "Let's Encrypt issues certificates only for public names"
  }
  if (name.startsWith('*.') && acme.Dns === undefined) {
    return 'a wildcard needs DNS-01; run meshctl edge update --acme-dns PROVIDER'
  }
  return null
}

/** Lists the names that get a certificate of their own: those that no requested wildcard covers. */
export function orderableNames({ acme, names }: CertificateDemand): string[] {
  const orderable = new Set(names.filter((name) => whyNotOrderable(name, acme) === null))
  return [...orderable].filter((name) => !orderable.has(wildcardOf(name) ?? ''))
}

/** Whether a name gets no order, because a staging CA would replace its working certificate. */
export const isSparedFromStaging = (
  catalog: CatalogReader,
  name: string,
  acme: AcmeSettings | null,
  nowMs: number,
): boolean =>
  acme !== null &&
  isStagingDirectory(directoryOf(acme)) &&
  certificatesFor(catalog, name).some(({ body }) => isWorkingAt(body, nowMs))

/**
 * Hashes the ACME settings, and the versions of the account and of the credentials, so that a
 * change of any of them can be noticed.
 */
export function hashSettings(catalog: CatalogReader, acme: AcmeSettings): number {
  const secret = dataByName(catalog, 'secret', acme.Dns?.Secret ?? '')
  const binding = dataByName(catalog, 'secret', acme.EabSecret ?? '')
  const parts = [acme, secret?.id, accountVersionOf(catalog), ...(binding ? [binding.id] : [])]
  return hash32(JSON.stringify(parts))
}

/** Plans the orders and the clean-up. The caller limits how many of the due orders run at once. */
export function planOrders(
  catalog: CatalogReader,
  demand: CertificateDemand,
  nowMs: number,
): OrderPlan {
  const { acme } = demand
  const orders = new Map(ordersOf(catalog).map((order) => [order.body.Name, order]))
  const removals = findRemovals(catalog, demand.names, nowMs)
  if (acme === null) return { due: [], obsolete: [...orders.values()], removals }

  const directory = directoryOf(acme)
  const needsOrder = (name: string): boolean =>
    orders.get(name)?.body.IsForced === true ||
    !certificatesFor(catalog, name).some((one) => isSufficient(catalog, one, directory, nowMs))
  const needed = new Set(
    orderableNames(demand).filter(
      (name) => needsOrder(name) && !isSparedFromStaging(catalog, name, acme, nowMs),
    ),
  )

  // A failed order waits for its back-off, unless the settings have changed.
  const settingsHash = hashSettings(catalog, acme)
  const isPaused = [...orders.values()].some(
    ({ body: { Failure } }) =>
      Failure?.LimitedBy === directory &&
      isBackingOff(Failure, nowMs) &&
      Failure.RetryAtMs - Failure.AtMs <= maxAccountWaitMs,
  )
  const mayRun = (order: AcmeOrder | undefined): boolean => {
    if (isPaused && order?.Attempt === undefined) return false
    const failure = order?.Failure
    if (failure === undefined || !isBackingOff(failure, nowMs)) return true
    return failure.LimitedBy !== directory && failure.SettingsHash !== settingsHash
  }

  const due = [...needed]
    .filter((name) => mayRun(orders.get(name)?.body))
    .map((name) => ({ name, rank: urgency(catalog, name, orders.get(name)?.body) }))
    .sort((a, b) => a.rank - b.rank)
    .map(({ name }) => name)
  const obsolete = [...orders.values()].filter(({ body }) => !needed.has(body.Name))
  return { due, obsolete, removals }
}

/**
 * Whether a certificate makes a new order unnecessary. After a change of the CA, only the certificates
 * of a staging CA are replaced before they are due.
 */
function isSufficient(
  catalog: CatalogReader,
  certificate: CertificateView,
  directory: string,
  nowMs: number,
): boolean {
  const { body } = certificate
  if (body.Source === 'own') return isValidAt(body, nowMs) && nowMs < body.NotAfterMs - ownMarginMs
  if (isFromStaging(body) && !isStagingDirectory(directory)) return false
  return nowMs < plannedRenewalMs(catalog, certificate)
}

/** Lists the valid certificates that the edge serves and the leader renews. The CA is asked about only these. */
export function renewableCertificates(
  catalog: CatalogReader,
  demand: CertificateDemand,
  nowMs: number,
): CertificateView[] {
  const served = orderableNames(demand).flatMap(
    (name) => servedCertificate(catalog, name, nowMs) ?? [],
  )
  return [...new Set(served)].filter(({ body }) => body.Source !== 'own' && isValidAt(body, nowMs))
}

/**
 * Returns the sort key of a name's order, where lower is more urgent. Orders in progress come
 * first, then names without a certificate, renewals, and failed orders.
 */
function urgency(catalog: CatalogReader, name: string, order: AcmeOrder | undefined): number {
  if (order?.Attempt !== undefined) return 0
  if (order?.Failure !== undefined) return 2 + order.Failure.Count
  return certificatesFor(catalog, name).length === 0 ? 1 : 2
}

/**
 * Lists the ordered and imported certificates to remove. An unused certificate is kept until it
 * expires, so that a service that is deployed again does not count against the CA's rate limits. An
 * imported certificate also goes once all its names were ordered.
 */
function findRemovals(
  catalog: CatalogReader,
  names: readonly string[],
  nowMs: number,
): CertificateView[] {
  const managed = certificatesOf(catalog).filter(({ body }) => body.Source !== 'own')
  const isReplaced = ({ body, object }: CertificateView): boolean =>
    body.Source === 'imported' &&
    body.Names.every((name) =>
      certificatesNamed(catalog, name).some(
        (other) => other.body.Source === 'acme' && other.object.version > object.version,
      ),
    )
  const hasExpired = ({ body }: CertificateView): boolean => nowMs >= body.NotAfterMs
  // Usually none has, and the leader need not look up every name.
  if (!managed.some(hasExpired)) return managed.filter(isReplaced)

  const lastResorts = new Set(
    names.flatMap((name) => {
      const matching = certificatesFor(catalog, name)
      return matching.some(({ body }) => isValidAt(body, nowMs)) ? [] : matching
    }),
  )
  return managed.filter((one) => isReplaced(one) || (hasExpired(one) && !lastResorts.has(one)))
}
