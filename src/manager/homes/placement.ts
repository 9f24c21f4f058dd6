// Turns the mounts of an unassigned task into rules for the scheduler.
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { formerHostOf } from '#model/cluster/swarm-import.ts'
import type { NodeView } from '#model/node.ts'
import { presenceOf } from '#model/observed.ts'
import type { ServiceView } from '#model/service.ts'
import { newestFirst, runningAtMs, tasksOfService, type TaskView } from '#model/task.ts'
import { trafficStateOf } from '#model/traffic/state.ts'
import { adviseMove } from '#model/volumes/advice.ts'
import { suitsAll } from '#model/volumes/evidence.ts'
import { nodesOfOtherMembers } from '#model/volumes/members.ts'
import { howToLabel } from '#model/volumes/mount-hints.ts'
import { classifyTaskMounts, writesData, type ClassifiedMount } from '#model/volumes/mounts.ts'
import type { VolumeView } from '#model/volumes/volume.ts'
import { findWriterConflict } from '#model/volumes/writers.ts'
import { isStartingFor, type DataPlacement, type FilterRejection } from '../scheduler/filters.ts'
import { nodesForGroup, stackCompleteAtMs } from './first-home.ts'
import { nameOf, usersOf, volumeRecordOf } from './home-store.ts'
import {
  startSurvey,
  keepsVolumes,
  keptMountsOf,
  ownVolumeOf,
  volumeFor,
  withService,
  type HomeStore,
} from './kept-mounts.ts'
import { describeWait, listNames, locateVolume } from './locate.ts'
import { nodesForStack, nodesWithStackData } from './stack-home.ts'

type NodeCheck = DataPlacement['check']

/**
 * Returns where the data of a task lets it run, or null if anywhere. For a volume that is new, it
 * creates the object, so that the nodes look for existing data.
 */
export function placeData(store: HomeStore, task: TaskView): DataPlacement | null {
  const service = store.service(task.serviceId)
  if (!task.spec.settings.Mounts?.length || service === undefined || !keepsVolumes(store)) {
    return null
  }
  // Which services can share a home is known only once this one has a node at all.
  if (!store.nodes().some((node) => suitsAll(node, [service]))) return null
  const writer = checkOtherWriters(store, service)
  if (writer !== null) return waitFor(writer)

  // Locate each kept volume. All that have a home must have the same home.
  const kept = keptMountsOf(store, task, service)
  const checks = avoidHomes(store, task, service, kept)
  let preferred: readonly NodeId[] | undefined
  let home: { readonly node: NodeView; readonly volume: string } | undefined
  let settling: { readonly volume: string; readonly atMs: number } | undefined
  const volumes = kept.map((mount) => enlist(store, service, mount))
  for (const volume of volumes) {
    const location = locateVolume(store, volume)
    if (location.kind === 'wait') {
      const { kind, hint } = location.problem
      return waitFor({
        reason: describeWait(store, volume, location.problem),
        hint,
        volumes: [volume.name],
        isRoutine: kind === 'searching' || kind === 'held',
      })
    }
    if (location.kind === 'shared') {
      store.volumes.replace(volume, { ...volume.body, IsShared: true })
      checks.push((node) => checkShared(store, volume, node))
    } else if (location.kind === 'anywhere') {
      checks.push(
        (node) => checkNewHome(store, volume, node) ?? checkAmong(volume, location.only, node),
      )
      preferred = narrow(location.preferred, nodesForGroup(store, volume)) ?? preferred
      const atMs = stackCompleteAtMs(store, service, volume)
      if (atMs !== null) settling = { volume: volume.name, atMs }
    } else if (home === undefined || home.node.id === location.node.id) {
      home ??= { node: location.node, volume: volume.name }
    } else {
      const reason = `volume ${home.volume} is on ${home.node.name}, but volume ${volume.name} is on ${location.node.name}`
      const hint = adviseMove(volume.name, home.node.name)
      return waitFor({ reason, hint, volumes: [home.volume, volume.name] })
    }
  }

  if (settling !== undefined && home === undefined) {
    store.requeueAt(service.id, settling.atMs)
    const reason = `choosing a node for volume ${settling.volume}`
    return waitFor({ reason, hint: 'wait a few seconds', isRoutine: true })
  }

  const lastNode = lastNodeOf(store, task, service)
  if (kept.length + checks.length + lastNode.length === 0) return null
  const check: NodeCheck = (node) => checks.map((one) => one(node)).find(Boolean) ?? null
  if (home === undefined) {
    // The spread counts only assigned tasks, and misses a member that has a home but no task yet.
    const avoided = new Set(nodesOfOtherMembers(store, volumes).keys())
    const hasNewHome = volumes.some(({ id }) => store.volumes.get(id)?.body.IsShared !== true)
    const stackNodes = hasNewHome ? nodesForStack(store, service) : []

    // The survey has shown that the last node has nothing in the task's named volumes.
    const mayLeave =
      stackNodes.length > 0 && classifyTaskMounts(task, service).filter(isLocal).every(isKeptVolume)
    preferred ??= mayLeave ? lastNode.filter((id) => stackNodes.includes(id)) : lastNode

    const awaited = narrow(preferred, hasNewHome ? nodesWithStackData(store, service) : []) ?? []
    return awaitPreferred(store, task, awaited) ?? { check, preferred, avoided, stackNodes }
  }
  const reason = `volume ${home.volume} is on ${home.node.name}`
  const elsewhere = { reason, hint: adviseMove(home.volume), volumes: [home.volume] }
  return { check, preferred: preferred ?? lastNode, home: { node: home.node.id, ...elsewhere } }
}

/** Longest wait of a task for a starting node that has its data, but is not the home of a volume. */
const maxPreferredWaitMs = 30_000

/**
 * Makes a task wait while it is not known whether the node with its data can take it, as just after
 * a reboot of that node or of the leader. On another node the task would start without that data.
 */
function awaitPreferred(
  store: HomeStore,
  task: TaskView,
  preferred: readonly NodeId[],
): DataPlacement | null {
  const { observed, nowMs } = store
  const isUndecided = (id: NodeId): boolean => {
    const node = store.node(id)
    if (node?.availability !== 'active') return false
    const presence = presenceOf(observed, id)
    if (presence === 'unseen') return node.state !== 'down'
    return presence === 'alive' && isStartingFor(observed.nodes.get(id), task.spec)
  }
  const [first] = preferred
  const hasWaited = Math.abs(nowMs - task.createdAtMs) >= maxPreferredWaitMs
  if (first === undefined || hasWaited || !preferred.every(isUndecided)) return null

  store.requeueAt(task.serviceId, task.createdAtMs + maxPreferredWaitMs)
  const reason = `its data is on ${nameOf(store, first)}, which is still starting`
  return waitFor({ reason, hint: 'wait a few seconds' })
}

/**
 * Interval at which a service checks again for another writer of its volume. No event tells a
 * waiting service that the task of another has ended.
 */
const writerRecheckMs = 2000

/** Returns why a service must not begin to write to a volume, or null. */
export function checkOtherWriters(store: HomeStore, service: ServiceView): FilterRejection | null {
  const { catalog } = store
  const conflict = findWriterConflict(catalog, service, (id) => {
    // A pass has only the tasks of the services in its scope.
    const tasks = store.tasksOf(id)
    return tasks.length > 0 ? tasks : tasksOfService(catalog, id)
  })
  if (conflict === null) return null
  if (conflict.isTransient) store.requeueAt(service.id, store.nowMs + writerRecheckMs)
  return { reason: conflict.reason, hint: conflict.hint, volumes: [conflict.volume] }
}

/** Returns the nodes in both lists, or else the first list that has any. */
const narrow = (
  first: readonly NodeId[],
  second: readonly NodeId[],
): readonly NodeId[] | undefined =>
  [first.filter((node) => second.includes(node)), first, second].find(({ length }) => length > 0)

const waitFor = (wait: FilterRejection): DataPlacement => ({
  wait,
  check: () => null,
  preferred: [],
})

/**
 * Returns the volume for a mount, and creates it if it is new. A service joins a volume without a
 * home at once, so that its constraints count for the choice.
 */
function enlist(store: HomeStore, service: ServiceView, mount: ClassifiedMount): VolumeView {
  const volume = volumeFor(store, service, mount) ?? startSurvey(store, mount)
  if (volume.home !== null) return volume
  return store.volumes.replace(volume, withService(volume.body, service))
}

function checkNewHome(
  store: HomeStore,
  volume: VolumeView,
  node: NodeView,
): FilterRejection | null {
  const { name } = volume
  if (store.volumes.named(name).some(({ home }) => home === node.id)) {
    return {
      reason: `volume ${name} belongs to other services`,
      hint: 'rename one of the volumes',
      volumes: [name],
    }
  }
  const users = usersOf(store, volume)
  if (suitsAll(node, users) || !store.nodes().some((other) => suitsAll(other, users))) return null
  const hint = `the services that share it must fit one node: ${users.map((user) => user.name).join(', ')}`
  return { reason: `another service with volume ${name} does not fit`, hint, volumes: [name] }
}

/** Rejects a node that lacks a folder, or its files, which other nodes have. */
function checkAmong(
  { name }: VolumeView,
  only: readonly NodeView[] | undefined,
  node: NodeView,
): FilterRejection | null {
  if (only === undefined || only.some(({ id }) => id === node.id)) return null
  const hint = 'let the task fit one of those nodes, or copy the folder'
  return { reason: `${name} is on ${listNames(only)}`, hint, volumes: [name] }
}

/**
 * Rejects a node on which a shared volume is not available. Without the mount or the driver, that
 * node would give the task an empty local volume.
 */
function checkShared(store: HomeStore, volume: VolumeView, node: NodeView): FilterRejection | null {
  const record = volumeRecordOf(store, node.id, volume.name)
  if (record?.isShared === true || record?.hasData === true) return null
  const hint = `mount its storage on the node, or create it there with its options; after meshctl volume rm ${volume.name}, a local one is used`
  return { reason: `shared volume ${volume.name} is not available`, hint, volumes: [volume.name] }
}

/**
 * Returns the checks that keep further replicas off the home of the first replica's volume, where
 * they would write to its data. They run there only if the service has no other node, or if they
 * are co-located, or were so before their label was removed.
 */
function avoidHomes(
  store: HomeStore,
  task: TaskView,
  service: ServiceView,
  kept: readonly ClassifiedMount[],
): NodeCheck[] {
  if (kept.some(({ isColocated }) => isColocated)) return []
  return classifyTaskMounts(task, service).flatMap((mount): NodeCheck[] => {
    const { source, isWritable } = mount
    if (mount.class !== 'replicated' || !isWritable || kept.some((one) => one.source === source)) {
      return []
    }
    const { home, body } = ownVolumeOf(store, service, mount) ?? {}
    if (body?.ColocatedServices?.includes(service.id)) return []
    const isOther = (node: NodeView): boolean =>
      node.id !== home && node.availability === 'active' && suitsAll(node, [service])
    if (!home || !store.nodes().some(isOther)) return []
    const reason = `volume ${source} belongs to the first replica`
    const hint = `add a node besides ${nameOf(store, home)}, or if the replicas may share it, ${howToLabel('mesh.volume.cache', mount.target, service.labels)}`
    return [(node) => (node.id === home ? { reason, hint, volumes: [source] } : null)]
  })
}

const isKeptVolume = (mount: ClassifiedMount): boolean => mount.class === 'kept' && !mount.isBind

const isLocal = (mount: ClassifiedMount): boolean => writesData(mount) && mount.class !== 'shared'

/** The node on which the slot last ran, if the task may find what it wrote only there. */
function lastNodeOf(store: HomeStore, task: TaskView, service: ServiceView): readonly NodeId[] {
  if (!classifyTaskMounts(task, service).some(isLocal)) return []
  const earlier = store
    .tasksOf(service.id)
    .filter((other) => other.slot === task.slot && runningAtMs(other) !== null)
  // A service that sleeps keeps no tasks.
  const { Sleep } = trafficStateOf(store.catalog, service.id)
  const node = newestFirst(earlier)[0]?.node ?? Sleep?.Nodes[task.slot - 1]
  return node ? [nodeId(node)] : []
}

/**
 * Returns the node on which a Swarm ran the slot of an imported service, unless the slot has been
 * on another node since. No other node may have the image, or be able to pull it.
 */
export function formerNodeOf(store: HomeStore, task: TaskView): NodeId | undefined {
  const service = store.service(task.serviceId)
  const host = service && formerHostOf(service.body.Spec, task.slot)
  if (host === undefined) return undefined

  const former = store.nodes().findLast(({ hostname }) => hostname.toLowerCase() === host)?.id
  const hasLeft = store
    .tasksOf(task.serviceId)
    .some(({ slot, node }) => slot === task.slot && node !== null && node !== former)
  return hasLeft ? undefined : former
}
