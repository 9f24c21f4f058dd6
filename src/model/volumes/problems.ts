// What an operator should know about one home. The doctor, listings and the dashboard show it.
import { asData, quote } from '#mesh/base/mesh-error.ts'
import { nodeById } from '../node.ts'
import { taskRecordOf, type ClusterView } from '../observed.ts'
import { serviceByName } from '../service.ts'
import { compareTaskStates, tasksOfNode, tasksOfService, type TaskView } from '../task.ts'
import { adviseMove, adviseOnStray, restoreCommand } from './advice.ts'
import { isNodeLost, isNodeStarting, type VolumeCopy } from './copies.ts'
import { isKeptFolder } from './kept-folders.ts'
import { describeRunningMembers, membersOf } from './members.ts'
import { replicaName } from './transfer.ts'
import { holdsVolume, type VolumeUse } from './users.ts'
import type { VolumeView } from './volume.ts'
import { describeDuplicate, findWriterConflict, otherWritersOf } from './writers.ts'
import { awaitStartHint } from '../remedies.ts'
import type { TaskStatus } from '../docker.ts'

/** A problem of a volume, in the shape of the doctor's findings. */
export interface VolumeFinding {
  readonly Severity: 'error' | 'warning'
  /** The names of the nodes to look at. */
  readonly Nodes: readonly string[]
  readonly Problem: string
  readonly Remedy: string
}

/** Returns why no task could start on a volume now. `searching`, `starting` and `held` end by themselves. */
export type FindObstacle = (
  view: ClusterView,
  volume: VolumeView,
) => { readonly kind: string; readonly reason: string; readonly hint: string } | null

/** A volume to check for problems, with its home, its users and its copies. */
interface ExaminedVolume {
  readonly volume: VolumeView
  /** The name of the home. Empty without one. */
  readonly home: string
  readonly uses: readonly VolumeUse[]
  readonly copies: readonly VolumeCopy[]
}

/** Lists the problems of a volume. An error means that tasks wait for it. */
export function findProblems(
  view: ClusterView,
  examined: ExaminedVolume,
  findObstacle: FindObstacle,
): VolumeFinding[] {
  // A transfer stops tasks and fills another node on purpose.
  if (examined.volume.body.Transfer !== undefined) return []
  const writers = checkWriters(view, examined)
  const isWaiting = writers.some(({ Severity }) => Severity === 'error')
  const start = checkStart(view, examined, findObstacle)
  const drainWait = describeDrainWait(view, examined.volume)
  // The pending task of a duplicate has no other problem.
  const isExplained = isWaiting && findObstacle(view, examined.volume) === null
  return [
    ...(isExplained ? [] : start),
    ...writers,
    ...(start.length === 0 ? checkWaitAtHome(view, examined) : []),
    ...(drainWait === undefined ? [] : [drainWait]),
    ...checkSetup(view, examined),
    ...checkStrayCopies(view, examined),
  ]
}

/** Describes the drain of a volume's home while that drain waits for another member. */
export function describeDrainWait(
  view: ClusterView,
  { home, body }: VolumeView,
): VolumeFinding | undefined {
  const { catalog } = view
  const awaited = body.Drain?.WaitsFor
  const service = awaited && serviceByName(catalog, awaited.Service)
  const node = nodeById(catalog, home ?? '')
  if (!awaited || !service || node?.availability !== 'drain') return undefined
  if (isNodeLost(view, node.id)) return undefined

  const name = replicaName(awaited)
  const member = membersOf(view, service).find(({ slot }) => slot === awaited.Slot)
  const other = nodeById(catalog, member?.volumes[0]?.home ?? '')
  const replica = other === undefined ? name : `${name} on ${other.name}`
  const bringBack =
    other?.availability === 'drain' && other.id !== node.id
      ? `meshctl node update --availability active ${other.name}`
      : `meshctl service ps --no-trunc ${service.name} shows what ${name} is doing`

  return {
    Severity: 'warning',
    Nodes: [node.name],
    Problem: `the drain of ${node.name} waits until ${replica} is back, because it would stop a second replica of ${service.name}`,
    Remedy: `${bringBack}; to stop all replicas, run meshctl service stop ${service.name}`,
  }
}

/**
 * Warns of a volume that is to start empty, while its home has not set the old data aside. Its
 * tasks wait until then.
 */
function checkSetup(view: ClusterView, { volume, home, copies }: ExaminedVolume): VolumeFinding[] {
  const live = copies.find(({ Kind }) => Kind === 'live')
  const record = volume.home && view.observed.volumes.get(volume.home)?.get(volume.name)
  if (volume.body.Setup !== 'empty' || live?.Unavailable !== '' || !record?.hasData) return []
  const Problem = `volume ${volume.name} is to start empty, but ${home} has not set its data aside yet, and no task starts before that`
  const Remedy = `stop the containers that use it there, or see the log of that node; ${restoreCommand(view, volume)} --from ${live.ID} keeps the data`
  return [{ Severity: 'warning', Nodes: [home], Problem, Remedy }]
}

/**
 * Reports a second service that would write to the volume and so has to wait, or else a second
 * writer that already runs, as after an upgrade.
 */
function checkWriters(
  { catalog }: ClusterView,
  { volume, home, uses }: ExaminedVolume,
): VolumeFinding[] {
  const Nodes = home === '' ? [] : [home]
  const services = [...new Set(uses.filter(holdsVolume).map(({ service }) => service))]
  if (services.length < 2) return []

  for (const service of services) {
    const conflict = findWriterConflict(catalog, service)
    if (conflict?.volume !== volume.name || conflict.isTransient) continue
    const Problem = `${service.name} cannot start a task: ${conflict.reason}`
    return [{ Severity: 'error', Nodes, Problem, Remedy: conflict.hint }]
  }

  const lasting = services.filter(({ mode }) => !mode.kind.endsWith('job'))
  for (const service of lasting.toReversed()) {
    const other = otherWritersOf(catalog, service).find(
      (it) => it.isDuplicate && it.mount.source === volume.name && lasting.includes(it.service),
    )
    if (other === undefined) continue
    const { reason, hint: Remedy } = describeDuplicate(other)
    const Problem = `${service.name} is a second writer, which corrupts a database: ${reason}`
    return [{ Severity: 'warning', Nodes, Problem, Remedy }]
  }
  return []
}

/** Reports a task that the home holds back, as for a container of Swarm or Compose that writes the data. */
function checkWaitAtHome(
  { catalog, observed }: ClusterView,
  { volume, home, uses }: ExaminedVolume,
): VolumeFinding[] {
  const isOnVolume = (task: TaskView): boolean =>
    !task.hasEnded && task.body.KeptVolumes?.includes(volume.id) === true
  const reasonOf = (task: TaskView): string => {
    const record = taskRecordOf(observed, task)
    return record && compareTaskStates(record.state, 'starting') < 0 ? record.err : ''
  }
  const waiting = uses
    .flatMap(({ service }) => tasksOfService(catalog, service.id))
    .find((task) => isOnVolume(task) && reasonOf(task) !== '')
  if (!waiting?.node) return []
  // The wait for a task that is stopping ends by itself.
  if (tasksOfNode(catalog, waiting.node).some((it) => !it.hasEnded && !it.isRunnable)) return []

  const { serviceName } = waiting
  const Problem = `a task of ${serviceName} waits on ${home}: ${quote(asData(reasonOf(waiting)))}`
  const Remedy = `meshctl service ps --no-trunc ${serviceName} shows the next step`
  return [{ Severity: 'error', Nodes: [home], Problem, Remedy }]
}

function checkStart(
  view: ClusterView,
  { volume, home, uses }: ExaminedVolume,
  findObstacle: FindObstacle,
): VolumeFinding[] {
  const Nodes = home === '' ? [] : [home]
  const services = uses.filter(holdsVolume).map(({ service }) => service)
  const obstacle = findObstacle(view, volume)
  // While a drain waits, the volume's task keeps running.
  const isDrainWaiting = obstacle?.kind === 'drained' && volume.body.Drain?.WaitsFor !== undefined
  if (obstacle?.kind === 'held' || isDrainWaiting) return []

  if (obstacle === null || obstacle.kind === 'searching') {
    // The volume is in order, but its home may be paused, or too small for the task.
    const isBlocked = ({ Cause }: TaskStatus): boolean =>
      Cause?.Code === 'volume-blocked' && Cause.Volumes.includes(volume.name)
    const pending = services
      .flatMap(({ id }) => tasksOfService(view.catalog, id))
      .find(({ isRunnable, node, body }) => isRunnable && node === null && isBlocked(body.Status))
    if (pending === undefined) return []
    const Problem = `a task of ${pending.serviceName} waits: ${pending.body.Status.Err}`
    const isStarting = volume.home !== null && isNodeStarting(view, volume.home)
    const Remedy = isStarting
      ? awaitStartHint
      : `let the task fit that node, or ${adviseMove(volume.name)}`
    return [{ Severity: 'error', Nodes, Problem, Remedy }]
  }

  const { kind, reason, hint: Remedy } = obstacle
  if (services.length > 0) {
    const names = services.map(({ name }) => name).join(', ')
    const members = services.length === 1 ? describeRunningMembers(view, volume) : null
    const effect = members ?? `${names} cannot start a task`
    return [{ Severity: 'error', Nodes, Problem: `${effect}: ${reason}`, Remedy }]
  }

  // An unused volume can stay on a node that is away for a while.
  if (kind === 'down' || kind === 'starting' || kind === 'drained') return []
  const orRemove = `${Remedy}; meshctl volume rm ${volume.name} if it is no longer needed`
  return [{ Severity: 'warning', Nodes, Problem: reason, Remedy: orRemove }]
}

function checkStrayCopies(
  view: ClusterView,
  { volume, home, uses, copies }: ExaminedVolume,
): VolumeFinding[] {
  const [live] = copies
  // Otherwise another copy may be the one to return to, and `checkStart` names it.
  if (live?.Kind !== 'live' || live.Unavailable !== '') return []
  if (uses.some(({ mount }) => mount.class !== 'kept')) return []
  // Other nodes may have a folder of the same path for any reason, which the doctor only notes.
  const kinds = isKeptFolder(volume.name) ? ['current', 'former'] : ['current', 'former', 'stray']
  const strays = copies.filter(({ Kind }) => kinds.includes(Kind))
  const [newest] = strays
  if (newest === undefined) return []
  const Nodes = strays.map(({ Node }) => Node)
  const Problem = `volume ${volume.name} is on ${home}, but a copy that no task uses has data on ${Nodes.toSorted().join(', ')}`
  return [
    { Severity: 'warning', Nodes, Problem, Remedy: adviseOnStray(view, volume, copies, newest) },
  ]
}
