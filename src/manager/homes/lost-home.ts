// Sums up what waits for a node that is down, for its alert and for the doctor.
import { listOf } from '#model/formats/words.ts'
import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { fallbacksOf } from '#model/volumes/advice.ts'
import { listCopies } from '#model/volumes/copies.ts'
import {
  adviseOnLostHome,
  failoverStateOf,
  servicesWaitingFor,
  type FailoverState,
} from '#model/volumes/failover.ts'
import { describeRunningMembers } from '#model/volumes/members.ts'
import { volumesOf, type VolumeView } from '#model/volumes/volume.ts'
import { findVolumeProblem } from './locate.ts'

/** The volumes that wait for one node, and the one remedy for them. */
interface LostHome {
  readonly volumeIds: readonly string[]
  readonly what: string
  readonly hint: string
}

/**
 * The states of volumes that wait, in the order in which they are named. `possible` comes first, because
 * its remedy, `volume restore node/NAME`, also names the remedies of the rest.
 */
const waitingStates: readonly FailoverState[] = ['possible', 'manual', 'member']

/** Describes the services and volumes that wait for a node because it is down. Null if none does. */
export function describeLostHome(view: ClusterView, node: string): LostHome | null {
  const onNode = volumesOf(view.catalog).filter(({ home }) => home === node)
  const byState = Map.groupBy(onNode, (volume) => failoverStateOf(view, volume))
  const waiting = waitingStates
    .flatMap((state) => byState.get(state) ?? [])
    .filter((volume) => findVolumeProblem(view, volume)?.kind === 'down')
  const [first, ...others] = waiting
  const home = nodeById(view.catalog, node)
  if (first === undefined || home === undefined) return null

  const parts = new Set(waiting.map((volume) => describeVolume(view, volume)))
  const hint = adviseOnLostHome(view, first, home, others)
  return { volumeIds: waiting.map(({ id }) => id), what: [...parts].join('; '), hint }
}

/** Says briefly who waits for a volume, because the detail of an alert has only 400 bytes. */
function describeVolume(view: ClusterView, volume: VolumeView): string {
  const members = describeRunningMembers(view, volume)
  if (members !== null) return members

  const services = servicesWaitingFor(view, volume)
  const backup = fallbacksOf(listCopies(view, volume)).find(({ Kind }) => Kind === 'backup')
  const age = backup ? `last backup at ${backup.At.replace(/\.\d+/, '')}` : 'no backup'
  return `${listOf(services)} ${services.length > 1 ? 'wait' : 'waits'} for volume ${volume.name} (${age})`
}
