// What a volume needs while its home is lost. The alert, the doctor, the dashboard and
// `volume restore node/NAME` all follow this one verdict.
import { adviseOnFormerEntry, isFormerEntry } from '../cluster/former-entry.ts'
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

/** Tells the operator what to do about a volume whose home is down. */
export function adviseOnLostHome(view: ClusterView, volume: VolumeView, home: NodeView): string {
  const hasRejoined = listCopies(view, volume).some(
    ({ Kind, Node }) => Kind === 'current' && Node === home.name,
  )
  if (hasRejoined) return adviseRestore(view, volume)
  if (isFormerEntry(view, home)) {
    const mount = `if the new ${home.name} has the disk with the data, mount that disk`
    return `${mount}; otherwise ${adviseOnFormerEntry(home)}, and then: ${adviseRestore(view, volume)}`
  }

  const start = `start ${home.name} again, which loses nothing; if it is lost,`
  if (failoverStateOf(view, volume) !== 'possible') {
    return `${start} switch it off, and then: ${adviseRestore(view, volume)}`
  }
  return `${start} switch it off and run meshctl volume restore node/${home.name}`
}
