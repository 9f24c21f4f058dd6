import type { ApiExplanation } from '#model/responses/extensions.ts'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { humanDuration } from '#model/formats/units.ts'
import { capitalize, shortId, shortImage, truncate } from './format.ts'
import { printListing, type ListingOptions, type ListingRow } from './listing.ts'
import { nodeName, type Session } from '../session/session.ts'
import { abbreviateImage } from '#model/formats/image-reference.ts'

/** The flags of `service ps` and `node ps`. */
export interface TaskListingOptions extends ListingOptions {
  readonly trunc: boolean
  readonly resolve: boolean
}

const columns = {
  ID: 'ID',
  Name: 'NAME',
  Image: 'IMAGE',
  Node: 'NODE',
  DesiredState: 'DESIRED STATE',
  CurrentState: 'CURRENT STATE',
  Error: 'ERROR',
  Ports: 'PORTS',
}

/**
 * Prints the table of `service ps` and `node ps`, with earlier tasks indented below their slot.
 *
 * @param services - If one of these services has a canary, its tasks are marked as new or old.
 */
export async function printTasks(
  session: Session,
  tasks: readonly ApiTask[],
  options: TaskListingOptions,
  services: readonly ApiService[] = [],
): Promise<void> {
  const names = options.resolve ? await loadNodeNames(session) : new Map<string, string>()
  const sorted = [...tasks].sort(bySlotThenNewest)
  const canaries = new Map(services.map(({ ID, Traffic }) => [ID, Traffic?.Canary?.Version]))
  const rows = sorted.map((task, index) => {
    const isOlder = index > 0 && slotOf(sorted[index - 1] as ApiTask) === slotOf(task)
    const canary = canaries.get(task.ServiceID)
    return rowOf(task, { names, isOlder, canary, options, nowMs: session.io.nowMs() })
  })
  printListing(session.io, columns, rows, options)
}

/** Formats why tasks are pending. It is empty if none are. */
export function waitingLines({ Lines, Hint }: ApiExplanation): string[] {
  if (Lines.length === 0) return []
  const hint = Hint === '' ? [] : [` hint: ${Hint}`]
  return ['Tasks are waiting for a node:', ...Lines.map((line) => ` * ${line}`), ...hint]
}

/** Returns the names of all nodes by id. */
export async function loadNodeNames({ client }: Session): Promise<Map<string, string>> {
  const nodes = await client.call('GET /nodes')
  return new Map(nodes.map((node) => [node.ID, nodeName(node)]))
}

interface RowContext {
  readonly names: ReadonlyMap<string, string>
  readonly isOlder: boolean
  /** The version of the canary of the task's service, if it has one. */
  readonly canary: number | undefined
  readonly options: TaskListingOptions
  readonly nowMs: number
}

function rowOf(task: ApiTask, { names, isOlder, canary, options, nowMs }: RowContext): ListingRow {
  const { NodeID = '', Status } = task
  const { Image } = task.Spec.ContainerSpec
  const ago = humanDuration(nowMs - Date.parse(Status.Timestamp))
  const name = taskName(task)
  const error = Status.Err ?? ''
  const errorText = options.trunc ? truncate(error, 30) : error
  const fields = {
    ID: options.trunc ? shortId(task.ID) : task.ID,
    Name: name,
    Image: options.trunc ? shortImage(Image) : Image,
    Node: names.get(NodeID) ?? NodeID,
    DesiredState: capitalize(task.DesiredState),
    CurrentState: `${capitalize(Status.State)} ${ago} ago`,
    Error: error === '' ? '' : JSON.stringify(errorText),
    Ports: '',
  }
  const shown = { Image: options.trunc ? abbreviateImage(Image) : Image }

  // During a canary, a slot can have a task of each version, and neither is history.
  if (canary !== undefined && ['running', 'ready'].includes(task.DesiredState)) {
    return {
      fields,
      tableOverrides: { ...shown, Name: `${name} (${task.Canary === canary ? 'new' : 'old'})` },
    }
  }
  return { fields, tableOverrides: isOlder ? { ...shown, Name: ` \\_ ${name}` } : shown }
}

/** Returns `service.slot`, or `service.node` for a global service. */
export function taskName(task: ApiTask): string {
  return `${task.ServiceName}.${task.Slot ?? task.NodeID ?? ''}`
}

/** Returns a key that is the same for a task and its replacements. */
export const slotOf = (task: ApiTask): string =>
  `${task.ServiceID}/${task.Slot ?? task.NodeID ?? ''}`

/** Orders tasks that are in different slots. */
export const bySlot = (left: ApiTask, right: ApiTask): number =>
  (left.Slot ?? 0) - (right.Slot ?? 0) || (slotOf(left) < slotOf(right) ? -1 : 1)

function bySlotThenNewest(left: ApiTask, right: ApiTask): number {
  if (left.ServiceName !== right.ServiceName) return left.ServiceName < right.ServiceName ? -1 : 1
  if (slotOf(left) !== slotOf(right)) return bySlot(left, right)
  if (left.CreatedAt !== right.CreatedAt) return left.CreatedAt > right.CreatedAt ? -1 : 1
  return right.Version.Index - left.Version.Index
}
