// The rules that say what prevents or endangers the move of a service, in either direction. They are pure.
import { normalize } from 'node:path/posix'
import { asData, printable } from '#mesh/base/mesh-error.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import { withDefaultTag } from '#model/task-spec.ts'
import { mountsWithChangingIds } from '#model/volumes/changing-ids.ts'
import { classifyMounts } from '#model/volumes/mounts.ts'
import {
  mergeConcerns,
  note,
  obstacle,
  risk,
  type Concern,
  type Concerns,
} from '../migration/plan.ts'
import { hasCronSchedule, isCronScheduler, runsOnSchedule } from '../swarm/cronjob.ts'
import { tasksIn, type BothSides, type MovingService } from './plan.ts'
import { hostnameOf, hostOf, isReady, networksOf } from './swarm.ts'
import { isImported } from './translate.ts'
import {
  homesOf,
  hostsIn,
  hostsSharing,
  isDelayed,
  isRunning,
  isWriter,
  localDataOf,
  locateData,
  mayRun,
  placesOf,
} from './volumes.ts'

type MoveRule = (service: MovingService, sides: BothSides) => Iterable<Concern>

const importRules: readonly MoveRule[] = [
  checkCounterpart,
  checkTasks,
  checkSchedule,
  checkLocalNetworks,
  checkChangingIds,
  checkOldHomes,
  checkSlots,
  checkAnonymousVolumes,
]

const returnRules: readonly MoveRule[] = [checkDataLocation, checkWritesHere]

const applyRules = (
  rules: readonly MoveRule[],
  service: MovingService,
  sides: BothSides,
): Concerns => mergeConcerns(rules.flatMap((rule) => [...rule(service, sides)]))

/** Lists what prevents or endangers the move of one service to meshd, unless that move has begun. */
export const checkImport = (service: MovingService, sides: BothSides): Concerns =>
  applyRules(service.phase === undefined ? importRules : [], service, sides)

/**
 * Lists what prevents or endangers the return of one service to the Swarm. It must start there on
 * all that was written here, and as the only writer.
 */
export function checkReturn(service: MovingService, sides: BothSides): Concerns {
  if (service.phase !== undefined) return applyRules(returnRules, service, sides)

  const { Name } = service.Spec
  const text = `${Name} is started on both sides, and the Swarm's task may lack what was written here`
  return mergeConcerns(isStartedTwice(service) ? [risk('both-sides', Name, text)] : [])
}

/**
 * Returns an obstacle for each ready machine of the Swarm that is not exactly one ready node of
 * meshd. Clients and data may be on any machine.
 */
export function checkNodes({ there, here }: BothSides): Concerns {
  const byHost = Map.groupBy(there.nodes.filter(isReady), hostOf)
  const found = [...byHost].flatMap(([host, namesakes]) => {
    const count = here.nodes.filter((it) => isReady(it) && hostOf(it) === host).length
    if (count === 0) {
      return obstacle(`${host} is no ready node of meshd; run \`meshctl swarm join\` there`)
    }
    if (count === 1 && namesakes.length === 1) return []
    return obstacle(
      `several machines are called ${host}, so the import cannot tell which has the data`,
    )
  })
  return mergeConcerns(found)
}

/** Whether a service of meshd is meant to have tasks. */
export const isStarted = ({ Labels, Mode }: ServiceSpec): boolean =>
  !isStopped(Labels) && Mode?.Replicated?.Replicas !== 0

/** Whether meshd runs a service that must not run twice, and that the import has not stopped in the Swarm. */
const isStartedTwice = ({ order, counterpart }: MovingService): boolean =>
  order === 'stop-first' && counterpart !== undefined && isStarted(counterpart.Spec)

/** Checks a service of the same name in meshd. */
function* checkCounterpart(service: MovingService): Iterable<Concern> {
  const { Spec, counterpart } = service
  const { Name } = Spec
  if (isStartedTwice(service)) {
    yield obstacle(
      `${Name} is started on both sides; if the Swarm has the current data, run \`meshctl service rm ${Name}\`, and otherwise \`docker service rm ${Name}\``,
    )
  }
  if (counterpart && dataFormOf(counterpart.Spec) !== dataFormOf(Spec)) {
    yield risk(
      'changed',
      Name,
      `${Name} exists here with another image or other mounts, and may be replaced`,
    )
  }
}

/** Checks that the Swarm's tasks are settled, because they show where the data is. */
function checkTasks(service: MovingService, { there }: BothSides): Concern[] {
  const { ID, Spec, UpdateStatus, order, places } = service
  const { Name, Mode } = Spec
  const tasks = tasksIn(there, ID)

  const isUpdating = /^(?:updating|rollback_started)$/.test(UpdateStatus?.State ?? '')
  if (isUpdating && tasks.some((it) => mayRun(it) && !isRunning(it))) {
    return [obstacle(`${Name} is being updated; wait for that`)]
  }

  const isPeriodic = tasks.some(isDelayed) && tasks.some((it) => it.Status.State === 'complete')
  if (places.length === 0 && isPeriodic) {
    return [note(`service ${Name}: it runs at once, without the rest of its restart delay`)]
  }

  const hasData = isWriter(Spec) || localDataOf(Spec).length > 0
  const isResting = order === 'idle' || (runsOnSchedule(Spec) && places.length === 0)
  const unsettled = tasks.find((it) => mayRun(it) && (isResting || (hasData && !isRunning(it))))
  if (unsettled !== undefined) {
    const host = hostnameOf(there.nodes, unsettled.NodeID) ?? 'no node'
    return [
      obstacle(
        `${Name} has a task that is ${unsettled.Status.State} on ${host}; wait for it, or remove that node if it is gone`,
      ),
    ]
  }
  if (isResting) return []

  const replicas = Mode?.Replicated?.Replicas
  if (hasData && places.length < (replicas ?? 1)) {
    return [
      obstacle(
        `${Name} lacks a running task, which would show where its current data is; repair it first`,
      ),
    ]
  }
  const text = `${Name} has no running task in the Swarm, so its health is not checked here`
  return places.length === 0 && replicas ? [risk('no-task', Name, text)] : []
}

/** Checks that swarm-cronjob can go on starting a service. */
function* checkSchedule(
  { Spec, order, places }: MovingService,
  { there, here }: BothSides,
): Iterable<Concern> {
  const { Name } = Spec
  if (!hasCronSchedule(Spec)) return

  if (order === 'idle') {
    yield risk(
      'schedule',
      Name,
      `${Name} arrives stopped, so its schedule ends until you run \`meshctl service start ${Name}\``,
    )
  } else if (runsOnSchedule(Spec) && places.length > 0) {
    yield risk(
      'schedule',
      Name,
      `${Name} may be in a scheduled run, which would begin again here; wait for its end`,
    )
  } else if (runsOnSchedule(Spec) && Spec.Mode?.Global) {
    yield note(`service ${Name}: it runs once when it arrives, because it is global`)
  }

  if (![...there.services, ...here.services].some((it) => isCronScheduler(it.Spec))) {
    yield note(`service ${Name}: its schedule needs a swarm-cronjob that uses meshd's socket`)
  }
}

/**
 * Checks the networks of scope `swarm` that are no overlays. An engine has only one network of a
 * name, and a manager of the Swarm keeps the Swarm's even without a task.
 */
function* checkLocalNetworks(
  { Spec, places }: MovingService,
  { there }: BothSides,
): Iterable<Concern> {
  const workers = there.nodes.filter((it) => it.Spec.Role === 'worker').map(hostOf)
  const startsOnManager = hostsIn(places).some((host) => !workers.includes(host))
  for (const network of there.networks.filter(({ Id }) => networksOf(Spec).includes(Id))) {
    if (network.Driver === 'overlay' || !isImported(network)) continue
    const text = `${Spec.Name} cannot start on an engine that has the Swarm's ${network.Driver} network ${network.Name}, as every manager of the Swarm does; put the service on an overlay first, or remove both from the Swarm and deploy them here`
    yield startsOnManager ? obstacle(text) : risk('network', network.Name, text)
  }
}

/** Checks that no mount is named after an id, because no id carries over. */
function checkChangingIds({ Spec }: MovingService): Concern[] {
  return mountsWithChangingIds(Spec).map((source) =>
    obstacle(
      `${Spec.Name} would start empty, because ${source} holds an id that changes; move the data to a name with {{.Node.Hostname}} or {{.Service.Name}} first`,
    ),
  )
}

/** Checks that the tasks still run at the homes of an earlier import, which outlast `--back`. */
function* checkOldHomes(
  { Spec, places }: MovingService,
  { there, here }: BothSides,
): Iterable<Concern> {
  for (const { name, hostname } of homesOf(Spec, places)) {
    // With several users of the name, only the daemon knows whose home it is.
    const users = there.services.filter((it) =>
      localDataOf(it.Spec).some((to) => to.source === name),
    )
    if (users.length > 1) continue

    const homes = here.volumes.filter((it) => it.Name === name && it.Kind === 'kept' && it.HomeID)
    const old = homes.find(({ Services }) => Services.every((it) => it === Spec.Name))
    if (old && !homes.some(({ HomeID }) => hostnameOf(here.nodes, HomeID) === hostname)) {
      yield obstacle(
        `${Spec.Name} runs on ${hostname}, but volume ${name} has its home on ${old.Home}; if ${hostname} has the current data, run \`meshctl volume restore ${old.Reference} --from ${hostname}\`, and otherwise constrain the Swarm's service to ${old.Home}`,
      )
    }
  }
}

/** Checks that each slot with data of its own finds that data again. */
function* checkSlots({ Spec, places }: MovingService, { machines }: BothSides): Iterable<Concern> {
  const { Name, Mode } = Spec
  if (!Mode?.Replicated || !classifyMounts(Spec).some((it) => it.isPerSlot)) return
  if (places.some(({ slot }, at) => slot !== at + 1)) {
    yield obstacle(
      `${Name} has data by slot, and meshd would fill the gap in its slots; scale it up first`,
    )
  }
  if (hostsIn(places).length <= 1) return

  const folders = localDataOf(Spec).filter((it) => it.isPerSlot)
  if (homesOf(Spec, places).length > 0) {
    yield risk(
      'slots',
      Name,
      `${Name} has a volume by slot on several nodes, and cannot go back until they are on one`,
    )
  } else if (folders.length > 0 && hostsSharing(folders, places, machines).length === 0) {
    yield risk(
      'slots',
      Name,
      `${Name} has a folder by slot, and a slot may change its node; that needs a shared file system`,
    )
  }
}

/**
 * Checks the volumes that the spec does not name. Only a task's own node knows them, because the
 * image declares them too.
 */
function* checkAnonymousVolumes(
  { ID, Spec }: MovingService,
  { there, machines }: BothSides,
): Iterable<Concern> {
  const { Name } = Spec
  const { Mounts = [] } = Spec.TaskTemplate.ContainerSpec
  const named = Mounts.flatMap(({ Source, Target }) => (Source ? normalize(`${Target}/`) : []))

  for (const { NodeID, Status } of tasksIn(there, ID).filter(isRunning)) {
    const host = hostnameOf(there.nodes, NodeID) ?? 'an unknown node'
    const container = machines
      .get(host)
      ?.Containers.find((it) => it.ID === Status.ContainerStatus?.ContainerID)
    if (container === undefined) {
      yield risk(
        'unread-volumes',
        Name,
        `${Name} may lose an anonymous volume, because meshd on ${host} does not show its container; see \`meshctl doctor\``,
      )
      continue
    }

    for (const target of container.VolumeTargets.filter(
      (it) => !named.includes(normalize(`${it}/`)),
    )) {
      yield risk(
        'anonymous-volume',
        Name,
        `${Name} loses its anonymous volume at ${asData(printable(target))} on ${host}, and --back cannot restore it; copy any data that you need into a named volume first`,
      )
    }
  }
}

/** Checks that the Swarm can run a service on the machines with its data. */
function* checkDataLocation(
  { Spec, places }: MovingService,
  { there, here, machines }: BothSides,
): Iterable<Concern> {
  const { hosts, obstacles } = locateData(Spec, places, here.volumes, here.nodes, machines)
  yield* obstacles.map((text) => obstacle(text))

  const usable = there.nodes
    .filter((it) => isReady(it) && it.Spec.Availability === 'active')
    .map(hostOf)
  for (const host of hosts.filter((it) => !usable.includes(it))) {
    yield obstacle(
      `${Spec.Name} has its data on ${host}, which is no ready and active node of the Swarm`,
    )
  }
  if (hosts.length > 0) {
    yield note(`service ${Spec.Name}: a constraint keeps it with its data on ${hosts.join(', ')}`)
  }
}

/** Checks that a service can stop writing here, and that the Swarm's task gets all that it wrote. */
function* checkWritesHere(
  { Spec, places, counterpart }: MovingService,
  { here, machines }: BothSides,
): Iterable<Concern> {
  if (counterpart === undefined) return
  const { Name } = Spec
  const tasks = tasksIn(here, counterpart.ID)

  for (const { NodeID } of tasks.filter(mayRun)) {
    const down = here.nodes.find((it) => it.ID === NodeID && !isReady(it))
    if (down && isWriter(Spec)) {
      yield obstacle(`${Name} may still run on ${hostOf(down)}, which is down`)
    }
  }

  const homeless = localDataOf(Spec).filter((it) => it.class !== 'kept')
  const reached = [
    ...locateData(Spec, places, here.volumes, here.nodes).hosts,
    ...hostsSharing(homeless, places, machines),
  ]
  const started = tasks.filter(({ Status }) => Status.ContainerStatus?.ContainerID)
  const others = hostsIn(placesOf(started, here.nodes)).filter((it) => !reached.includes(it))
  // Each scheduled run is placed anew, on either side.
  const isPlacedAnew = runsOnSchedule(Spec) && places.length === 0
  if (others.length > 0 && homeless.length > 0 && !isPlacedAnew) {
    yield risk(
      'left-data',
      Name,
      `${Name} has also written on ${others.join(', ')}, where the Swarm will not run it`,
    )
  }

  if (isWriter(counterpart.Spec) && dataFormOf(counterpart.Spec) !== dataFormOf(Spec)) {
    yield risk(
      'changed',
      Name,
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
