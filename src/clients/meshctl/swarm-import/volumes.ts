// The rules that keep a service on its data, on the way in and on the way back. They are pure.
import { normalize } from 'node:path/posix'
import type { SwarmHostFacts } from '#model/cluster/swarm-import.ts'
import type { ServiceSpec } from '#model/docker.ts'
import type { ApiNode, ApiTask } from '#model/responses/objects.ts'
import { hasEnded } from '#model/task.ts'
import { classifyMounts, writesData } from '#model/volumes/mounts.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import type { TaskPlace } from '../swarm/import-mark.ts'
import { hostnameOf, hostOf } from './swarm.ts'

/** Whether two tasks of this spec could damage each other's data. */
export const isWriter = (spec: ServiceSpec): boolean => classifyMounts(spec).some(writesData)

/** The local volumes and writable folders of a spec, which another machine lacks or has in an older state. */
export const localDataOf = (spec: ServiceSpec): ReturnType<typeof classifyMounts> =>
  classifyMounts(spec).filter((it) =>
    it.class === 'bind' ? writesData(it) : it.class !== 'shared' && it.class !== 'disposable',
  )

/** The facts of each machine that has reported them, by lower-case host name. */
export type FactsByHost = ReadonlyMap<string, SwarmHostFacts>

function isSharedPath({ MountPoints }: SwarmHostFacts, path: string): boolean {
  const [deepest] = MountPoints.filter(({ Path }) =>
    normalize(`${path}/`).startsWith(`${Path}/`),
  ).sort((left, right) => right.Path.length - left.Path.length)
  return deepest?.IsShared === true
}

/**
 * Lists the machines that have all of `mounts` on a network file system. It is empty unless the
 * machines of `places` are among them, because the data is there.
 */
export function hostsSharing(
  mounts: ReturnType<typeof localDataOf>,
  places: readonly TaskPlace[],
  machines: FactsByHost,
): string[] {
  const paths = mounts.map((it) => (it.class === 'bind' ? it.source : it.device))
  // A template may give each machine another folder.
  const isShared = (facts: SwarmHostFacts): boolean =>
    paths.every((path) => path !== undefined && !path.includes('{{') && isSharedPath(facts, path))
  const hosts = [...machines].flatMap(([host, facts]) => (isShared(facts) ? host : []))
  return hostsIn(places).every((host) => hosts.includes(host)) ? hosts : []
}

/** Whether a task may have or get a process. Only its node can say that it has ended, and `orphaned` is a guess. */
export const mayRun = ({ DesiredState, Status: { State } }: ApiTask): boolean =>
  State === 'new' || State === 'pending'
    ? DesiredState === 'ready' || DesiredState === 'running'
    : !hasEnded(State) || State === 'orphaned'

/** Whether a task runs, and is meant to. */
export const isRunning = ({ DesiredState, Status }: ApiTask): boolean =>
  DesiredState === 'running' && Status.State === 'running'

/** Whether a task waits out a restart delay of a minute or more, with which stacks run periodic work. */
export const isDelayed = ({ DesiredState, Spec }: ApiTask): boolean =>
  DesiredState === 'ready' && (Spec.RestartPolicy?.Delay ?? 0) >= 60e9

/** Returns the slot and the host name of each task, sorted by slot. */
export const placesOf = (tasks: readonly ApiTask[], nodes: readonly ApiNode[]): TaskPlace[] =>
  tasks
    .map(({ NodeID, Slot = 1 }) => ({ slot: Slot, hostname: hostnameOf(nodes, NodeID) ?? '' }))
    .sort((left, right) => left.slot - right.slot || left.hostname.localeCompare(right.hostname))

/** The distinct host names of some places. */
export const hostsIn = (places: readonly { readonly hostname: string }[]): string[] => [
  ...new Set(places.map(({ hostname }) => hostname)),
]

/** Returns the constraints that keep a service on these machines. Constraints have no "or". */
export function pinTo(
  hosts: readonly string[],
  { Mode }: ServiceSpec,
  nodes: readonly ApiNode[],
): string[] {
  if (hosts.length === 1 && Mode?.Global === undefined) return [`node.hostname==${hosts[0]}`]
  const others = hosts.length === 0 ? [] : new Set(nodes.map(hostOf)).difference(new Set(hosts))
  return [...others].sort().map((hostname) => `node.hostname!=${hostname}`)
}

/** Lists the volumes that get a home. The Swarm may have left older copies, so its tasks tell where. */
export const homesOf = (
  spec: ServiceSpec,
  places: readonly TaskPlace[],
): { readonly name: string; readonly hostname: string }[] =>
  places.flatMap(({ slot, hostname }, at) =>
    classifyMounts(spec, slot).flatMap((it) => {
      // Replicas on one machine share their volume.
      const isKept =
        it.class === 'kept' || (it.class === 'replicated' && hostsIn(places).length === 1)
      return isKept && (it.isPerSlot || at === 0) ? { name: it.source, hostname } : []
    }),
  )

/**
 * Returns the machines on which the Swarm may start a service again, and the reasons why it may
 * not.
 *
 * @param nodes - The nodes of meshd.
 * @param machines - They show data that every node can reach, which needs no particular machine.
 */
export function locateData(
  spec: ServiceSpec,
  places: readonly TaskPlace[],
  volumes: readonly VolumeReport[],
  nodes: readonly ApiNode[],
  machines: FactsByHost = new Map(),
): { readonly hosts: string[]; readonly obstacles: string[] } {
  const former = localDataOf(spec).length === 0 ? [] : hostsIn(places)
  const obstacles: string[] = []

  // A service that had no task in the Swarm may have got its volume here.
  const named = homesOf(spec, places.length > 0 ? places : [{ slot: 1, hostname: '' }])
  const homes = named.flatMap(({ name, hostname: before }) => {
    const all = volumes.filter(({ Name }) => Name === name)
    const own = all.filter(({ Services }) => Services.includes(spec.Name))
    if (all.length === 0 && before !== '') obstacles.push(`volume ${name} no longer exists`)

    return (own.length > 0 ? own : all).flatMap((volume) => {
      const { Kind, HomeID, Reference, Copies, Transfer, IsSettingUp } = volume
      if (Kind === 'shared' || (HomeID === '' && before === '')) return []
      const hostname = hostnameOf(nodes, HomeID) ?? before
      const isIntact = Copies.some((it) => it.Kind === 'live' && it.Unavailable === '')
      if (!isIntact || Transfer !== undefined || IsSettingUp) {
        obstacles.push(
          `volume ${name} is being copied, or is not available; see \`meshctl volume inspect ${Reference}\``,
        )
      } else if (before !== '' && !former.includes(hostname)) {
        obstacles.push(
          `volume ${name} has moved to ${hostname}; bring it back with \`meshctl volume move ${Reference} ${before}\``,
        )
      }
      return { hostname }
    })
  })

  const hosts = hostsIn(homes)
  if (hosts.length > 1) {
    obstacles.push(
      `${spec.Name} has volumes on ${hosts.join(', ')}, and the Swarm cannot keep a slot on its node; bring them to one node with \`meshctl volume move\``,
    )
  }
  if (hosts.length > 0) return { hosts, obstacles }

  const sharing = hostsSharing(localDataOf(spec), places, machines)
  const isEverywhere = nodes.every((it) => sharing.includes(hostOf(it)))
  return { hosts: isEverywhere ? [] : former, obstacles }
}
