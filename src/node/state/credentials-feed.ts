import type { Clock } from '#mesh/base/clock.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { deriveCredentials } from '#model/certificates/derive-credentials.ts'
import type { EdgeCredentials } from '#model/edge/credentials.ts'
import { orderKind, ordersOf } from '#model/certificates/acme-order.ts'
import { certificateKind } from '#model/certificates/certificate.ts'
import { edgeKeysKind } from '#model/certificates/edge-keys.ts'
import { isLeftOutOfEdge } from '#model/cluster/edge-nodes.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { challengesRecordKey } from '#wire/records.ts'
import { coalesce, type ClusterStore } from './cluster-store.ts'

export interface CredentialsFeedDeps {
  readonly node: Pick<MeshNode, 'self' | 'isCurrent' | 'publish' | 'watchCatalog'>
  readonly store: Pick<ClusterStore, 'view'>
  readonly clock: Clock
  /** Hands the credentials to the ingress, or takes them away with null. A promise resolves once it serves them. */
  readonly apply: (credentials: EdgeCredentials | null) => Promise<void> | void
}

const minIntervalMs = 200
/**
 * Interval at which the credentials are derived again without a change of the catalog. The choice
 * among certificates depends on the time, because they expire.
 */
const resyncPeriodMs = 60_000
const inputKinds = new Set([certificateKind, orderKind, edgeKeysKind, 'edge', 'node'])

/**
 * Keeps the ingress supplied with certificates, ticket keys and challenges from this node's copy of
 * the catalog, which needs no quorum. It then gossips the tokens of the challenges, for which the
 * leader waits. The ingress of a node that does not serve the edge gets none, even on a manager.
 */
export function feedCredentials({ node, store, clock, apply }: CredentialsFeedDeps): Disposable {
  let current: EdgeCredentials | null | undefined
  let isStopped = false

  const update = async (): Promise<void> => {
    const { catalog } = store.view
    const isLeftOut = isLeftOutOfEdge(catalog, node.self)
    const credentials = isLeftOut ? null : deriveCredentials(catalog, clock.nowMs())
    if (isStopped || jsonEqual(credentials, current)) return
    // An adopted ingress keeps what it has, while the catalog may be incomplete.
    if (credentials === null && !(isLeftOut && node.isCurrent)) return

    current = credentials
    const tokens = ordersOf(catalog).flatMap(({ body: { Challenge } }) =>
      Challenge === undefined || Challenge.Type === 'dns-01' ? [] : [Challenge.Token],
    )
    await apply(credentials)
    if (isStopped || current !== credentials) return
    node.publish(challengesRecordKey, isLeftOut || tokens.length === 0 ? null : tokens)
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
