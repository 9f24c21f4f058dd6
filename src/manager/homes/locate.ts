// Says where the tasks of a volume may start, or why they must wait.
import type { NodeId } from '#mesh/base/ids.ts'
import { nodeById, nodesOf, type NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import {
  adviseMove,
  adviseRestore,
  describeCopy,
  fallbacksOf,
  restoreCommand,
} from '#model/volumes/advice.ts'
import { suitsAll } from '#model/volumes/evidence.ts'
import { isNodeLost, isNodeStarting, listCopies } from '#model/volumes/copies.ts'
import { adviseOnLostHome } from '#model/volumes/failover.ts'
import { findLaterHome } from '#model/volumes/forced-recovery.ts'
import { findServiceWithPartner, nodesOfOtherMembers } from '#model/volumes/members.ts'
import { isUnrestored, restoreStackCommand } from '#model/volumes/stack-restore.ts'
import { findDataFault, isHeld, type DataFault, type VolumeView } from '#model/volumes/volume.ts'
import { awaitStartHint } from '#model/remedies.ts'
import type { FilterRejection } from '../scheduler/filters.ts'
import { usersOf, volumeRecordOf, type HomeReader } from './home-store.ts'
import { survey } from './survey.ts'
import { VolumeEdits } from './volume-edits.ts'

/** Why no task can start on a volume now. `reason` is a sentence that names the volume. */
export interface VolumeProblem extends FilterRejection {
  /** The cause of the wait. `searching`, `starting` and `held` end by themselves. */
  readonly kind:
    | 'searching'
    | 'starting'
    | 'held'
    | 'unrestored'
    | 'imported'
    | 'several'
    | 'excluded'
    | 'down'
    | 'drained'
    | 'removed'
    | DataFault['kind']
}

/** Where the data of a volume is. */
export type VolumeLocation =
  | { readonly kind: 'node'; readonly node: NodeView }
  /** The volume has no data yet, so any node can become its home. With `only`, it is one of those. */
  | {
      readonly kind: 'anywhere'
      readonly preferred: readonly NodeId[]
      readonly only?: readonly NodeView[]
    }
  | { readonly kind: 'shared' }
  | { readonly kind: 'wait'; readonly problem: VolumeProblem }

const wait = (kind: VolumeProblem['kind'], reason: string, hint: string): VolumeLocation => ({
  kind: 'wait',
  problem: { kind, reason, hint },
})

const held = (name: string): VolumeLocation =>
  wait(
    'held',
    `volume ${name} is being moved, restored or backed up`,
    `meshctl volume inspect ${name} shows the progress`,
  )

/** Makes the tasks wait for the restore of a stack. Only a volume whose restore has failed is a problem. */
function awaitStack(reader: HomeReader, volume: VolumeView, stack: string): VolumeLocation {
  const { name, home } = volume
  if (!isUnrestored(reader.catalog, volume)) {
    const reason = `volume ${name} waits until all volumes of stack ${stack} are restored`
    return wait('held', reason, 'meshctl volume ls shows the progress')
  }
  const node = home && reader.node(home)
  const keep = node
    ? `; ${restoreCommand(reader, volume)} --from ${node.name} keeps its present data instead`
    : ''
  const hint = `${restoreStackCommand(reader.catalog, stack)} continues${keep}`
  return wait('unrestored', `the restore of stack ${stack} has failed for volume ${name}`, hint)
}

/** Locates a volume by its home or, if it has none, by the survey. */
export function locateVolume(reader: HomeReader, volume: VolumeView): VolumeLocation {
  const { name, home, body } = volume
  if (body.IsShared === true) return { kind: 'shared' }
  if (body.StackRestore !== undefined) return awaitStack(reader, volume, body.StackRestore.Stack)
  if (isHeld(volume)) return held(name)
  const outdated = locateLaterHome(reader, volume)
  if (outdated !== null) return outdated
  if (home === null) return locateData(reader, volume)

  const node = reader.node(home)
  if (node === undefined) {
    return wait(
      'removed',
      `volume ${name} is on a node that was removed`,
      adviseRestore(reader, volume),
    )
  }

  const location = locateOn(reader, volume, node)
  const record = volumeRecordOf(reader, home, name)
  const fault = record === undefined || body.Setup ? null : findDataFault(volume, record)
  if (location.kind === 'wait' || fault === null) return location
  const steps = [fault.repair ?? [], adviseRestore(reader, volume)].flat()
  return wait(fault.kind, `${fault.text} on ${node.name}`, steps.join('; otherwise '))
}

/**
 * Makes the tasks wait if another node may have later data than the home, or returns null. After
 * `--force-new-cluster`, the home that the catalog names may have older data.
 */
function locateLaterHome(reader: HomeReader, volume: VolumeView): VolumeLocation | null {
  const later = findLaterHome(reader, volume)
  if (later === null) return null
  const { name } = volume
  const live = listCopies(reader, volume).find(({ Kind }) => Kind === 'live')
  const stay = live
    ? `; ${restoreCommand(reader, volume)} --from ${live.ID} continues on ${live.Node}`
    : ''
  if (later.hasReported) {
    const reason = `volume ${name} has later data on ${later.node} than this cluster knows of`
    return wait('outdated', reason, `${adviseRestore(reader, volume)}${stay}`)
  }
  const reason = `volume ${name} was being copied to ${later.node} when the managers were lost`
  const hint = `start ${later.node}, which may have later data; if it is lost, remove that node`
  return wait('outdated', reason, hint)
}

function locateOn(reader: HomeReader, volume: VolumeView, node: NodeView): VolumeLocation {
  const { name, body } = volume
  if (isNodeLost(reader, node.id)) {
    if (isNodeStarting(reader, node.id)) {
      const reason = `volume ${name} is on ${node.name}, which is still starting`
      return wait('starting', reason, awaitStartHint)
    }
    const hint = adviseOnLostHome(reader, volume, node)
    return wait('down', `volume ${name} is on ${node.name}, which is down`, hint)
  }
  if (node.availability !== 'drain') return { kind: 'node', node }
  if (body.Transfer !== undefined) return held(name)

  // A move by hand would probably put a member beside another member.
  const isMember = nodesOfOtherMembers(reader, [volume]).size > 0
  const activate = `meshctl node update --availability active ${node.name}`
  const hint = isMember ? activate : `${adviseMove(name)}, or ${activate}`
  const why = body.Drain === undefined ? '' : `; it was not moved: ${body.Drain.Reason}`
  return wait('drained', `volume ${name} is on ${node.name}, which is drained${why}`, hint)
}

function locateData(reader: HomeReader, volume: VolumeView): VolumeLocation {
  const { name, body } = volume
  if (body.Setup === 'empty') {
    const unused = reader.nodes().filter(({ id }) => !volumeRecordOf(reader, id, name)?.hasData)
    return { kind: 'anywhere', preferred: unused.map(({ id }) => id) }
  }
  if (body.FormerHost !== undefined) {
    // Another node may have an older copy, so the survey must not decide.
    const host = body.FormerHost
    const hasJoined = reader.nodes().some(({ hostname }) => hostname.toLowerCase() === host)
    const reason = `volume ${name} was on ${host} in the Swarm, which ${hasJoined ? 'does not report it' : 'has not joined'}`
    const hint = `let ${host} join with its data, or copy the data and run meshctl volume restore ${name} --from NODE`
    return wait('imported', reason, hint)
  }

  const result = survey(reader, volume)
  if (result.kind === 'shared') return result
  if (result.kind === 'none') return { kind: 'anywhere', preferred: result.preferred }
  if (result.kind === 'among') return { kind: 'anywhere', preferred: [], only: result.nodes }
  if (result.kind === 'found') {
    const location = locateOn(reader, volume, result.node)
    if (location.kind !== 'wait' || location.problem.kind === 'starting') return location
    const hint = `make ${result.node.name} available again, or meshctl volume restore ${name} --empty`
    return wait(location.problem.kind, location.problem.reason, hint)
  }

  const nodes = listNames(result.nodes)
  if (result.kind === 'awaited') {
    const reason = `looking for existing data of volume ${name}`
    return wait('searching', reason, `wait for the answer of ${nodes}; its log says what delays it`)
  }
  if (result.kind === 'several') {
    const hint = `meshctl volume inspect ${name} shows their ages; choose one with meshctl volume restore ${name} --from NODE`
    return wait('several', `volume ${name} has data on ${nodes}`, hint)
  }
  const reason = `volume ${name} has data on ${nodes}, which the constraints exclude`
  const hint = `meshctl volume restore ${name} --from NODE copies it to a node that fits; --empty starts without it`
  return wait('excluded', reason, hint)
}

const maxListedNodes = 5

/** Names the first few nodes. */
export function listNames(nodes: readonly NodeView[]): string {
  const names = nodes.slice(0, maxListedNodes).map(({ name }) => name)
  return names.join(', ') + (nodes.length > names.length ? ' and others' : '')
}

const needsBackup: ReadonlySet<string> = new Set([
  'down',
  'removed',
  'deleted',
  'outdated',
  'unmounted',
])

/**
 * Returns the reason that a task shows while it waits for a volume. If the data may be lost, and no
 * other member has it, the text says what a restore would bring back.
 */
export function describeWait(
  view: ClusterView,
  volume: VolumeView,
  { kind, reason }: VolumeProblem,
): string {
  if (!needsBackup.has(kind) || findServiceWithPartner(view, volume) !== undefined) return reason
  const fallbacks = fallbacksOf(listCopies(view, volume))
  const [newest] = fallbacks
  const backup = fallbacks.find(({ Kind }) => Kind === 'backup')
  const onDisk = newest && newest !== backup ? `; there is ${describeCopy(newest)}` : ''
  return `${reason}${onDisk}; ${backup ? `last backup at ${backup.At}` : 'it has no backup'}`
}

/** Returns why no task could start on a volume now, or null. It works on any manager. */
export function findVolumeProblem(view: ClusterView, volume: VolumeView): VolumeProblem | null {
  const { catalog, observed } = view
  const reader: HomeReader = {
    catalog,
    observed,
    volumes: new VolumeEdits(catalog),
    nodes: () => nodesOf(catalog),
    node: (id) => nodeById(catalog, id),
  }
  const location = locateVolume(reader, volume)
  if (location.kind === 'wait') return location.problem
  if (location.kind !== 'node') return null
  const excluded = usersOf(reader, volume).find((user) => !suitsAll(location.node, [user]))
  if (excluded === undefined) return null
  const reason = `volume ${volume.name} is on ${location.node.name}, which the constraints of ${excluded.name} exclude`
  return { kind: 'excluded', reason, hint: adviseMove(volume.name) }
}
