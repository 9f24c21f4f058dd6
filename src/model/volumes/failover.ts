// What a volume needs while its home is lost. The alert, the doctor, the dashboard and
// `volume restore node/NAME` all follow this one verdict.
import { backupTargetByName } from '../backup/target.ts'
import { adviseOnFormerEntry, isFormerEntry } from '../cluster/former-entry.ts'
import { countOf, listOf } from '../formats/words.ts'
import type { NodeView } from '../node.ts'
import type { ClusterView } from '../observed.ts'
import { adviseRestore, fallbacksOf } from './advice.ts'
import { isNodeLost, listCopies } from './copies.ts'
import { findServiceWithPartner } from './members.ts'
import { servicesOfVolume, volumeMountsOf, holdsVolume } from './users.ts'
import type { VolumeView } from './volume.ts'

/**
 * Whether a volume of a lost node should be failed over.
 *
 * - `possible`: a service waits for it, and its newest copy is a backup of its files.
 * - `running`: its failover has begun.
 * - `member`: another member of its service runs or is starting, and probably has newer data than any backup.
 * - `manual`: a service waits, but a person must choose the data. There is no backup that can be
 *   read, or the backup is a dump, or a disk has a newer copy.
 * - `unused`: no service waits for it.
 */
export type FailoverState = 'possible' | 'running' | 'member' | 'manual' | 'unused'

/** Lists the names of the services that want a task on a volume. */
export const servicesWaitingFor = ({ catalog }: ClusterView, volume: VolumeView): string[] =>
  servicesOfVolume(catalog, volume.body).flatMap((service) => {
    const mount = volumeMountsOf(catalog, service).find(({ source }) => source === volume.name)
    return mount !== undefined && holdsVolume({ service, mount }) ? service.name : []
  })

/** Returns whether a volume should be failed over, or undefined unless its home is lost. */
export function failoverStateOf(view: ClusterView, volume: VolumeView): FailoverState | undefined {
  const { home, body } = volume
  if (home === null || body.IsShared === true || !isNodeLost(view, home)) return undefined
  if (body.Transfer?.Cause === 'failover' && !isNodeLost(view, body.Transfer.To)) return 'running'
  if (servicesWaitingFor(view, volume).length === 0) return 'unused'
  if (findServiceWithPartner(view, volume) !== undefined) return 'member'

  // A `node:` target may be lost together with the home, while another target has the backup too.
  const newest = fallbacksOf(listCopies(view, volume)).find(
    ({ Kind, Unavailable }) => Kind !== 'backup' || Unavailable === '',
  )
  const isOwnBackup = newest?.Kind === 'backup' && !newest.IsOfEarlierVolume
  return isOwnBackup && !newest.IsDump ? 'possible' : 'manual'
}

/** Most volumes whose steps one piece of advice names. */
const maxAdvisedVolumes = 3

/**
 * Tells the operator what to do about a volume whose home is down.
 *
 * @param others - Further volumes that wait for that home, and share this advice.
 */
export function adviseOnLostHome(
  view: ClusterView,
  volume: VolumeView,
  home: NodeView,
  others: readonly VolumeView[] = [],
): string {
  const volumes = [volume, ...others]
  const hasRejoined = listCopies(view, volume).some(
    ({ Kind, Node }) => Kind === 'current' && Node === home.name,
  )
  if (hasRejoined) return adviseOnEach(view, volumes)
  if (isFormerEntry(view, home)) {
    const mount = `if the new ${home.name} has the disk with the data, mount that disk`
    return `${mount}; otherwise ${adviseOnFormerEntry(home)}, and then: ${adviseOnEach(view, volumes)}`
  }

  const start = `start ${home.name} again, which loses nothing; if it is lost,`
  if (failoverStateOf(view, volume) === 'possible') {
    return `${start} switch it off and run meshctl volume restore node/${home.name}`
  }
  const lostTargets = targetsOnHome(view, volumes, home)
  const loss = lostTargets.length > 0 ? ` so are the backups on ${listOf(lostTargets)}:` : ''
  return `${start}${loss} switch it off, and then: ${adviseOnEach(view, volumes, lostTargets)}`
}

/** Lists the targets that keep backups of these volumes on their home. */
function targetsOnHome(
  view: ClusterView,
  volumes: readonly VolumeView[],
  home: NodeView,
): string[] {
  const backups = volumes
    .flatMap((it) => listCopies(view, it))
    .filter(({ Kind }) => Kind === 'backup')
  return [...new Set(backups.map(({ Place }) => Place))].filter(
    (name) => backupTargetByName(view.catalog, name)?.StoreNode === home.id,
  )
}

/** Words the steps that restore each of the volumes. */
function adviseOnEach(
  view: ClusterView,
  volumes: readonly VolumeView[],
  lostTargets: readonly string[] = [],
): string {
  const steps = volumes.slice(0, maxAdvisedVolumes).map((volume) => {
    const step = adviseRestore(view, volume, lostTargets)
    return volumes.length > 1 ? `for ${volume.name}, ${step}` : step
  })
  const rest = volumes.length - steps.length
  if (rest > 0) steps.push(`meshctl volume ls has the steps for ${countOf(rest, 'more volume')}`)
  return steps.join('; ')
}
