import type { CatalogReader } from '#mesh/catalog/types.ts'
import { ordersOf } from './acme-order.ts'
import {
  certificatesFor,
  certificatesOf,
  isValidAt,
  isWorkingAt,
  type CertificateView,
} from './certificate.ts'
import { edgeKeysOf } from './edge-keys.ts'
import type { EdgeCertificate, EdgeCredentials, KeyPairPem } from '../edge/credentials.ts'

/**
 * Returns the certificate that the edge serves for a name. A valid one wins over one that is not,
 * and over one of a staging CA, even if it matches only by a wildcard.
 */
export function servedCertificate(
  catalog: CatalogReader,
  name: string,
  nowMs: number,
): CertificateView | undefined {
  const matching = certificatesFor(catalog, name)
  return (
    matching.find(({ body }) => isWorkingAt(body, nowMs)) ??
    matching.find(({ body }) => isValidAt(body, nowMs)) ??
    matching[0]
  )
}

/**
 * Derives what the ingress needs for TLS, from the catalog of a manager or a worker. Each name is
 * listed for one certificate only.
 *
 * @returns Null until the leader has generated the edge's keys.
 */
export function deriveCredentials(catalog: CatalogReader, nowMs: number): EdgeCredentials | null {
  const keys = edgeKeysOf(catalog)
  if (keys === undefined) return null

  const stored = certificatesOf(catalog)
  const certificates = stored.flatMap(({ id, body }) => {
    const names = body.Names.filter((name) => servedCertificate(catalog, name, nowMs)?.id === id)
    return names.length === 0 ? [] : [{ names, ...keyPair(body) }]
  })

  const httpChallenges: { token: string; keyAuthorization: string }[] = []
  const alpnChallenges: EdgeCertificate[] = []
  for (const { body } of ordersOf(catalog)) {
    const { Name, Challenge } = body
    if (Challenge?.Type === 'http-01') {
      httpChallenges.push({ token: Challenge.Token, keyAuthorization: Challenge.KeyAuthorization })
    } else if (Challenge?.Type === 'tls-alpn-01') {
      alpnChallenges.push({ names: [Name], ...keyPair(Challenge) })
    }
  }

  const ownDefault = stored.find(({ body }) => body.IsDefault === true)?.body
  const defaultCertificate = keyPair(ownDefault ?? keys.DefaultCertificate)
  const ticketKeys = keys.TicketKeys
  return { certificates, defaultCertificate, ticketKeys, httpChallenges, alpnChallenges }
}

const keyPair = (pair: { readonly ChainPem: string; readonly KeyPem: string }): KeyPairPem => ({
  chainPem: pair.ChainPem,
  keyPem: pair.KeyPem,
})
