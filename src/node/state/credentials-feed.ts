import type { Clock } from '#mesh/base/clock.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { deriveCredentials } from '#model/certificates/derive-credentials.ts'
import type { EdgeCredentials } from '#model/edge/credentials.ts'
import { orderKind, ordersOf } from '#model/certificates/acme-order.ts'
import { certificateKind } from '#model/certificates/certificate.ts'
import { edgeKeysKind } from '#model/certificates/edge-keys.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { challengesRecordKey } from '#wire/records.ts'
import { coalesce, type ClusterStore } from './cluster-store.ts'

export interface CredentialsFeedDeps {
  readonly node: Pick<MeshNode, 'publish' | 'watchCatalog'>
  readonly store: Pick<ClusterStore, 'view'>
  readonly clock: Clock
  /** Hands the credentials to the ingress. A promise resolves once it serves them. */
  readonly apply: (credentials: EdgeCredentials) => Promise<void> | void
}

const minIntervalMs = 200
/** The choice among certificates depends on the time, because they expire. */
const resyncPeriodMs = 60_000
const inputKinds = new Set([certificateKind, orderKind, edgeKeysKind])

/**
 * Keeps the ingress supplied with certificates, ticket keys and challenges from this node's copy of
 * the catalog, which needs no quorum. It then gossips the tokens of the challenges, for which the
 * leader waits.
 */
export function feedCredentials({ node, store, clock, apply }: CredentialsFeedDeps): Disposable {
  let current: EdgeCredentials | null = null
  let isStopped = false
  const update = async (): Promise<void> => {
    const { catalog } = store.view
    const credentials = isStopped ? null : deriveCredentials(catalog, clock.nowMs())
    if (credentials === null || jsonEqual(credentials, current)) return
    current = credentials
    const tokens = ordersOf(catalog).flatMap(({ body: { Challenge } }) =>
      Challenge === undefined || Challenge.Type === 'dns-01' ? [] : [Challenge.Token],
    )
    await apply(credentials)
    if (isStopped || current !== credentials) return
    node.publish(challengesRecordKey, tokens.length === 0 ? null : tokens)
  }
  const schedule = coalesce(clock, minIntervalMs, () => void update())
  const stops = [
    clock.every(resyncPeriodMs, schedule),
    node.watchCatalog(({ reset, upserts, removals }) => {
      if (reset || [...upserts, ...removals].some(({ kind }) => inputKinds.has(kind))) schedule()
    }),
  ]
  // At once, so that the ingress has its certificates before it opens the entry points.
  void update()
  return {
    [Symbol.dispose]: () => {
      isStopped = true
      for (const stop of stops) stop()
    },
  }
}
