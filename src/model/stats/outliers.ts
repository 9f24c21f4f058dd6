// Finds the replicas that do much worse than their peers. The load balancer avoids them, so the
// figures of their service or route look healthy.
import { latenciesOf, latencyOf, loadField, sumLoads, type Load } from './load.ts'
import type { ReplicaOutlier } from './stats-api.ts'

/** The fewest responses by which a replica is judged. */
const minResponses = 3
/** A slow replica takes this many times as long as its peers, and at least `minDelayMs` longer. */
const slowFactor = 3
const minDelayMs = 100
/** The highest share of errors of a peer that works. */
const maxPeerErrorShare = 0.05
const maxOutliers = 10

/** A task, a container or an outside server, with the sum of its recent requests. */
interface ReplicaLoad {
  readonly Name: string
  readonly load: Load
}

const responsesOf = (load: Load): number =>
  Math.round(latenciesOf(load).reduce((sum, count) => sum + count))

const errorsOf = (load: Load): number => Math.round(load[loadField.errors] ?? 0)

const isWorking = (load: Load): boolean =>
  responsesOf(load) >= minResponses && errorsOf(load) <= responsesOf(load) * maxPeerErrorShare

function isFailing(load: Load): boolean {
  // One refused connection ejects a replica, so there may be no second error.
  if (responsesOf(load) === 0) return errorsOf(load) > 0
  return errorsOf(load) >= Math.max(minResponses, responsesOf(load) / 2)
}

/** Lists the failing replicas and then the slow replicas, provided that another replica works. */
export function findOutliers(
  replicas: readonly ReplicaLoad[],
  latencyBoundsMs: readonly number[],
): ReplicaOutlier[] {
  const working = replicas.length > 1 ? replicas.filter(({ load }) => isWorking(load)) : []
  if (working.length === 0) return []

  // A replica's fast responses are compared with its peers' slow responses, so that a slow path,
  // which all replicas have, marks none.
  const total = sumLoads(working.map(({ load }) => load))
  const isSlow = ({ load }: ReplicaLoad): boolean => {
    const ofPeers = total.map((sum, field) => sum - (load[field] ?? 0))
    const peersMs = latencyOf(0.75, ofPeers, latencyBoundsMs) ?? Infinity
    const ownMs = latencyOf(0.25, load, latencyBoundsMs) ?? 0
    return ownMs >= Math.max(peersMs * slowFactor, peersMs + minDelayMs)
  }

  const failing = replicas.filter(({ load }) => isFailing(load))
  return [
    ...failing.map(({ Name }): ReplicaOutlier => ({ Name, Kind: 'failing' })),
    ...working.filter(isSlow).map(({ Name }): ReplicaOutlier => ({ Name, Kind: 'slow' })),
  ].slice(0, maxOutliers)
}
