// Looks for the existing data of a volume that has no home yet.
import type { NodeId } from '#mesh/base/ids.ts'
import type { NodeView } from '#model/node.ts'
import { presenceOf } from '#model/observed.ts'
import { runningAtMs, tasksOfService } from '#model/task.ts'
import { confirmsShared, hasSecret, suitsAll } from '#model/volumes/evidence.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { classifyTaskMounts } from '#model/volumes/mounts.ts'
import type { Volume, VolumeView } from '#model/volumes/volume.ts'
import { findFolderHomes, isSuperseded } from './folder-survey.ts'
import { usersOf, volumeRecordOf, type HomeReader } from './home-store.ts'
import type { HomeStore } from './kept-mounts.ts'

/** Where the first task of a volume may start. */
export type SurveyResult =
  /** These nodes are not down, and have not answered. */
  | { readonly kind: 'awaited'; readonly nodes: readonly NodeView[] }
  | { readonly kind: 'shared' }
  | { readonly kind: 'found'; readonly node: NodeView }
  | { readonly kind: 'several'; readonly nodes: readonly NodeView[] }
  /** Any of these nodes may become the home of a folder, and no other. */
  | { readonly kind: 'among'; readonly nodes: readonly NodeView[] }
  /** Only nodes that the constraints exclude have data. */
  | { readonly kind: 'excluded'; readonly nodes: readonly NodeView[] }
  /**
   * No volume has data. `preferred` have an empty one, data in the directory of `o=bind`, or a shared
   * one that only a single worker reports.
   */
  | { readonly kind: 'none'; readonly preferred: readonly NodeId[] }

/** How long a survey waits for a worker that is up and has reported no such volume. */
const responseTimeoutMs = 30_000

/** The nodes whose records count. Once a volume has had a home, a worker needs the marker's secret. */
function witnessesOf(reader: HomeReader, { id, name, epoch, body }: VolumeView): NodeView[] {
  const others = reader.volumes.named(name).filter((other) => other.id !== id)
  const isNew = epoch === 1 || (isKeptFolder(name) && body.HasHadData !== true)
  return reader
    .nodes()
    .filter((node) => node.runtime === 'docker' && !others.some(({ home }) => home === node.id))
    .filter((node) => isNew || node.role === 'manager' || hasSecret(reader.observed, node, body))
}

const hasResponded = (reader: HomeReader, { id, name }: VolumeView, node: NodeView): boolean =>
  volumeRecordOf(reader, node.id, name)?.surveys?.includes(id) === true

/**
 * Returns the body with the workers that have not answered in time, and asks for a pass at the next
 * deadline. A new leader waits again, because it may not have their earlier records yet.
 */
export function withSilentNodes(store: HomeStore, volume: VolumeView): Volume {
  const { SilentNodes: earlier, ...body } = volume.body
  if (body.Home ?? body.IsShared ?? body.Setup ?? body.FormerHost) {
    return earlier ? body : volume.body
  }
  const SilentNodes = witnessesOf(store, volume).flatMap((node) => {
    if (node.role === 'manager' || hasResponded(store, volume, node) || isDown(store, node)) {
      return []
    }
    const sinceMs = Math.max(volume.updatedAtMs, node.createdAtMs, store.leadsSinceMs)
    // A time far in the future comes from a wrong clock.
    if (earlier?.includes(node.id) || Math.abs(store.nowMs - sinceMs) >= responseTimeoutMs) {
      return node.id
    }
    store.requeueAt(null, sinceMs + responseTimeoutMs)
    return []
  })
  return SilentNodes.length === 0 ? body : { ...body, SilentNodes }
}

/**
 * Works out from the nodes' answers where a volume without a home has data. A node that is down or
 * silent counts as having data if it last reported the volume, or has run a task with it. Any other
 * such node is not waited for.
 */
export function survey(reader: HomeReader, volume: VolumeView): SurveyResult {
  const recordOf = ({ id }: NodeView) => volumeRecordOf(reader, id, volume.name)
  const others = reader.volumes.named(volume.name).filter(({ id }) => id !== volume.id)
  const nodes = witnessesOf(reader, volume)
  const silent = nodes.filter((node) => !hasResponded(reader, volume, node))
  const former = formerNodesOf(reader, volume)
  const sharing = nodes.filter((node) => recordOf(node)?.isShared === true)
  const isShared = confirmsShared(sharing)

  const hasData = (node: NodeView): boolean => {
    const record = recordOf(node)
    if (record?.isShared === true && !isShared) return false
    if (!silent.includes(node)) return record?.exists === true && record.hasData
    return record?.exists === true || former.has(node.id)
  }

  const awaited = silent
    .filter((node) => !isDown(reader, node))
    .filter((node) => hasData(node) || volume.body.SilentNodes?.includes(node.id) !== true)
  if (awaited.length > 0) return { kind: 'awaited', nodes: awaited }

  const users = usersOf(reader, volume)
  const suitable = nodes.filter((node) => suitsAll(node, users))
  if (isShared && sharing.some((node) => suitable.includes(node))) return { kind: 'shared' }
  if (isKeptFolder(volume.name)) {
    const homes = findFolderHomes(reader, volume, suitable)
    const [only] = homes
    const isDecided =
      only !== undefined && homes.length === 1 && (suitable.length > 1 || hasData(only))
    return isDecided ? { kind: 'found', node: only } : { kind: 'among', nodes: homes }
  }

  const [first, ...more] = suitable.filter(hasData)
  if (first !== undefined) {
    return more.length > 0
      ? { kind: 'several', nodes: [first, ...more] }
      : { kind: 'found', node: first }
  }

  // A service that its constraints keep apart from this one has its own volume of that name.
  const excluded = nodes
    .filter(hasData)
    .filter((node) => !others.some((other) => suitsAll(node, usersOf(reader, other))))
  if (excluded.length > 0) return { kind: 'excluded', nodes: excluded }

  const filled = suitable.filter(
    (node) => recordOf(node)?.hasData === true || sharing.includes(node),
  )
  const created = suitable.filter((node) => recordOf(node)?.exists === true)
  return { kind: 'none', preferred: (filled.length > 0 ? filled : created).map(({ id }) => id) }
}

/**
 * Whether a node cannot answer a survey: it is down, its daemon is stopped, or its engine or disk
 * does not work.
 */
function isDown({ observed }: HomeReader, { id, state }: NodeView): boolean {
  if (state === 'down' || observed.contacts.get(id)?.isFollowing === false) return true
  const record = presenceOf(observed, id) === 'alive' ? observed.nodes.get(id) : undefined
  const isEngineDown = record?.engineReady === false && record.phase !== 'starting'
  return isEngineDown || record?.diskFault?.kind === 'hanging'
}

function formerNodesOf(reader: HomeReader, volume: VolumeView): ReadonlySet<NodeId | null> {
  const tasks = usersOf(reader, volume).flatMap((service) =>
    tasksOfService(reader.catalog, service.id).filter(
      (task) =>
        runningAtMs(task) !== null &&
        task.body.KeptVolumes === undefined &&
        classifyTaskMounts(task, service).some(({ source }) => source === volume.name),
    ),
  )
  return new Set(tasks.map(({ node }) => node))
}

/**
 * Ends the surveys that no service waits for any more, so that a later one gets current answers. It
 * also ends the home of a folder that is no longer kept on its own.
 */
export function endUnusedSurveys(reader: HomeReader): void {
  for (const volume of reader.volumes.all()) {
    const {
      Name: _name,
      Home,
      Epoch,
      Services,
      Device: _device,
      SilentNodes: _silent,
      ...decisions
    } = volume.body
    const isSurvey = Home === null && Epoch === 1 && Object.keys(decisions).length === 0
    const mayEnd = isSurvey || isKeptFolder(volume.name)
    if (!mayEnd || Services.length === 0 || usersOf(reader, volume).length > 0) continue
    if (isSurvey || isSuperseded(reader, volume)) reader.volumes.remove(volume)
  }
}
