// Looks for the existing data of a volume that has no home yet.
import type { NodeId } from '#mesh/base/ids.ts'
import type { NodeView } from '#model/node.ts'
import { presenceOf } from '#model/observed.ts'
import { runningAtMs, tasksOfService } from '#model/task.ts'
import { classifyTaskMounts } from '#model/volumes/mounts.ts'
import type { VolumeView } from '#model/volumes/volume.ts'
import { suitsAll, usersOf, volumeRecordOf, type HomeReader } from './home-store.ts'

/** Where the first task of a volume may start. */
export type SurveyResult =
  /** These nodes are not down, and have not answered. */
  | { readonly kind: 'awaited'; readonly nodes: readonly NodeView[] }
  | { readonly kind: 'shared' }
  | { readonly kind: 'found'; readonly node: NodeView }
  | { readonly kind: 'several'; readonly nodes: readonly NodeView[] }
  /** Only nodes that the constraints exclude have data. */
  | { readonly kind: 'excluded'; readonly nodes: readonly NodeView[] }
  /** No volume has data. `preferred` have an empty one, or data in the directory of `o=bind`. */
  | { readonly kind: 'none'; readonly preferred: readonly NodeId[] }

/**
 * Evaluates the nodes' answers. A node that is down cannot answer, so it counts as having data if it
 * last reported the volume, or has run a task with it. Any other is not waited for.
 */
export function survey(reader: HomeReader, volume: VolumeView): SurveyResult {
  const recordOf = ({ id }: NodeView) => volumeRecordOf(reader, id, volume.name)
  const others = reader.volumes.named(volume.name).filter(({ id }) => id !== volume.id)
  const nodes = reader
    .nodes()
    .filter(({ id, runtime }) => runtime === 'docker' && !others.some(({ home }) => home === id))
  const silent = nodes.filter((node) => recordOf(node)?.surveys?.includes(volume.id) !== true)
  const awaited = silent.filter((node) => !isDown(reader, node))
  if (awaited.length > 0) return { kind: 'awaited', nodes: awaited }
  const users = usersOf(reader, volume)
  const suitable = nodes.filter((node) => suitsAll(node, users))
  if (suitable.some((node) => recordOf(node)?.isShared === true)) return { kind: 'shared' }
  const former = formerNodesOf(reader, volume)
  const hasData = (node: NodeView): boolean => {
    const record = recordOf(node)
    if (!silent.includes(node)) return record?.exists === true && record.hasData
    return record?.exists === true || former.has(node.id)
  }
  const [first, ...more] = suitable.filter(hasData)
  if (first !== undefined)
    return more.length > 0
      ? { kind: 'several', nodes: [first, ...more] }
      : { kind: 'found', node: first }
  // A service that its constraints keep apart from this one has its own volume of that name.
  const excluded = nodes
    .filter(hasData)
    .filter((node) => !others.some((other) => suitsAll(node, usersOf(reader, other))))
  if (excluded.length > 0) return { kind: 'excluded', nodes: excluded }
  const filled = suitable.filter((node) => recordOf(node)?.hasData === true)
  const created = suitable.filter((node) => recordOf(node)?.exists === true)
  return { kind: 'none', preferred: (filled.length > 0 ? filled : created).map(({ id }) => id) }
}

/** A node whose daemon is stopped, or whose engine or disk does not work, cannot look either. */
function isDown({ observed }: HomeReader, { id, state }: NodeView): boolean {
  if (state === 'down' || observed.contacts.get(id)?.isFollowing === false) return true
  const record = presenceOf(observed, id) === 'alive' ? observed.nodes.get(id) : undefined
  return record?.engineReady === false || record?.diskFault?.kind === 'hanging'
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

/** Ends the surveys that no service waits for any more, so that a later one gets current answers. */
export function endUnusedSurveys(reader: HomeReader): void {
  for (const volume of reader.volumes.all()) {
    const { Name: _name, Home, Epoch, Services, Device: _device, ...decisions } = volume.body
    const isSurvey = Home === null && Epoch === 1 && Object.keys(decisions).length === 0
    if (isSurvey && Services.length > 0 && usersOf(reader, volume).length === 0)
      reader.volumes.remove(volume)
  }
}
