// The lists of the rules that give alerts: the leader's, and each manager's own.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { memoize } from '#model/catalog-object.ts'
import type { Examination } from '#model/diagnosis/observations.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import { backupReportsOf } from '../backup/planning/status.ts'
import { addressConditions } from './address-rules.ts'
import { backupConditions } from './backup-rules.ts'
import {
  checkCa,
  checkExpiry,
  edgeCertificates,
  nodeCertificate,
  workerCertificate,
} from './certificate-rules.ts'
import type { Condition, HealthFacts, ManagerFacts, Verdict } from './condition.ts'
import { failingControllers, faultyHost, nodeDown, unusableDisk } from './node-rules.ts'
import { deadReceivers } from './notify-rules.ts'
import { repeatedOomKills } from './oom-rules.ts'
import { repeatedOverloads } from './overload-rules.ts'
import { lostQuorum } from './raft-rules.ts'
import { danglingReferences } from './reference-rules.ts'
import { releaseVerdicts } from './release-rules.ts'
import { closedEdge, unreadyContainers } from './route-rules.ts'
import { serviceConditions, type ServiceFacts } from './service-rules.ts'
import { closedPorts } from './traffic-rules.ts'
import { failingRequestVerdicts } from './unserved-rules.ts'
import { lostVolumes, stuckTransfers } from './volume-rules.ts'

/** The state that the leader's alert rules read. */
type ClusterFacts = HealthFacts & ServiceFacts & Pick<Examination, 'clusterId' | 'expiries'>

/** The verdicts on the backups of one state of the catalog, and the minute for which they hold. */
const cachedFor = memoize((_revision: object) => ({ minute: -1, verdicts: [] as Verdict[] }))

/** Judges the backups. That reads every volume, and without a change, time only makes a backup overdue. */
function backupVerdicts(catalog: CatalogReader, nowMs: number): Verdict[] {
  const cached = cachedFor(catalog.revision)
  const minute = Math.floor(nowMs / 60_000)
  if (cached.minute === minute) return cached.verdicts
  const verdicts = backupConditions(backupReportsOf(catalog, nowMs))
  return Object.assign(cached, { minute, verdicts }).verdicts
}

/** Lists all conditions of the cluster in small groups, between which the caller may pause. */
export function* clusterConditions(facts: ClusterFacts): Generator<Verdict[]> {
  const { view, nowMs, clusterId, caNotAfterMs, expiries = [] } = facts
  const nodes = nodesOf(view.catalog)
  yield nodes.flatMap((node) => [...nodeDown(view, node), ...unusableDisk(view, node)])
  yield addressConditions(view, nowMs)
  yield backupVerdicts(view.catalog, nowMs)
  yield [...checkCa(caNotAfterMs, nowMs), ...edgeCertificates(facts)]
  yield stuckTransfers(facts)
  yield lostVolumes(view)
  yield deadReceivers(view, clusterId, nowMs)
  yield expiries.flatMap((expiry) => checkExpiry(expiry, nowMs))
  yield nodes.flatMap((node) => [
    ...workerCertificate(facts, node),
    ...faultyHost(view, node),
    ...closedPorts(view, node),
    ...repeatedOverloads(facts, node),
  ])
  yield danglingReferences(view.catalog)
  yield closedEdge(view)
  yield unreadyContainers(view)
  yield failingRequestVerdicts(facts)
  yield repeatedOomKills(facts)
  yield releaseVerdicts(view.catalog)
  yield* serviceConditions(facts)
}

/** Lists what a manager reports by itself, because no leader may be there to do it, or to know it. */
export function managerConditions(facts: ManagerFacts): Condition[] {
  const { view, self, certificate } = facts
  const name = nodeById(view.catalog, self)?.name ?? self
  return [
    ...lostQuorum(facts, name),
    ...nodeCertificate(facts, { id: self, name }, certificate),
    ...failingControllers(facts, name),
  ]
}
