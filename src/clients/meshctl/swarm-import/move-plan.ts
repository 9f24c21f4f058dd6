// Makes the plan of a move in either direction. It is pure.
import { compileSpecs } from '#model/access/swarm-move.ts'
import { isBuiltInEntryPoint } from '#model/edge/settings.ts'
import { describeSource, storedFormOf } from '../edge-import/import-plan.ts'
import { mergeConcerns, note, obstacle, risk, type Concern, type Plan } from '../migration/plan.ts'
import type { Site, SiteList } from '../migration/sites.ts'
import { markOf, unmarked } from '../swarm/import-mark.ts'
import { checkContainerGuards, compareAccess, swarmMoveOf } from './access.ts'
import { checkCallers } from './caller-rules.ts'
import { checkLinks, describeLink } from './link-rules.ts'
import { routedHostsOf, stackOf } from './links.ts'
import { sitesOfMove, traefikAddressOf, type AskedTraefik } from './move-sites.ts'
import type { BothSides, MovingService } from './plan.ts'
import {
  checkContainerLabels,
  checkRoutes,
  isPageOfTraefik,
  routesOf,
  type MoveRoute,
} from './routes.ts'
import { checkImport, checkNodes, checkReturn } from './rules.ts'
import { isTraefik, traefiksOf, type MoveSelection } from './selection.ts'
import {
  adoptSubnets,
  copyCertificates,
  createServices,
  finishTakeOver,
  giveBack,
  putBehindEdge,
  replaceTraefik,
  restoreTraefik,
  stopTraefik,
  takeNames,
  takeOver,
  verifySites,
  type MoveContext,
  type MoveStep,
} from './steps.ts'
import {
  needsEdit,
  planTraefik,
  traefikStateOf,
  type TraefikFacts,
  type TraefikPlan,
} from './traefik-plan.ts'
import {
  checkBehindEdge,
  checkGuards,
  checkRetirement,
  checkSettings,
  closingPortsOf,
  neededBy,
  restartNote,
} from './traefik-rules.ts'

/** All that is read before a move is planned. */
export interface MoveFacts extends MoveSelection {
  readonly sides: BothSides
  /** Traefik's configuration, if the move needs it. */
  readonly configuration: TraefikFacts | null
  /** The objects to create in meshd, and what the cluster has said about them. */
  readonly objects: Concern & { readonly steps: readonly string[] }
  /** What the nodes' firewalls will close. */
  readonly firewall: Concern
  /** The names of the sites that Traefik has shown to be dead. */
  readonly deadSites?: ReadonlySet<string>
}

/** The plan of `meshctl swarm import`. */
export interface MovePlan extends Plan<MoveContext> {
  /**
   * The steps in groups. A failure undoes only its own group: Traefik stays behind the edge if a
   * stack fails, because another restart would interrupt every site.
   */
  readonly stages: readonly (readonly MoveStep[])[]
  /** The stacks in which something changes sides. */
  readonly stacks: readonly string[]
  /** Null unless the edge switches hosts in this move. */
  readonly traefik: TraefikPlan | null
  readonly routes: readonly MoveRoute[]
  readonly accessChanges: readonly string[]
  readonly sites: SiteList
  /** Where the sites are asked, if not every machine serves them. */
  readonly address: string | undefined
  /** An earlier run has left a service or Traefik between the two sides. */
  readonly isResumed: boolean
}

/** The part of a plan that depends on its direction. */
interface DirectedPlan {
  readonly stages: MovePlan['stages']
  readonly concerns: readonly Concern[]
}

/** Plans a move. */
export function planMove(facts: MoveFacts): MovePlan {
  const { sides, services, role, configuration, isBack } = facts
  const { edge } = sides.here
  const state =
    role.kind === 'stays' || role.kind === 'moves' ? traefikStateOf(role.service, sides) : null
  const traefik = state && configuration && planTraefik(state, configuration, sides)

  const move = swarmMoveOf(sides, services, state?.spec, isBack)
  const access = compareAccess(move)
  const planned = state && compileSpecs(edge, [...move.inCluster, ...move.moving.cluster])
  const routes = planned ? routesOf(planned, configuration?.entries) : []
  const lostGuards =
    planned && traefik && !isBack ? checkContainerGuards(traefik, sides, services, planned) : []
  const { stages, concerns } = isBack
    ? planReturn(facts, traefik, routes)
    : planTakeOver(facts, traefik, routes)

  const specs = services.map(({ Spec }) => Spec)
  if (state && role.kind === 'moves') specs.push(state.spec)
  const asked = state ? { ...state, settings: edge } : stayingTraefikOf(facts)
  return {
    ...mergeConcerns([
      ...checkSeparation(facts, traefik),
      ...concerns,
      ...access.risks,
      ...lostGuards,
    ]),
    stages,
    steps: stages.flat(),
    stacks: [...new Set(specs.map(stackOf))].sort(),
    traefik,
    routes,
    accessChanges: access.changes,
    sites: sitesOfMove(sides, services, move, asked),
    address: asked ? traefikAddressOf(asked, sides) : undefined,
    isResumed: isResumed(facts, traefik),
  }
}

function isResumed(
  { services, isBack, role, sides }: MoveFacts,
  traefik: TraefikPlan | null,
): boolean {
  const isHalfway = ({ order, phase, counterpart }: MovingService): boolean =>
    order !== 'idle' && (isBack ? phase !== 'moved' : Boolean(phase ?? counterpart))
  if (services.some(isHalfway)) return true
  if (role.kind !== 'stays' && role.kind !== 'moves') return false

  const { Enabled, Fallback } = sides.here.edge
  const phase = markOf(role.service)?.phase
  if (phase === 'behind-edge') return !(traefik?.isBehindEdge ?? Enabled)
  if (phase === 'moved') return !Enabled || Boolean(Fallback)
  return phase !== undefined || Boolean(Fallback)
}

/** Returns the Traefik that moves as an ordinary service, if its configuration could be read. */
function stayingTraefikOf({ services, configuration, sides }: MoveFacts): AskedTraefik | null {
  const id = services.find(isTraefik)?.ID
  const service = sides.there.services.find(({ ID }) => ID === id)
  if (service === undefined || configuration === null) return null
  return {
    ...traefikStateOf(service, sides),
    settings: storedFormOf(configuration.imported.settings),
  }
}

/** Finds the services that the move would cut off from each other, or from Traefik. */
function checkSeparation(facts: MoveFacts, traefik: TraefikPlan | null): Concern[] {
  const { sides, stacks, origin, role } = facts
  if (role.kind === 'none') return [checkLinks(sides, stacks, origin, null)]

  const spec = unmarked(role.service).Spec
  const needs = neededBy(spec, traefik, sides.here.edge)
  return [
    checkLinks(sides, stacks, origin, { spec, needs }),
    ...(traefik ? checkCallers(traefik, facts, sides) : []),
  ]
}

function planTakeOver(
  facts: MoveFacts,
  traefik: TraefikPlan | null,
  routes: readonly MoveRoute[],
): DirectedPlan {
  const { sides, services, objects, role } = facts
  const { edge } = sides.here
  const concerns: Concern[] = [
    ...checkTraefikCount(facts),
    checkNodes(sides),
    ...services.map((it) => checkImport(it, sides)),
    objects,
    facts.firewall,
  ]
  const whyFinal = findFinalReason(facts)
  const create = { ...createServices(objects.steps), whyFinal: async () => whyFinal }
  const start = takeOver(services, edge)
  if (traefik === null) {
    return { concerns, stages: [[create, start, finishTakeOver, verifySites()]] }
  }

  const isLast = role.kind === 'moves'
  concerns.push(
    ...checkSettings(traefik, edge),
    ...checkContainerLabels(routes, facts, traefik?.imported.containers),
    ...checkRoutes(routes, facts, facts.deadSites ?? new Set()),
  )
  if (isLast || services.some((it) => !it.phase)) concerns.push(...checkGuards(traefik, edge))
  if (isLast) concerns.push(...checkRetirement(traefik, sides))

  const names = takeNames(traefik)
  const dialled = new Set(routes.flatMap((route) => [...route.services, ...route.logins]))
  const routed = services.filter(({ Spec }) => dialled.has(Spec.Name))
  const subnets = adoptSubnets(traefik, sides, routed)
  const { hosts, ports } = planVerification(facts, traefik, routes)

  if (isLast && needsEdit(traefik) && !edge.Fallback) {
    const hasEarlierMove = sides.there.services.some(
      (it) => it.ID !== traefik.id && markOf(it)?.phase === 'moved',
    )
    const why = hasEarlierMove
      ? 'the edge keeps the ports for the services that moved earlier'
      : whyFinal
    const replace = { ...replaceTraefik(traefik), whyFinal: async () => why }
    const steps = [create, names, subnets, replace, start, hosts, finishTakeOver, ports]
    return {
      concerns: [...concerns, outageNote(traefik)],
      stages: [[copyCertificates(traefik)], steps],
    }
  }

  const first = [copyCertificates(traefik), putBehindEdge(traefik)]
  if (!traefik.isBehindEdge) first.push(verifySites())
  const stop = isLast ? [stopTraefik(traefik)] : []
  const second = [create, names, subnets, start, hosts, finishTakeOver, ...stop, ports]
  return { concerns: [...concerns, ...checkBehindEdge(traefik)], stages: [first, second] }
}

/**
 * Returns the two checks of an import. The hosts on ports 80 and 443 are asked while the Swarm can
 * still serve them. The other ports change hands only when the Swarm's tasks have stopped.
 */
function planVerification(
  { sides, role }: MoveFacts,
  traefik: TraefikPlan,
  routes: readonly MoveRoute[],
) {
  const { edge } = sides.here
  const closing = closingPortsOf(traefik.spec, edge).map(({ PublishedPort }) => PublishedPort)
  const isRetained = (site: Site): boolean =>
    !isPageOfTraefik(site, routes) && !(role.kind === 'moves' && closing.includes(site.port))
  const isShared = ({ port }: Site): boolean =>
    edge.EntryPoints.some(({ Name, Port }) => Port === port && isBuiltInEntryPoint(Name))

  return {
    hosts: verifySites((site) => isRetained(site) && isShared(site)),
    ports: verifySites((site) => isRetained(site) && !isShared(site)),
  }
}

const outageNote = ({ imported }: TraefikPlan): Concern =>
  note(
    `all hosts switch at once, and each site is down until its service has started, because the options to run behind the edge are not in ${describeSource(imported.source)}`,
  )

function checkTraefikCount({ sides, services, role }: MoveFacts): Concern[] {
  const { length } = traefiksOf(sides)
  const needsTraefik =
    role.kind === 'none'
      ? services.some(({ Spec }) => routedHostsOf(Spec, sides.here.edge).length > 0)
      : role.kind !== 'unaffected' && services.length > 0
  const hasTraefikHere = sides.here.services.some((it) => !it.Inactive && isTraefik(it))
  if (length === 1 || !needsTraefik || hasTraefikHere) return []
  return [
    risk('traefik', 'count', `routes may fail, because the Swarm has ${length} Traefiks, not one`),
  ]
}

/**
 * Returns why a failed import must not give its services back, or null. After an interrupted import,
 * the operator may have changed them here.
 */
function findFinalReason(facts: MoveFacts): string | null {
  const stacks = new Set(facts.services.map(({ Spec }) => stackOf(Spec)))
  const { obstacles, risks } = mergeConcerns(checkWayBack({ ...facts, stacks }))
  return [...obstacles, ...risks.map(({ text }) => text)].join('; ') || null
}

/** Checks that the Swarm can run the stacks as they are here. */
function checkWayBack({ sides, stacks, services, role, configuration }: MoveFacts): Concern[] {
  const { there, here } = sides
  const concerns: Concern[] = services.map((it) => checkReturn(it, sides))
  const usesTraefik = role.kind === 'stays' || role.kind === 'moves'
  const isNeeded = usesTraefik
    ? neededBy(unmarked(role.service).Spec, configuration, here.edge)
    : null

  for (const { Spec } of here.services) {
    const isNamed = stacks.has(stackOf(Spec))
    if (isNamed && !services.some((it) => it.Spec.Name === Spec.Name)) {
      concerns.push(obstacle(`the Swarm has no service ${Spec.Name}; remove it here first`))
    } else if (!isNamed && isNeeded?.(Spec)) {
      concerns.push(obstacle(describeLink(there, stackOf(Spec), `Traefik needs ${Spec.Name}`)))
    }
  }
  return concerns
}

function planReturn(
  facts: MoveFacts,
  traefik: TraefikPlan | null,
  routes: readonly MoveRoute[],
): DirectedPlan {
  const { sides, services, role } = facts
  const { edge } = sides.here
  const concerns = checkWayBack(facts)
  const verify = verifySites((site) => !isPageOfTraefik(site, routes))
  const steps: MoveStep[] = []
  if (services.length > 0) {
    concerns.push(
      note('the Swarm runs its own specs; the services here are removed, with any changes'),
    )
    steps.push(giveBack(services, edge))
  }

  if (traefik && role.kind === 'moves' && needsEdit(traefik)) {
    concerns.push(outageNote(traefik))
    return { concerns, stages: [[restoreTraefik(traefik), ...steps, verify]] }
  }

  if (traefik) {
    concerns.push(...checkSettings(traefik, edge), ...checkBehindEdge(traefik))
    steps.unshift(putBehindEdge(traefik))
  }
  if (role.kind === 'moves') {
    concerns.push(restartNote)
    steps.push(restoreTraefik(traefikStateOf(role.service, sides)))
  }
  return { concerns, stages: [[...steps, verify]] }
}
