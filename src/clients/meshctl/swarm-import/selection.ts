// Chooses the services of a move, and Traefik's role in it. It is pure.
import type { ServiceSpec } from '#model/docker.ts'
import { hasImportedTraefik } from '#model/edge/settings.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { isTraefikImage } from '../edge-import/find-traefik.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import { markOf, unmarked } from '../swarm/import-mark.ts'
import { routedHostsOf, stackOf } from './links.ts'
import { describeService, hasMoved, type BothSides, type MovingService } from './plan.ts'
import { networksOf } from './swarm.ts'

/** What a move means for the Swarm's Traefik. */
export type TraefikRole =
  /** There is no Traefik for the edge to replace. A Traefik may move as an ordinary service. */
  | { readonly kind: 'none' }
  /** No service of the move has a route or shares a network with Traefik. */
  | { readonly kind: 'unaffected'; readonly service: ApiService }
  /** Traefik runs behind the edge, and serves the hosts that are in the Swarm. */
  | { readonly kind: 'stays'; readonly service: ApiService }
  /** Traefik's own stack moves, so the move ends with only the edge, or with only Traefik. */
  | { readonly kind: 'moves'; readonly service: ApiService }

/** What a move is about. */
export interface MoveSelection {
  readonly isBack: boolean
  readonly stacks: ReadonlySet<string>
  /** The services of `stacks` that have yet to change sides. */
  readonly services: readonly MovingService[]
  /** All services of the side that `stacks` leave, without a Traefik that the edge replaces. */
  readonly origin: readonly ServiceSpec[]
  readonly role: TraefikRole
}

/** Whether a service is a Traefik, also with an image of its own. */
export function isTraefik(service: ApiService): boolean {
  const { Spec } = unmarked(service)
  const { Image, Command = [], Args = [], Env = [] } = Spec.TaskTemplate.ContainerSpec
  const provider = /^(?:--|traefik_)providers[._](?:swarm|docker)/i
  const hasProvider = [...Command, ...Args, ...Env].some((it) => provider.test(it))
  if (isTraefikImage(Image) || hasProvider) return true

  // An image may hold the whole configuration. A companion such as traefik-forward-auth has no web port.
  const ports = (Spec.EndpointSpec?.Ports ?? []).map(({ PublishedPort }) => PublishedPort)
  return /traefik[^/]*$/.test(Image) && (ports.includes(80) || ports.includes(443))
}

/** Lists the Swarm's Traefiks, except a Traefik that has moved as an ordinary service. */
export const traefiksOf = ({ there, here }: BothSides): ApiService[] =>
  there.services.filter(
    (it) => isTraefik(it) && !here.services.some(({ Spec }) => Spec.Name === it.Spec.Name),
  )

/**
 * Selects what moves.
 *
 * @param names - Stacks, or services without a stack. Empty: all.
 * @throws CommandError if the Swarm lacks one of `names`.
 */
export function selectMove(
  sides: BothSides,
  names: readonly string[],
  isBack: boolean,
): MoveSelection {
  const known = new Set(sides.there.services.map((it) => stackOf(unmarked(it).Spec)))
  const unknown = names.find((name) => !known.has(name))
  if (unknown !== undefined) {
    const hint = `name one of: ${[...known].join(', ')}`
    throw new CommandError(exitCodes.notFound, { what: `the Swarm has no stack ${unknown}`, hint })
  }
  const stacks = names.length > 0 ? new Set(names) : known

  const traefik = findReplacedTraefik(sides, stacks)
  const all = sides.there.services
    .filter((it) => it !== traefik)
    .map((it) => describeService(it, sides, traefik !== undefined))
  const movable = all.filter((it) => (isBack ? (it.phase ?? it.counterpart) : !hasMoved(it)))
  const services = movable.filter(({ Spec }) => stacks.has(stackOf(Spec)))
  const serving = sides.here.services.filter(({ Inactive }) => !Inactive)
  const origin = (isBack ? serving : movable).map(({ Spec }) => Spec)

  const selected = { isBack, stacks, services, origin }
  return { ...selected, role: traefik ? roleOf(traefik, selected, sides) : { kind: 'none' } }
}

/** Returns the Traefik whose place the edge takes, preferring a Traefik with the edge's ports. */
function findReplacedTraefik(
  sides: BothSides,
  stacks: ReadonlySet<string>,
): ApiService | undefined {
  const { edge } = sides.here
  const hasEdgePort = (service: ApiService) =>
    unmarked(service).Spec.EndpointSpec?.Ports?.some(({ PublishedPort }) =>
      edge.EntryPoints.some(({ Port }) => Port === PublishedPort),
    )
  const all = traefiksOf(sides)
  const traefik = all.find(hasEdgePort) ?? all[0]

  // Without `edge import`, the edge lacks the guards of Traefik's entry points.
  const isRetained =
    traefik && stacks.has(stackOf(unmarked(traefik).Spec)) && !hasImportedTraefik(edge)
  return isRetained ? undefined : traefik
}

function roleOf(
  service: ApiService,
  { isBack, stacks, services }: Omit<MoveSelection, 'role'>,
  { here: { edge } }: BothSides,
): TraefikRole {
  const traefik = unmarked(service).Spec
  const isAffected = services.some(
    ({ Spec }) =>
      routedHostsOf(Spec, edge).length > 0 ||
      networksOf(Spec).some((id) => networksOf(traefik).includes(id)),
  )
  const hasArrived = markOf(service)?.phase === (isBack ? undefined : 'moved') && !edge.Fallback
  if (stacks.has(stackOf(traefik)) && (isAffected || !hasArrived)) return { kind: 'moves', service }

  // With nothing left to move, an import still repairs the way to Traefik.
  const isRepair = !isBack && services.length === 0 && Boolean(edge.Fallback)
  return { kind: isAffected || isRepair ? 'stays' : 'unaffected', service }
}
