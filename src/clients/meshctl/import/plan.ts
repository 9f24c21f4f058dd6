// Decides what a move does, what will differ, and why it must not begin. It is pure.
import { normalize } from 'node:path/posix'
import type { ServiceSpec } from '#model/docker.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'
import { isJob } from '#model/jobs/job.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import type { ApiNetwork, ApiNode, ApiService, ApiTask } from '#model/responses/objects.ts'
import { withDefaultTag } from '#model/task-spec.ts'
import { mountsWithChangingIds } from '#model/volumes/changing-ids.ts'
import { classifyMounts } from '#model/volumes/mounts.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import { anyHost, findLinkedStacks, routedHostsOf, stackOf } from './links.ts'
import { markOf, unmarked, type TaskPlace } from '../swarm/import-mark.ts'
import { hostnameOf, hostOf, isReady, networksOf, type SwarmState } from './swarm.ts'
import {
  homesOf,
  hostsIn,
  isDelayed,
  isRunning,
  isWriter,
  localDataOf,
  locateData,
  mayRun,
  placesOf,
} from './volumes.ts'

/** The Swarm and meshd, as they were before the command changed anything. */
export interface BothSides {
  readonly there: SwarmState
  readonly here: {
    readonly nodes: readonly ApiNode[]
    readonly networks: readonly ApiNetwork[]
    readonly services: readonly ApiService[]
    readonly tasks: readonly ApiTask[]
    readonly volumes: readonly VolumeReport[]
    readonly edge: EdgeSettings
  }
}

/** What the operator reads before a move, as sentences. */
export interface MoveReport {
  readonly steps: string[]
  readonly notes: string[]
  /** Dangers that end the command, unless it has `--force`. */
  readonly risks: string[]
  /** Problems that always end the command. */
  readonly obstacles: string[]
}

/** A service that changes sides. */
export interface MovingService extends ApiService {
  /**
   * Whether the service starts on the new side before or after it stops on the old side.
   * `start-first` runs on both sides for a moment. `idle` is a job or has ended; any update would
   * run it again, so the Swarm's service is not changed, and meshd's stays stopped.
   */
  readonly order: 'start-first' | 'stop-first' | 'idle'
  readonly places: readonly TaskPlace[]
  /**
   * How far the move has got, from the mark on the Swarm's service. Absent until the import has
   * stopped the service there.
   */
  readonly phase: string | undefined
  /** The service of that name in meshd. */
  readonly counterpart: ApiService | undefined
}

const tasksIn = (side: Pick<SwarmState, 'tasks'>, id?: string): ApiTask[] =>
  side.tasks.filter(({ ServiceID }) => ServiceID === id)

/**
 * Describes how a service of the Swarm would move: in which order, and where its tasks run.
 *
 * @param hasEdge - Whether the edge can switch hosts between the two sides.
 */
export function describeService(
  marked: ApiService,
  { there, here }: BothSides,
  hasEdge: boolean,
): MovingService {
  const service = unmarked(marked)
  const { Spec } = service
  const mark = markOf(marked)
  const tasks = tasksIn(there, service.ID)

  const hasRun = tasks.some(
    ({ Status: { State } }) => State === 'complete' || (State === 'failed' && !isWriter(Spec)),
  )
  const hasEnded = hasRun && tasks.every((it) => it.DesiredState === 'shutdown')
  const isIdle = mark === undefined && (isJob(Spec.Mode) || hasEnded)

  const usesHostPorts =
    Spec.EndpointSpec?.Ports?.some(({ PublishMode }) => PublishMode === 'host') ||
    there.networks.some(({ Id, Driver }) => Driver !== 'overlay' && networksOf(Spec).includes(Id))
  const mayRunTwice =
    hasEdge && routedHostsOf(Spec, here.edge).length > 0 && !isWriter(Spec) && !usesHostPorts

  return {
    ...service,
    order: isIdle ? 'idle' : mayRunTwice ? 'start-first' : 'stop-first',
    places: mark?.places ?? placesOf(tasks.filter(isRunning), there.nodes),
    phase: mark?.phase,
    counterpart: here.services.find((it) => it.Spec.Name === Spec.Name),
  }
}

/** Whether an import has nothing left to do for a service. The operator may have removed it here since. */
export const hasMoved = ({ order, phase, counterpart }: MovingService): boolean =>
  order === 'idle' ? counterpart !== undefined : phase === 'moved'

/**
 * Reports an obstacle for each ready machine of the Swarm that is not exactly one ready node of
 * meshd. Clients and data may be on any machine.
 */
export function checkNodes({ there, here }: BothSides, { obstacles }: MoveReport): void {
  const hosts = there.nodes.filter(isReady).map(hostOf)
  for (const host of new Set(hosts)) {
    const count = here.nodes.filter((it) => isReady(it) && hostOf(it) === host).length
    if (count === 0) {
      obstacles.push(`${host} is no ready node of meshd; run \`meshctl swarm join\` there`)
    }
    if (count > 1 || hosts.indexOf(host) !== hosts.lastIndexOf(host)) {
      obstacles.push(
        `several machines are called ${host}, so the import cannot tell which has the data`,
      )
    }
  }
}

/** Says what to do about a stack that cannot stay behind. Only a stack that the Swarm has can be named. */
export const describeLink = ({ services }: SwarmState, stack: string, reason: string): string =>
  services.some((it) => stackOf(unmarked(it).Spec) === stack)
    ? `${stack} must move too, so add its name: ${reason}`
    : `${stack} exists only in meshd, so remove it here and deploy it to the Swarm first: ${reason}`

/**
 * Names the stacks that must move too.
 *
 * @param specs - The services of the side that `stacks` leave, without Traefik.
 * @param traefik - Its networks link no stacks. `needs` says whether it cannot run without a service.
 */
export function checkLinks(
  { there, here }: BothSides,
  stacks: ReadonlySet<string>,
  specs: readonly ServiceSpec[],
  traefik: { readonly spec: ServiceSpec; needs(spec: ServiceSpec): boolean } | null,
  { obstacles, notes }: MoveReport,
): void {
  const overlays = [...there.networks, ...here.networks].filter((it) => it.Driver === 'overlay')
  const names = new Map(overlays.map(({ Id, Name }) => [Id, Name]))
  const namesOf = (spec: ServiceSpec) => networksOf(spec).flatMap((id) => names.get(id) ?? [])
  const exempt = traefik ? namesOf(traefik.spec) : []
  const linking = new Map([...names].filter(([, name]) => !exempt.includes(name)))
  const linked = findLinkedStacks(stacks, specs, linking, here.edge)
  const { moving = [], staying = [] } = Object.groupBy(specs, (it) =>
    stacks.has(stackOf(it)) ? 'moving' : 'staying',
  )

  const isHostless = (spec: ServiceSpec) => routedHostsOf(spec, here.edge).includes(anyHost)
  if (traefik && stacks.has(stackOf(traefik.spec))) {
    for (const spec of staying.filter((it) => routedHostsOf(it, here.edge).length > 0)) {
      linked.set(stackOf(spec), `${spec.Name} would lose its routes`)
    }
  } else if (traefik) {
    for (const spec of moving) {
      if (isHostless(spec)) {
        linked.set(
          stackOf(traefik.spec),
          `${spec.Name} has a router without a host name, or on a third entry point`,
        )
      }
      if (traefik.needs(spec)) linked.set(stackOf(traefik.spec), `Traefik needs ${spec.Name}`)
    }
    for (const { Name } of staying.filter(isHostless)) {
      notes.push(`service ${Name}: its routers without a host name do not get the hosts that move`)
    }
  }
  for (const [stack, reason] of linked) obstacles.push(describeLink(there, stack, reason))

  // Traefik's networks link no stacks, but direct traffic on them stops.
  for (const name of exempt.filter((it) => moving.flatMap(namesOf).includes(it))) {
    const others = staying.filter((it) => namesOf(it).includes(name)).map(({ Name }) => Name)
    if (others.length > 0) {
      notes.push(`network ${name}: direct traffic to and from ${others.join(', ')} breaks`)
    }
  }
}

/**
 * Adds to the report what prevents or endangers the move of one service to meshd.
 *
 * @param imageVolumes - The paths that the service's image declares as volumes.
 */
// oxlint-disable-next-line complexity -- It is split when the imports get a typed plan.
export function checkImport(
  { ID, Spec, UpdateStatus, order, places, phase, counterpart }: MovingService,
  { there, here }: BothSides,
  imageVolumes: readonly string[],
  { obstacles, risks, notes }: MoveReport,
): void {
  const { Name, Mode } = Spec
  if (phase !== undefined) return
  const refuse = (text: string): void => void obstacles.push(`${Name} ${text}`)

  // The Swarm's tasks must be settled, because they show where the data is.
  const tasks = tasksIn(there, ID)
  const hasData = isWriter(Spec) || localDataOf(Spec).length > 0
  const unsettled = tasks.find(
    (it) => mayRun(it) && (order === 'idle' || (hasData && !isRunning(it))),
  )
  if (order === 'stop-first' && counterpart && !isStopped(counterpart.Spec.Labels)) {
    refuse(
      `is started on both sides; if the Swarm has the current data, run \`meshctl service rm ${Name}\`, and otherwise \`docker service rm ${Name}\``,
    )
  }

  if (
    /^(?:updating|rollback_started)$/.test(UpdateStatus?.State ?? '') &&
    tasks.some((it) => mayRun(it) && !isRunning(it))
  ) {
    refuse('is being updated; wait for that')
  } else if (
    places.length === 0 &&
    tasks.some(isDelayed) &&
    tasks.some((it) => it.Status.State === 'complete')
  ) {
    notes.push(`service ${Name}: it runs at once, without the rest of its restart delay`)
  } else if (unsettled !== undefined) {
    refuse(
      `has a task that is ${unsettled.Status.State} on ${hostnameOf(there.nodes, unsettled.NodeID) ?? 'no node'}; wait for it, or remove that node if it is gone`,
    )
  } else if (order !== 'idle' && hasData && places.length < (Mode?.Replicated?.Replicas ?? 1)) {
    refuse('lacks a running task, which would show where its current data is; repair it first')
  } else if (order !== 'idle' && places.length === 0 && Mode?.Replicated?.Replicas) {
    risks.push(`${Name} has no running task in the Swarm, so its health is not checked here`)
  }

  if (counterpart && dataFormOf(counterpart.Spec) !== dataFormOf(Spec)) {
    risks.push(`${Name} exists here with another image or other mounts, and may be replaced`)
  }
  for (const source of mountsWithChangingIds(Spec)) {
    refuse(
      `would start empty, because ${source} holds an id that changes; move the data to a name with {{.Node.Hostname}} or {{.Service.Name}} first`,
    )
  }

  for (const { name, hostname } of homesOf(Spec, places)) {
    // A home outlasts `--back`. With several users of the name, only the daemon knows whose home it is.
    const users = there.services.filter((it) =>
      localDataOf(it.Spec).some((to) => to.source === name),
    )
    if (users.length > 1) continue
    const homes = here.volumes.filter((it) => it.Name === name && it.Kind === 'kept' && it.HomeID)
    const old = homes.find(({ Services }) => Services.every((it) => it === Name))
    if (old && !homes.some(({ HomeID }) => hostnameOf(here.nodes, HomeID) === hostname)) {
      refuse(
        `runs on ${hostname}, but volume ${name} has its home on ${old.Home}; if ${hostname} has the current data, run \`meshctl volume restore ${old.Reference} --from ${hostname}\`, and otherwise constrain the Swarm's service to ${old.Home}`,
      )
    }
  }

  const mounts = classifyMounts(Spec)
  if (Mode?.Replicated && mounts.some((it) => it.isPerSlot)) {
    if (places.some(({ slot }, at) => slot !== at + 1)) {
      refuse('has data by slot, and meshd would fill the gap in its slots; scale it up first')
    }
    const isSpread = hostsIn(places).length > 1
    if (isSpread && homesOf(Spec, places).length > 0) {
      risks.push(
        `${Name} has a volume by slot on several nodes, and cannot go back until they are on one`,
      )
    } else if (isSpread && localDataOf(Spec).some((it) => it.isPerSlot)) {
      risks.push(
        `${Name} has a folder by slot, and a slot may change its node; that needs a shared file system`,
      )
    }
  }

  const { Mounts = [] } = Spec.TaskTemplate.ContainerSpec
  const anonymous = [
    ...Mounts.flatMap(({ Type, Source, Target }) => (Type === 'volume' && !Source ? Target : [])),
    ...imageVolumes.filter(
      (path) => !Mounts.some(({ Target }) => normalize(`${Target}/`) === normalize(`${path}/`)),
    ),
  ]
  for (const path of places.length > 0 ? anonymous : []) {
    risks.push(`${Name} loses its anonymous volume at ${path}, as with every new task`)
  }
}

/**
 * Adds to the report what prevents or endangers the return of one service to the Swarm. It must
 * start there on all that was written here, and as the only writer.
 */
export function checkReturn(
  { Spec, places, phase, order, counterpart }: MovingService,
  { there, here }: BothSides,
  { obstacles, risks, notes }: MoveReport,
): void {
  const { Name } = Spec
  if (phase === undefined) {
    if (order === 'stop-first' && counterpart && !isStopped(counterpart.Spec.Labels)) {
      risks.push(
        `${Name} is started on both sides, and the Swarm's task may lack what was written here`,
      )
    }
    return
  }

  const located = locateData(Spec, places, here.volumes, here.nodes)
  obstacles.push(...located.obstacles)
  for (const host of located.hosts) {
    if (
      !there.nodes.some(
        (it) => hostOf(it) === host && isReady(it) && it.Spec.Availability === 'active',
      )
    ) {
      obstacles.push(
        `${Name} has its data on ${host}, which is no ready and active node of the Swarm`,
      )
    }
  }
  if (located.hosts.length > 0) {
    notes.push(
      `service ${Name}: a constraint keeps it with its data on ${located.hosts.join(', ')}`,
    )
  }

  if (counterpart === undefined) return
  for (const { NodeID } of isWriter(Spec) ? tasksIn(here, counterpart.ID).filter(mayRun) : []) {
    const down = here.nodes.find((it) => it.ID === NodeID && !isReady(it))
    if (down) obstacles.push(`${Name} may still run on ${hostOf(down)}, which is down`)
  }

  const started = tasksIn(here, counterpart.ID).filter(
    ({ Status }) => Status.ContainerStatus?.ContainerID,
  )
  const others = hostsIn(placesOf(started, here.nodes)).filter((it) => !located.hosts.includes(it))
  if (others.length > 0 && localDataOf(Spec).some((it) => it.class !== 'kept')) {
    risks.push(`${Name} has also written on ${others.join(', ')}, where the Swarm will not run it`)
  }

  if (isWriter(counterpart.Spec) && dataFormOf(counterpart.Spec) !== dataFormOf(Spec)) {
    risks.push(
      `${Name} has another image or other mounts here, so the Swarm's may not fit the data; change them there with \`docker service update --detach\``,
    )
  }
}

/**
 * Returns a service's image and mounts as a string to compare. They decide which data it has, and
 * which program reads the data.
 */
function dataFormOf(spec: ServiceSpec): string {
  const mounts = classifyMounts(spec).map(
    ({ source, target, isPerSlot }) =>
      `${source}:${target}:${isPerSlot && spec.Mode?.Replicated?.Replicas}`,
  )
  return [withDefaultTag(spec.TaskTemplate.ContainerSpec.Image), ...mounts.sort()].join()
}
