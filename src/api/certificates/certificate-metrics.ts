import type { CatalogReader } from '#mesh/catalog/types.ts'
import { ordersOf } from '#model/certificates/acme-order.ts'
import { certificatesOf } from '#model/certificates/certificate.ts'
import type { Metric } from '../server/exposition.ts'

/** The expiry of each certificate and, on managers, the failures of each order. */
export function certificateMetrics(catalog: CatalogReader): Metric[] {
  return [
    {
      name: 'meshd_certificate_expiry_timestamp_seconds',
      help: 'Unix time at which a certificate of the edge expires.',
      type: 'gauge',
      samples: certificatesOf(catalog).map(({ id, body }) => ({
        labels: { id, name: body.Names[0] ?? '', source: body.Source },
        value: body.NotAfterMs / 1000,
      })),
    },
    {
      name: 'meshd_acme_order_failures',
      help: 'Consecutive failures of the ACME order for a name.',
      type: 'gauge',
      samples: ordersOf(catalog).flatMap(({ body: { Name, Failure } }) =>
        Failure === undefined ? [] : [{ labels: { name: Name }, value: Failure.Count }],
      ),
    },
  ]
}
