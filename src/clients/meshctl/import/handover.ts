// Stops services on one side and starts them on the other. Each step looks at the current state, so
// either direction can follow an interruption at any point.
import { jsonEqual } from '#model/json-equal.ts'
import { isStopped, stoppedLabel } from '#model/labels/service-labels.ts'
import type { ApiNode, ApiService, ApiTask } from '#model/responses/objects.ts'
import { nullIfNotFound, retryOutOfSequence } from '../../api-client/client-error.ts'
import { errorsOf } from '../rollout/convergence.ts'
import type { Session } from '../session/session.ts'
import { fileRoutersOf } from './links.ts'
import type { BothSides, MovingService } from './plan.ts'
import {
  markOf,
  stoppedSpec,
  unmarked,
  withConstraints,
  type SwarmMark,
} from '../swarm/import-mark.ts'
import type { SwarmTraefik } from './swarm-traefik.ts'
import { hostnameOf, isReady, type SwarmClient } from './swarm.ts'
import {
  homesOf,
  hostsIn,
  isDelayed,
  isRunning,
  isWriter,
  localDataOf,
  locateData,
  mayRun,
  pinTo,
  placesOf,
} from './volumes.ts'

/** The time for a change of the routes to reach every node. */
const propagationMs = 1000
/**
 * How long the same tasks must run to count as healthy, so that a task that exits soon after its
 * start is noticed.
 */
const monitorMs = 3000

/** What a `Handover` works with. `traefik` is null unless the edge switches hosts for these services. */
export interface HandoverDeps {
  readonly session: Session
  readonly swarm: SwarmClient
  readonly sides: BothSides
  readonly traefik: SwarmTraefik | null
  /**
   * Whether `--force` is given, so that a route that the edge cannot serve does not end the move.
   */
  readonly isForced: boolean
}

/** Moves some services between the Swarm and meshd. */
export class Handover {
  readonly #deps: HandoverDeps
  readonly #services: readonly MovingService[]
  readonly #names: readonly string[]
  readonly #stopFirst: readonly MovingService[]
  readonly #startFirst: readonly MovingService[]
  readonly #active: readonly MovingService[]
  /** The names of the services that had a running task in the Swarm. */
  readonly #monitored: readonly string[]

  constructor(services: readonly MovingService[], deps: HandoverDeps) {
    this.#deps = deps
    this.#services = services
    this.#names = services.map(({ Spec }) => Spec.Name)
    this.#stopFirst = services.filter(({ order }) => order === 'stop-first')
    this.#startFirst = services.filter(({ order }) => order === 'start-first')
    this.#active = [...this.#stopFirst, ...this.#startFirst]
    this.#monitored = this.#active.flatMap((it) => (it.places.length > 0 ? it.Spec.Name : []))
  }

  /**
   * Stops the stop-first services in the Swarm, and starts all services in meshd, where they must
   * exist. Returns when they are healthy and have their hosts.
   */
  async takeOver(): Promise<void> {
    const { swarm, traefik, session } = this.#deps
    if (this.#active.length === 0) return traefik?.route(this.#names, 'meshd')

    const [closed] = await this.#findRouteProblems(false)
    if (closed !== undefined) throw new Error(`${closed}; correct it, or add --force`)
    await swarm.wait('meshd does not find the volumes', () => this.#findMissingHomes())

    for (const service of this.#stopFirst) await this.#stopThere(service)
    for (const service of this.#startFirst) await this.#setStopped(service, false)
    await this.#forEachStopped(this.#stopFirst, 'swarm', async (service) => {
      const current = await swarm.get<ApiService>(`/services/${service.ID}`)
      if (markOf(current)?.phase !== 'moving') throw changedMeanwhile(service)
      await this.#setStopped(service, false)
      session.io.out(`${service.Spec.Name} has stopped in the Swarm, and starts here\n`)
    })

    if (traefik === null) return this.#awaitHealthy(monitorMs)
    // While the whole stack still runs in the Swarm, there is no hurry.
    await this.#awaitHealthy(this.#stopFirst.length > 0 ? 0 : monitorMs)
    await traefik.route(this.#names, 'meshd')
    await this.#awaitHealthy(Math.max(monitorMs, propagationMs + traefik.drainMs))
  }

  /** Stops what still runs in the Swarm, and records that the move is complete. */
  async finish(): Promise<void> {
    for (const service of this.#startFirst) await this.#stopThere(service)
    for (const service of this.#active) await this.#setPhase(service, 'moved')
  }

  /** Starts the services in the Swarm, and removes them here, so that no command can start a second writer. */
  async giveBack(): Promise<void> {
    const { swarm, traefik, session } = this.#deps
    for (const service of this.#active) await this.#setPhase(service, 'returning')
    const others = this.#services.filter(({ order }) => order !== 'start-first')
    for (const service of others) await this.#setStopped(service, true)
    for (const service of this.#startFirst) await this.#startThere(service)
    await this.#forEachStopped(others, 'both', async (service) => {
      await this.#startThere(service, () => this.#remove(service))
      session.io.out(`${service.Spec.Name} is removed here, and back in the Swarm\n`)
    })

    await swarm.wait('the Swarm does not run the services', async () => {
      const tasks = await swarm.get<ApiTask[]>('/tasks')
      return this.#active.flatMap((it) => findShortfall(it, replicasOf(it), tasks))
    })
    if (traefik !== null) {
      await swarm.pause(traefik.refreshMs + propagationMs)
      await traefik.route(this.#names, 'swarm')
      // The edge ends its connections for these hosts meanwhile.
      await swarm.pause(2 * propagationMs)
    }

    for (const service of this.#startFirst) await this.#remove(service)
    await traefik?.route(this.#names, 'meshd')
  }

  async #stopThere(service: MovingService): Promise<void> {
    const { swarm, sides } = this.#deps
    const { ID, Spec, places } = service
    const tasks = (await swarm.tasksOf(ID)).filter((it) => mayRun(it) && !isDelayed(it))
    const actual = placesOf(tasks, sides.there.nodes)
    // The operator may have read the plan for an hour.
    const isElsewhere = localDataOf(Spec).length > 0 && !jsonEqual(actual, places)
    await swarm.update(ID, (current) => {
      if (!markOf(current) && (isElsewhere || !jsonEqual(current.Spec, Spec))) {
        throw changedMeanwhile(service)
      }
      return stoppedSpec(current, 'moving', places)
    })
  }

  #setPhase({ ID, places }: MovingService, phase: SwarmMark['phase']): Promise<void> {
    return this.#deps.swarm.update(ID, (it) => markOf(it) && stoppedSpec(it, phase, places))
  }

  /**
   * Restores the spec of a service that the import has stopped in the Swarm, pinned to the nodes
   * with its data.
   *
   * @param release - Runs once it is certain that the Swarm can have the data.
   */
  async #startThere(service: MovingService, release?: () => Promise<void>): Promise<void> {
    const { swarm, sides, session } = this.#deps
    const { ID, Spec, places } = service
    await swarm.setProtected(ID, false)
    if (!markOf(await swarm.get(`/services/${ID}`))) return release?.()

    // A drain or a failover may have moved a volume since the plan.
    const volumes = await session.client.call('GET /mesh/volumes')
    const { hosts, obstacles } = locateData(
      Spec,
      places,
      volumes,
      await session.client.call('GET /nodes'),
      sides.machines,
    )
    if (obstacles.length > 0) throw new Error(obstacles.join('; '))

    await release?.()
    await swarm.update(ID, (current) => {
      if (markOf(current)?.phase !== 'returning') throw changedMeanwhile(service)
      return withConstraints(unmarked(current).Spec, pinTo(hosts, Spec, sides.there.nodes))
    })
  }

  /**
   * Returns meshd's service of exactly this name, or null. The API would also take the name for the
   * start of another service's id.
   */
  async #findHere({ Spec: { Name } }: MovingService): Promise<ApiService | null> {
    const found = await this.#deps.session.client
      .call('GET /services/{}', Name)
      .catch(nullIfNotFound)
    return found?.Spec.Name === Name ? found : null
  }

  #setStopped(service: MovingService, shouldStop: boolean): Promise<void> {
    return retryOutOfSequence(async () => {
      const found = await this.#findHere(service)
      if (found === null || isStopped(found.Spec.Labels) === shouldStop) return
      const { [stoppedLabel]: _, ...others } = found.Spec.Labels ?? {}
      const spec = {
        ...found.Spec,
        Labels: shouldStop ? { ...others, [stoppedLabel]: 'true' } : others,
      }
      await this.#deps.session.client.updateService(found.ID, found.Version.Index, { spec })
    })
  }

  async #remove(service: MovingService): Promise<void> {
    const found = await this.#findHere(service)
    if (found === null) return
    if (service.order !== 'start-first' && !isStopped(found.Spec.Labels)) {
      throw changedMeanwhile(service)
    }
    await this.#deps.session.client.call('DELETE /services/{}', found.ID)
  }

  /**
   * Calls `next` for each service as soon as its tasks have ended. Going back waits for both sides,
   * because the Swarm would start a task beside its own one that is still stopping.
   */
  #forEachStopped(
    services: readonly MovingService[],
    side: 'swarm' | 'both',
    next: (service: MovingService) => Promise<void>,
  ): Promise<void> {
    const { swarm, session } = this.#deps
    const waiting = new Set(services)
    return swarm.wait('a task has not stopped, so its successor was not started', async () => {
      const here = side === 'both' ? await session.client.call('GET /tasks') : []
      const nodes = {
        there: await swarm.get<ApiNode[]>('/nodes'),
        here: await session.client.call('GET /nodes'),
      }
      const obstacles: string[] = []

      for (const service of waiting) {
        const isUntouched = side === 'both' && !markOf(await swarm.get(`/services/${service.ID}`))
        const there = isUntouched ? [] : await swarm.tasksOf(service.ID)
        const own = here.filter((it) => it.ServiceName === service.Spec.Name)
        const left = [
          ...findUnstopped(service, there, nodes.there),
          ...findUnstopped(service, own, nodes.here),
        ]
        obstacles.push(...left)
        if (left.length === 0) await next(service).then(() => waiting.delete(service))
      }
      return obstacles
    })
  }

  /**
   * Returns an obstacle for each machine on which meshd does not see a service's data. Before
   * anything stops, each volume must be seen on the machine where the Swarm uses it.
   */
  async #findMissingHomes(): Promise<string[]> {
    const { session, sides } = this.#deps
    const volumes = await session.client.call('GET /mesh/volumes')
    return this.#active.flatMap(({ Spec, places, phase }) =>
      (phase === undefined && homesOf(Spec, places).length > 0 ? hostsIn(places) : []).flatMap(
        (host) => {
          const local = places.filter(({ hostname }) => hostname === host)
          const { obstacles } = locateData(Spec, local, volumes, sides.here.nodes)
          return obstacles.length > 0 ? `${host} does not show the data of ${Spec.Name}` : []
        },
      ),
    )
  }

  async #findRouteProblems(needsTasks: boolean): Promise<string[]> {
    const { session, sides, traefik, isForced } = this.#deps
    const routes = traefik === null ? [] : await session.client.call('GET /mesh/routes')
    const ofFile = this.#active
      .filter(({ Spec }) => this.#monitored.includes(Spec.Name))
      .flatMap(({ Spec }) => fileRoutersOf(Spec, sides.here.edge).map(({ name }) => name))
    return routes.flatMap(({ Name, ServiceName, State, Targets = [], Tasks, Problems }) => {
      if (!Name || !(this.#monitored.includes(ServiceName) || ofFile.includes(Name))) return []
      const isBroken = State !== 'active' || Problems.some((it) => it.includes('no service has'))
      const isFailing = isBroken ? !isForced : needsTasks && Targets.length > 0 && Tasks === 0
      return isFailing ? `route ${Name} would fail: ${Problems.at(-1) ?? 'it has no task'}` : []
    })
  }

  /** Waits until all tasks run and accept the connections of their routes, and none has changed for `stableMs`. */
  async #awaitHealthy(stableMs: number): Promise<void> {
    const { swarm, session } = this.#deps
    const { client, io } = session
    let stable = { ids: '', sinceMs: io.nowMs() }
    const services = await Promise.all(this.#active.map((it) => this.#findHere(it)))

    await swarm.wait(
      'the services did not become healthy here',
      async () => {
        const tasks = await client.call('GET /tasks', {
          query: { filters: { service: this.#names } },
        })
        const obstacles = [
          ...this.#active.flatMap((it, at) =>
            findShortfall(services[at] ?? it, replicasOf(it), tasks),
          ),
          ...(await this.#findRouteProblems(true)),
        ]

        const ids =
          obstacles.length > 0
            ? ''
            : tasks
                .filter((it) => isRunning(it) && this.#monitored.includes(it.ServiceName ?? ''))
                .map(({ ID }) => ID)
                .join()
        if (ids !== stable.ids) stable = { ids, sinceMs: io.nowMs() }
        if (obstacles.length > 0 || io.nowMs() - stable.sinceMs >= stableMs) return obstacles
        return ['the tasks have not kept running', ...errorsOf(tasks)]
      },
      stableMs,
    )
  }
}

const changedMeanwhile = ({ Spec }: MovingService): Error =>
  new Error(`${Spec.Name} or its tasks were changed during the move`)

/**
 * Returns how many running tasks a service needs to count as healthy on either side: as many as the
 * Swarm ran.
 */
const replicasOf = ({ Spec, places }: MovingService): number =>
  Math.min(Spec.Mode?.Replicated?.Replicas ?? 1, places.length)

/** Says why a service lacks `wanted` running tasks, or has one that is still starting. */
function findShortfall(
  { ID, Spec }: ApiService,
  wanted: number,
  all: readonly ApiTask[],
): string[] {
  const tasks = all.filter(({ ServiceID }) => ServiceID === ID)
  const running = tasks.filter(isRunning).length
  const placed = tasks.filter(
    (it) => it.NodeID && /^(?:ready|running)$/.test(it.DesiredState),
  ).length
  const needed = wanted === 0 ? 0 : Math.max(wanted, placed)
  return running >= needed
    ? []
    : [`${Spec.Name} runs ${running} of ${needed} tasks`, ...errorsOf(tasks)]
}

/**
 * Returns an obstacle for each task that may still run. A node that is down holds up only a service
 * that writes data, until the operator removes the node.
 */
const findUnstopped = (
  { Spec }: MovingService,
  tasks: readonly ApiTask[],
  nodes: readonly ApiNode[],
): string[] =>
  tasks
    .filter(mayRun)
    .filter(
      ({ NodeID }) =>
        !NodeID || nodes.some((it) => it.ID === NodeID && (isWriter(Spec) || isReady(it))),
    )
    .map(
      ({ NodeID, Status }) =>
        `${Spec.Name} is ${Status.State} on ${hostnameOf(nodes, NodeID) ?? 'no known node'}`,
    )
