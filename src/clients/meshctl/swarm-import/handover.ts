// Stops services on one side and starts them on the other. Each step looks at the current state, so
// either direction can follow an interruption at any point.
import type { ServiceSpec } from '#model/docker.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { isStopped, stoppedLabel } from '#model/labels/service-labels.ts'
import type { ApiRouter } from '#model/responses/extensions.ts'
import type { ApiNode, ApiService, ApiTask } from '#model/responses/objects.ts'
import { nullIfNotFound, retryOutOfSequence } from '../../api-client/client-error.ts'
import { acceptFlagsOf } from '../access/risk-texts.ts'
import { errorsOf } from '../rollout/convergence.ts'
import { stackOf } from './links.ts'
import type { MovingService } from './plan.ts'
import { servicesOnHostsOf } from './routes.ts'
import { isTraefik } from './selection.ts'
import {
  markOf,
  stoppedSpec,
  unmarked,
  withConstraints,
  type SwarmMark,
} from '../swarm/import-mark.ts'
import { changeFallback, type MoveClients } from './swarm-traefik.ts'
import { hostnameOf, isReady } from './swarm.ts'
import { defaultPollMs, type TraefikPlan } from './traefik-plan.ts'
import { lacksRoute, type TraefikProbeDeps } from './traefik-probe.ts'
import { neededBy } from './traefik-rules.ts'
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
/** Longest wait for services before a proxy starts without them. */
const maxHeadStartMs = defaultPollMs
/**
 * Longest wait for a Traefik that is late with a route. It may never get the route, and that must not
 * block the way back.
 */
const maxTraefikLagMs = 15_000

type MoveSide = 'swarm' | 'meshd'

/** What a `Handover` works with. */
export interface HandoverDeps extends MoveClients, TraefikProbeDeps {
  /** Null unless the edge switches hosts for these services. */
  readonly traefik: TraefikPlan | null
  /** Whether Traefik's own stack moves, so that an import gives the edge all other hosts too. */
  readonly includesTraefik: boolean
  /** The names of the routes that need not work here. */
  readonly excused: ReadonlySet<string>
}

/** What was last seen of a service on its new side. */
interface Readiness {
  /** Why it is not ready. */
  readonly problems: readonly string[]
  /** The errors of its earlier tasks. */
  readonly errors: readonly string[]
  /** The ids of its running tasks, and since when it has been ready with them. */
  readonly taskIds: string
  readonly sinceMs: number
}

/** Moves some services between the Swarm and meshd. */
export class Handover {
  readonly #deps: HandoverDeps
  readonly #services: readonly MovingService[]
  readonly #stopFirst: readonly MovingService[]
  readonly #startFirst: readonly MovingService[]
  readonly #active: readonly MovingService[]
  readonly #readiness = new Map<MovingService, Readiness>()
  /** The services whose hosts have yet to switch, each with the services that it waits for. */
  #unswitched = new Map<MovingService, readonly MovingService[]>()
  #lastSwitchMs = 0
  #isTraefikDraining = false
  /** The services that this import has started here, and that the Swarm still serves. */
  #onBothSides: readonly MovingService[] = []

  constructor(services: readonly MovingService[], deps: HandoverDeps) {
    this.#deps = deps
    this.#services = services
    this.#stopFirst = services.filter(({ order }) => order === 'stop-first')
    this.#startFirst = services.filter(({ order }) => order === 'start-first')
    this.#active = [...this.#stopFirst, ...this.#startFirst]
  }

  /** Keeps the hosts of the services with Traefik, which they would leave when the services are created. */
  holdHosts(): Promise<void> {
    return this.#route(
      this.#services.filter((it) => !it.counterpart),
      'swarm',
    )
  }

  /** Checks, before anything stops, that the created services have their routes and their data. */
  async checkCreated(): Promise<void> {
    const routers = await this.#readRouters()
    const closed = this.#active
      .flatMap((it) => routersOf(it, routers))
      .find(({ State }) => State !== 'active')
    if (closed !== undefined) throw new Error(describeFailingRoute(closed))
    await this.#deps.swarm.wait('meshd does not find the volumes', () => this.#findMissingHomes())
  }

  /** Starts the services that may run on both sides, and gives them a moment to become ready. */
  async startEarly(): Promise<void> {
    for (const service of this.#startFirst) await this.#setStopped(service, false)
    await this.#giveHeadStart(this.#startFirst, 'meshd')
  }

  /**
   * Stops the stop-first services in the Swarm, and starts all services in meshd, where they must
   * exist. Returns when they are healthy and have their hosts.
   */
  async takeOver(): Promise<void> {
    const { swarm, traefik, session } = this.#deps
    this.#planSwitches('meshd')
    this.#onBothSides = this.#startFirst.filter(({ phase }) => phase === undefined)

    for (const service of this.#stopFirst) await this.#stopThere(service)
    for (const service of this.#startFirst) await this.#setStopped(service, false)
    await this.#startWhenStopped(this.#stopFirst, 'meshd', async (service) => {
      const current = await swarm.get<ApiService>(`/services/${service.ID}`)
      if (markOf(current)?.phase !== 'moving') throw changedMeanwhile(service)
      await this.#setStopped(service, false)
      session.io.out(`${service.Spec.Name} has stopped in the Swarm, and starts here\n`)
    })

    const drainMs = traefik ? propagationMs + traefik.drainMs : 0
    await this.#awaitReady('meshd', 'the services did not become healthy here', monitorMs, drainMs)
  }

  /** Stops what still runs in the Swarm, and records that the move is complete. */
  async finish(): Promise<void> {
    this.#onBothSides = []
    for (const service of this.#startFirst) await this.#stopThere(service)
    // The Swarm keeps a published port until the last task has ended.
    const published = this.#startFirst.filter(({ Spec }) => Spec.EndpointSpec?.Ports?.length)
    await this.#forEachStopped(published, 'meshd', async () => {})
    for (const service of this.#active) await this.#setPhase(service, 'moved')
  }

  /** Starts the services in the Swarm, and removes them here, so that no command can start a second writer. */
  async giveBack(): Promise<void> {
    const { traefik, session } = this.#deps
    this.#planSwitches('swarm')
    if (this.#isTraefikDraining) await changeFallback(this.#deps, () => ({ IsDraining: false }))
    await this.#route(this.#onBothSides, 'swarm')

    for (const service of this.#active) await this.#setPhase(service, 'returning')
    const others = this.#services.filter(({ order }) => order !== 'start-first')
    for (const service of others) await this.#setStopped(service, true)
    for (const service of this.#startFirst) await this.#startThere(service)
    await this.#startWhenStopped(others, 'swarm', async (service) => {
      await this.#startThere(service, () => this.#remove(service))
      session.io.out(`${service.Spec.Name} is removed here, and back in the Swarm\n`)
    })

    // The edge ends its connections for a host soon after the switch.
    const drainMs = traefik ? 2 * propagationMs : 0
    await this.#awaitReady(
      'swarm',
      'the Swarm does not run the services',
      this.#switchDelayMs('swarm'),
      drainMs,
    )
    for (const service of this.#startFirst) await this.#remove(service)
    await this.#route(this.#services, 'meshd')
  }

  /**
   * Decides what each host waits for. A stopped service gains nothing by waiting, so only the
   * start-first services count. While nothing has stopped, a host also waits for its whole stack.
   * On the way back, every host waits for what Traefik needs, such as its socket proxy.
   */
  #planSwitches(side: MoveSide): void {
    const { traefik, sides } = this.#deps
    const isNeeded =
      traefik && side === 'swarm' ? neededBy(traefik.spec, traefik, sides.here.edge) : null
    const needed = this.#active.filter(({ Spec }) => isNeeded?.(Spec))

    const awaitedBy = ({ Spec }: MovingService): MovingService[] => {
      const names = [Spec.Name, ...servicesOnHostsOf(Spec.Name, this.#deps.routes)]
      const stack = this.#stopFirst.length === 0 ? stackOf(Spec) : null
      return this.#startFirst.filter(
        (it) => names.includes(it.Spec.Name) || stackOf(it.Spec) === stack,
      )
    }
    this.#unswitched = new Map(this.#services.map((it) => [it, [...needed, ...awaitedBy(it)]]))
    this.#readiness.clear()
  }

  /** Returns how long a service must be ready on a side before its hosts switch to that side. */
  #switchDelayMs(side: MoveSide): number {
    const { traefik } = this.#deps
    if (side === 'swarm') return traefik ? traefik.refreshMs + propagationMs : 0
    // The Swarm's tasks may need a service that has stopped.
    return this.#stopFirst.length > 0 ? 0 : monitorMs
  }

  /** Looks at the services on their new side, and switches the hosts that are ready. */
  async #switchReadyHosts(side: MoveSide): Promise<void> {
    await this.#observe(side)
    const delayMs = this.#switchDelayMs(side)
    const due = [...this.#unswitched].flatMap(([service, awaited]) =>
      awaited.every((it) => this.#findUnready(it, delayMs).length === 0) ? service : [],
    )
    const ready = side === 'swarm' ? await this.#withoutUnrouted(due) : due
    const endsFallback =
      side === 'meshd' &&
      this.#deps.includesTraefik &&
      !this.#isTraefikDraining &&
      ready.length === this.#unswitched.size
    if (ready.length === 0 && !endsFallback) return

    await this.#route(ready, side)
    // A route without an exact host can switch only together with all other routes.
    if (endsFallback) {
      await changeFallback(this.#deps, () => ({ IsDraining: true }))
      this.#isTraefikDraining = true
    }
    for (const service of ready) this.#unswitched.delete(service)
    this.#lastSwitchMs = this.#deps.session.io.nowMs()
  }

  /** Leaves out the services that still serve here, and whose routes Traefik has yet to read. */
  async #withoutUnrouted(services: readonly MovingService[]): Promise<readonly MovingService[]> {
    const { traefik } = this.#deps
    if (traefik === null) return services

    const limitMs = this.#switchDelayMs('swarm') + maxTraefikLagMs
    const mayWait = (service: MovingService): boolean =>
      service.order === 'start-first' && this.#findUnready(service, limitMs).length > 0
    const areUnrouted = await Promise.all(
      services.map(async (it) => mayWait(it) && lacksRoute(traefik, it.Spec.Name, this.#deps)),
    )
    return services.filter((_, index) => !areUnrouted[index])
  }

  /** Sends the hosts of these services to Traefik, or lets the edge serve them. */
  async #route(services: readonly MovingService[], side: MoveSide): Promise<void> {
    if (this.#deps.traefik === null || services.length === 0) return
    const names = services.map(({ Spec }) => Spec.Name)
    await changeFallback(this.#deps, ({ Services }) => {
      const others = Services.filter((name) => !names.includes(name))
      return { Services: side === 'swarm' ? [...others, ...names] : others }
    })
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
    await swarm.restore(ID, (current) => {
      if (markOf(current)?.phase !== 'returning') throw changedMeanwhile(service)
      return withConstraints(
        withNewTasks(unmarked(current).Spec),
        pinTo(hosts, Spec, sides.there.nodes),
      )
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
   * Starts each service as soon as its tasks have ended. A Traefik starts last, because it would
   * notice a later task only at its next poll.
   */
  async #startWhenStopped(
    services: readonly MovingService[],
    side: MoveSide,
    start: (service: MovingService) => Promise<void>,
  ): Promise<void> {
    const { proxies = [], others = [] } = Object.groupBy(services, (it) =>
      isTraefik(it) ? 'proxies' : 'others',
    )
    await this.#forEachStopped(others, side, start)
    if (proxies.length > 0) {
      await this.#giveHeadStart(
        this.#active.filter((it) => !isTraefik(it)),
        side,
      )
    }
    await this.#forEachStopped(proxies, side, start)
  }

  /**
   * Calls `next` for each service as soon as its tasks have ended, and switches hosts meanwhile.
   * Going back waits for both sides, because the Swarm would start a task beside its own task that
   * is still stopping.
   *
   * @param side - Where the services go.
   */
  async #forEachStopped(
    services: readonly MovingService[],
    side: MoveSide,
    next: (service: MovingService) => Promise<void>,
  ): Promise<void> {
    if (services.length === 0) return
    const { swarm, session } = this.#deps
    const waiting = new Set(services)
    return swarm.wait('a task has not stopped, so its successor was not started', async () => {
      if (this.#unswitched.size > 0) await this.#switchReadyHosts(side)
      const here = side === 'swarm' ? await session.client.call('GET /tasks') : []
      const nodes = {
        there: await swarm.get<ApiNode[]>('/nodes'),
        here: await session.client.call('GET /nodes'),
      }
      const obstacles: string[] = []

      for (const service of waiting) {
        const isUntouched = side === 'swarm' && !markOf(await swarm.get(`/services/${service.ID}`))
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

  /** Reads the routers that must work here, by the name of each service that they belong or lead to. */
  async #readRouters(): Promise<Map<string, ApiRouter[]>> {
    const { session, traefik, routes, excused } = this.#deps
    const planned = new Map(routes.map(({ name, services }) => [name, services]))
    const routers = traefik === null ? [] : await session.client.call('GET /mesh/routes')

    const byService = new Map<string, ApiRouter[]>()
    for (const router of routers) {
      if (router.Name === undefined || excused.has(router.Name)) continue
      for (const name of new Set([router.ServiceName, ...(planned.get(router.Name) ?? [])])) {
        byService.getOrInsert(name, []).push(router)
      }
    }
    return byService
  }

  /** Records whether each service runs its tasks on a side, and whether they accept the edge's connections. */
  async #observe(side: MoveSide): Promise<void> {
    const { swarm, session } = this.#deps
    const isHere = side === 'meshd'
    const all = await (isHere ? session.client.call('GET /tasks') : swarm.get<ApiTask[]>('/tasks'))
    const byService = Map.groupBy(all, (it) => (isHere ? it.ServiceName : it.ServiceID))
    const routers = isHere ? await this.#readRouters() : new Map<string, ApiRouter[]>()

    for (const service of this.#active) {
      const tasks = byService.get(isHere ? service.Spec.Name : service.ID) ?? []
      const shortfall = findShortfall(service, tasks)
      const problems = shortfall
        ? [shortfall]
        : routersOf(service, routers).filter(isFailing).map(describeFailingRoute)

      const isMonitored = problems.length === 0 && service.places.length > 0
      const taskIds = isMonitored
        ? tasks
            .filter(isRunning)
            .map(({ ID }) => ID)
            .sort()
            .join()
        : ''
      const last = this.#readiness.get(service)
      const sinceMs = last?.taskIds === taskIds ? last.sinceMs : session.io.nowMs()
      this.#readiness.set(service, { problems, errors: errorsOf(tasks), taskIds, sinceMs })
    }
  }

  /** Says why a service has not been ready for `stableMs` with the same tasks. */
  #findUnready(service: MovingService, stableMs: number): readonly string[] {
    const { problems = [], errors = [], sinceMs = Infinity } = this.#readiness.get(service) ?? {}
    if (problems.length > 0) return [...problems, ...errors]
    const isStable = this.#deps.session.io.nowMs() - sinceMs >= stableMs
    return isStable ? [] : [`the tasks of ${service.Spec.Name} have not kept running`, ...errors]
  }

  /** Waits until these services are ready, but not for long. */
  async #giveHeadStart(services: readonly MovingService[], side: MoveSide): Promise<void> {
    const { swarm, session } = this.#deps
    const endMs = session.io.nowMs() + maxHeadStartMs
    const findUnready = async (): Promise<string[]> => {
      await (this.#unswitched.size > 0 ? this.#switchReadyHosts(side) : this.#observe(side))
      return session.io.nowMs() < endMs ? services.flatMap((it) => this.#findUnready(it, 0)) : []
    }
    await swarm.wait('the services do not start', findUnready, maxHeadStartMs)
  }

  /** Switches hosts until every service has been ready for `stableMs`, and the last switch is `drainMs` ago. */
  async #awaitReady(
    side: MoveSide,
    what: string,
    stableMs: number,
    drainMs: number,
  ): Promise<void> {
    const { swarm, session } = this.#deps
    const findUnready = async (): Promise<string[]> => {
      await this.#switchReadyHosts(side)
      const unready = this.#active.flatMap((it) => this.#findUnready(it, stableMs))
      const isDrained =
        this.#unswitched.size === 0 && session.io.nowMs() >= this.#lastSwitchMs + drainMs
      return unready.length > 0 || isDrained ? unready : ['they were ready too late']
    }
    const lagMs = side === 'swarm' ? maxTraefikLagMs : 0
    await swarm.wait(what, findUnready, stableMs + lagMs + drainMs)
  }
}

/** Returns the routers of a service, if it had a running task in the Swarm. */
const routersOf = (
  { Spec, places }: MovingService,
  routers: ReadonlyMap<string, ApiRouter[]>,
): ApiRouter[] => (places.length > 0 ? (routers.get(Spec.Name) ?? []) : [])

const isFailing = ({ State, Targets = [], Tasks }: ApiRouter): boolean =>
  State !== 'active' || (Targets.length > 0 && Tasks === 0)

const describeFailingRoute = ({ Name, Problems }: ApiRouter): string =>
  `route ${Name} would fail: ${Problems.at(-1) ?? 'it has no task'} (to go on, add ${acceptFlagsOf([`route:${Name}`])})`

/**
 * Forces the update of a global service. If its restart condition is `none`, the Swarm gives it no
 * task when a constraint is only removed.
 */
function withNewTasks(spec: ServiceSpec): ServiceSpec {
  if (spec.Mode?.Global === undefined) return spec
  const { ForceUpdate = 0 } = spec.TaskTemplate
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ForceUpdate: ForceUpdate + 1 } }
}

const changedMeanwhile = ({ Spec }: MovingService): Error =>
  new Error(`${Spec.Name} or its tasks were changed during the move`)

/**
 * Returns how many running tasks a service needs to count as healthy on either side: as many as the
 * Swarm ran.
 */
const replicasOf = ({ Spec, places }: MovingService): number =>
  Math.min(Spec.Mode?.Replicated?.Replicas ?? 1, places.length)

/** Says why a service lacks running tasks, or has a task that is still starting. */
function findShortfall(service: MovingService, tasks: readonly ApiTask[]): string | null {
  const wanted = replicasOf(service)
  const running = tasks.filter(isRunning).length
  const placed = tasks.filter(
    (it) => it.NodeID && /^(?:ready|running)$/.test(it.DesiredState),
  ).length
  const needed = wanted === 0 ? 0 : Math.max(wanted, placed)
  return running >= needed ? null : `${service.Spec.Name} runs ${running} of ${needed} tasks`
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
