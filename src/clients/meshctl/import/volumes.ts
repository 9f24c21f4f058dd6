// Finds the machines on which the tasks of a Swarm's service have their data.
import type { ApiService } from '#model/responses/objects.ts'
import { classifyMounts } from '#model/volumes/mounts.ts'
import { hostnameOf, type SwarmState } from './swarm-state.ts'

/** A volume, and the machine on which the Swarm last ran its task. */
export interface FormerHome {
  readonly name: string
  readonly hostname: string
}

interface LocatedVolumes {
  readonly homes: readonly FormerHome[]
  readonly constraints: readonly string[]
  readonly notes: readonly string[]
}

/**
 * The Swarm may have left older copies on other machines, so the tasks tell which one is current.
 * A job has no home recorded: it joins that of a service, or the nodes are searched for its data.
 *
 * @param pinsVolumes - If false, there are no homes and no constraints.
 */
export function locateVolumes(
  { ID, Spec }: ApiService,
  state: SwarmState,
  pinsVolumes: boolean,
): LocatedVolumes {
  const { Mounts = [] } = Spec.TaskTemplate.ContainerSpec
  const notes = Mounts.filter(({ Type, Source }) => Type === 'volume' && !Source).map(
    ({ Target }) => `the anonymous volume at ${Target} starts empty, as it does for every new task`,
  )
  const placed = Spec.Mode?.Replicated === undefined ? [] : placementOf(ID, state)
  const hosts = [...new Set(placed.map(({ hostname }) => hostname))].sort()
  const [first] = placed
  if (first === undefined) return { homes: [], constraints: [], notes }
  const mounts = classifyMounts(Spec)
  const folders = mounts.flatMap((it) =>
    it.class === 'bind' && it.isWritable && !it.source.endsWith('.sock') ? it.source : [],
  )
  const common = mounts.flatMap((it) => (it.class === 'replicated' ? it.source : []))
  // Replicas on one machine share their volume, and would each get an empty one elsewhere.
  const isPinned = pinsVolumes && common.length > 0 && hosts.length === 1
  const homes = (pinsVolumes ? placed : []).flatMap(({ slot, hostname }, at) =>
    classifyMounts(Spec, slot).flatMap((it) => {
      const isKept = it.class === 'kept' || (it.class === 'replicated' && isPinned)
      return isKept && (it.isPerSlot || at === 0) ? { name: it.source, hostname } : []
    }),
  )
  notes.push(...homes.map(({ name, hostname }) => `volume ${name} has its home on ${hostname}`))
  const constraints = isPinned ? [`node.hostname==${first.hostname}`] : []
  if (isPinned) {
    notes.push(`it gets the constraint ${constraints[0]}, because its replicas share data there`)
  } else if (common.length > 0) {
    notes.push(
      `its data (${common.join(', ')}) is on ${hosts.join(', ')}, and its tasks may start on other nodes`,
    )
  }
  // A folder may be shared between the machines, so it is not a reason for a constraint.
  if (folders.length > 0 && homes.length === 0) {
    notes.push(
      `it can write to ${folders.join(', ')} on ${hosts.join(', ')}, and its tasks may start on any node that its constraints allow`,
    )
  }
  return { homes, constraints, notes }
}

/** Where the running tasks of a service are, or else where the last task of each slot was. */
function placementOf(id: string, state: SwarmState): { slot: number; hostname: string }[] {
  const all = state.tasks.filter(({ ServiceID }) => ServiceID === id)
  const current = all.filter(({ DesiredState }) => DesiredState === 'running')
  const last = new Map(all.map((task) => [task.Slot, task])).values()
  return (current.length > 0 ? current : [...last].reverse()).flatMap(({ NodeID, Slot = 1 }) => {
    const hostname = hostnameOf(state, NodeID)
    return hostname === undefined ? [] : { slot: Slot, hostname }
  })
}
