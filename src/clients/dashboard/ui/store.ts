// The state that all views share: the cluster's objects, its current load, and the open page.
import { batch, computed, signal } from '@preact/signals'
import type { ServiceSummary } from '#model/cluster/watch.ts'
import type { ClusterStats } from '#model/stats/stats-api.ts'
import type { DashboardIdentity } from '../server/api-proxy.ts'
import { call, readStream } from './api.ts'
import { applyWatchEvent, emptyCluster, sortByName, WatchDecoder } from './logic/cluster-state.ts'
import { labelOf, withServing, type HealthLabel } from './logic/health.ts'
import type { PageLocation } from './logic/location.ts'
import { assignColors } from './logic/tiles.ts'
import { repeatWhileVisible } from './polling.ts'

const state = signal(emptyCluster)

/** The summary of the cluster from the watch stream. Null until the first snapshot has arrived. */
export const cluster = computed(() => state.value.cluster)
export const nodesById = computed(() => state.value.nodes)
export const servicesById = computed(() => state.value.services)
export const tasksById = computed(() => state.value.tasks)
const networksById = computed(() => state.value.networks)

export const nodes = computed(() => sortByName(nodesById.value.values()))
export const services = computed(() => sortByName(servicesById.value.values()))
export const servicesByName = computed(() => new Map(services.value.map((it) => [it.Name, it])))
export const networks = computed(() => sortByName(networksById.value.values()))
export const tasksByServiceId = computed(() =>
  Map.groupBy(tasksById.value.values(), ({ ServiceID }) => ServiceID),
)
let earlierColors = new Map<string, string>()
/** Service id → the class that sets its colour. */
export const colors = computed(() => (earlierColors = assignColors(services.value, earlierColors)))

/** Why the watch stream is not open. Null while it is, and before the first attempt. */
export const connectionError = signal<string | null>(null)
export const caller = signal<DashboardIdentity | null>(null)
export const page = signal<PageLocation | null>(null)

/**
 * The cluster's latest traffic and resource usage. Null while unknown, so that old rates are never
 * shown as current.
 */
export const stats = signal<ClusterStats | null>(null)
export const statsError = signal<string | null>(null)
export const statsByServiceId = computed(
  () => new Map(stats.value?.Services.map((each) => [each.ServiceID, each])),
)

/** Returns a node's name, or the start of its id if it was removed. */
export const nameOfNode = (id: string): string => nodesById.value.get(id)?.Name ?? id.slice(0, 12)

/** What the user knows the cluster by: its context, or else the responding manager. Null until known. */
export const clusterName = computed(
  () => caller.value?.Context ?? (cluster.value && nameOfNode(cluster.value.NodeID)),
)

/**
 * Starts the watch stream and the polling of stats, which keep this module's signals current.
 * Returns a function that stops both.
 */
export function followCluster(): () => void {
  const stopWatch = repeatWhileVisible({
    delayMs: 1000,
    run: watch,
    onError: (message) => (connectionError.value = message),
  })
  const stopStats = repeatWhileVisible({
    delayMs: 2000,
    run: readStats,
    onError: (message) => {
      stats.value = null
      statsError.value = message
    },
  })
  return () => {
    stopWatch()
    stopStats()
  }
}

async function watch(signal: AbortSignal): Promise<void> {
  caller.value = await call({ signal }, 'GET /mesh/whoami')
  const decoder = new WatchDecoder()
  const onChunk = (chunk: Uint8Array): void =>
    batch(() => {
      for (const { isSnapshot, event } of decoder.decode(chunk)) {
        state.value = applyWatchEvent(isSnapshot ? emptyCluster : state.value, event)
        connectionError.value = null
      }
    })
  await readStream('/mesh/watch', signal, { hasHeartbeat: true, onChunk })
  throw new Error('The manager closed the connection')
}

async function readStats(signal: AbortSignal): Promise<void> {
  const current = await call({ signal }, 'GET /mesh/stats')
  batch(() => {
    stats.value = current
    statsError.value = null
  })
}

/** Returns the state of a service, in view of what its clients get. */
export const currentHealthOf = (service: ServiceSummary): HealthLabel =>
  withServing(labelOf(service.Health), statsByServiceId.value.get(service.ID))
