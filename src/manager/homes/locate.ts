// Says where the tasks of a volume may start, or why they must wait.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { lastBackupOf, repositoriesOfVolume } from '#model/backup/repository.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { nodeById, nodesOf, type NodeView } from '#model/node.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import { suitsAll } from '#model/volumes/claims.ts'
import { findDataFault, isHeld, type DataFault, type VolumeView } from '#model/volumes/volume.ts'
import type { FilterRejection } from '../scheduler/filters.ts'
import { claimsOf, usersOf, volumeRecordOf, type HomeReader } from './home-store.ts'
import { survey } from './survey.ts'
import { VolumeEdits } from './volume-edits.ts'

/** Why no task can start on a volume now. `reason` is a sentence that names the volume. */
export interface VolumeProblem extends FilterRejection {
  /** `searching` and `held` end by themselves. */
  readonly kind:
    | 'searching'
    | 'held'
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
  /** It has no data yet. */
  | { readonly kind: 'anywhere'; readonly preferred: readonly NodeId[] }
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

/** Locates a volume by its home or, if it has none, by the survey. */
export function locateVolume(reader: HomeReader, volume: VolumeView): VolumeLocation {
  const { name, home, body } = volume
  if (body.IsShared === true) return { kind: 'shared' }
  if (isHeld(volume)) return held(name)
  if (home === null) return locateData(reader, volume)
  const node = reader.node(home)
  if (node === undefined)
    return wait(
      'removed',
      `volume ${name} is on a node that was removed`,
      hintAfterRemoval(reader, volume),
    )
  const location = locateOn(reader, volume, node)
  const record = volumeRecordOf(reader, home, name)
  const fault = record === undefined || body.Setup ? null : findDataFault(volume, record)
  if (location.kind === 'wait' || fault === null) return location
  const { text, hint } = fault
  return wait(fault.kind, `${text} on ${node.name}`, hint)
}

function hintAfterRemoval(reader: HomeReader, volume: VolumeView): string {
  const { name } = volume
  const failover = `meshctl volume failover ${name} restores a backup`
  const [claim] = claimsOf(reader, volume)
  if (claim === undefined)
    return `${failover}; meshctl volume adopt ${name} takes another copy, or --empty`
  const node = claim.node.name
  const adopt = `meshctl volume adopt ${name} ${node}`
  if (claim.kind === 'valid') return `${node} has its data, which ${adopt} takes; ${failover}`
  if (claim.kind === 'excluded')
    return `${node} has its data, but the constraints exclude it: give it its labels again, or run ${adopt}`
  return `${node} reports a copy, but cannot prove that it was the home: run ${adopt} only if it was; ${failover}`
}

function locateOn(reader: HomeReader, { name, body }: VolumeView, node: NodeView): VolumeLocation {
  const presence = presenceOf(reader.observed, node.id)
  if (node.state === 'down' || (!isPresent(presence) && presence !== 'unseen')) {
    const hint = `start ${node.name} again; meshctl volume failover ${name} restores a backup on another node`
    return wait('down', `volume ${name} is on ${node.name}, which is down`, hint)
  }
  if (node.availability !== 'drain') return { kind: 'node', node }
  const hint = `meshctl volume move ${name} NODE, or meshctl node update --availability active ${node.name}`
  if (body.Transfer !== undefined) return held(name)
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
    const hint = `let ${host} join with its data, or copy the data and run meshctl volume adopt ${name} NODE`
    return wait('imported', reason, hint)
  }
  const result = survey(reader, volume)
  if (result.kind === 'shared') return result
  if (result.kind === 'none') return { kind: 'anywhere', preferred: result.preferred }
  if (result.kind === 'found') {
    const location = locateOn(reader, volume, result.node)
    if (location.kind !== 'wait') return location
    const hint = `make ${result.node.name} available again, or meshctl volume adopt ${name} --empty`
    return wait(location.problem.kind, location.problem.reason, hint)
  }
  const nodes = listNames(result.nodes)
  if (result.kind === 'awaited') {
    const reason = `looking for existing data of volume ${name}`
    return wait('searching', reason, `wait for the answer of ${nodes}; its log says what delays it`)
  }
  if (result.kind === 'several') {
    const hint = `choose one with meshctl volume adopt ${name} NODE, or --empty`
    return wait('several', `volume ${name} has data on ${nodes}`, hint)
  }
  const reason = `volume ${name} has data on ${nodes}, which the constraints exclude`
  const hint = `meshctl volume adopt ${name} NODE and then meshctl volume move ${name} NODE; or adopt it with --empty`
  return wait('excluded', reason, hint)
}

const maxListedNodes = 5

function listNames(nodes: readonly NodeView[]): string {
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

/** The reason that a task shows. If the data may be lost, it says what a restore would bring back. */
export function describeWait(
  catalog: CatalogReader,
  volume: VolumeView,
  { kind, reason }: VolumeProblem,
): string {
  if (!needsBackup.has(kind)) return reason
  const backup = lastBackupOf(repositoriesOfVolume(catalog, volume.id))
  return `${reason}; ${backup ? `last backup at ${formatRfc3339(backup.AtMs)}` : 'it has no backup'}`
}

/** The hint for a home that cannot take a task. */
export const moveHint = (name: string): string => `meshctl volume move ${name} NODE`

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
  return { kind: 'excluded', reason, hint: moveHint(volume.name) }
}
