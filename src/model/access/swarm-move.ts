// What opens and closes when services move between a Swarm and this cluster.
import { Catalog } from '#mesh/catalog/catalog.ts'
import { compileServices } from '../cluster/edge.ts'
import type { ServiceSpec } from '../docker.ts'
import type { CompiledEdge } from '../edge/compile.ts'
import type { EdgeSettings } from '../edge/settings.ts'
import { plannedService, type AccessNetwork, type AccessState } from './access-state.ts'
import { describeWayChange, diffWays } from './changes.ts'
import { listWays } from './list-ways.ts'
import { traefikRefusalOf, type TraefikRefusal } from './traefik-refusals.ts'
import type { AccessWay } from './way.ts'

/** The services of both sides before a move. Their specs name networks by name. */
export interface SwarmMove {
  /** The services that stay in the Swarm, without its Traefik. */
  readonly inSwarm: readonly ServiceSpec[]
  /** The services that stay in this cluster. */
  readonly inCluster: readonly ServiceSpec[]
  /** The services that move, with the spec that each side runs. */
  readonly moving: Readonly<Record<'swarm' | 'cluster', readonly ServiceSpec[]>>
  readonly isBack: boolean
  readonly networks: readonly AccessNetwork[]
  /** The edge's settings, which stand for Traefik's settings too. */
  readonly edge: EdgeSettings
  /** The names of the networks of the Traefik that the edge replaces, or null if there is none. */
  readonly traefikNetworks: readonly string[] | null
}

/** The changes of a move, as sentences. */
export interface MoveAccess {
  readonly changes: readonly string[]
  /** The changes that let in clients from outside whom the former side has kept out. */
  readonly openings: readonly { readonly way: AccessWay; readonly text: string }[]
}

/** Compares the ways of both sides before and after a move. */
export function accessOfMove(move: SwarmMove): MoveAccess {
  const { inSwarm, inCluster, moving, isBack } = move
  const swarm = swarmSideOf(move, [...inSwarm, ...moving.swarm])
  const onSwarm = [...swarm.ways, ...listWays(stateOf(move, inCluster))]
  const onCluster = [
    ...swarmSideOf(move, inSwarm).ways,
    ...listWays(stateOf(move, [...inCluster, ...moving.cluster])),
  ]

  const changes: string[] = []
  const openings: MoveAccess['openings'][number][] = []
  for (const change of isBack ? diffWays(onCluster, onSwarm) : diffWays(onSwarm, onCluster)) {
    const { effect, way, lifted } = change
    // On the side that lacks a service, its name in the dynamic file looks like that of a server.
    if (way.destination.kind === 'server' && !lifted) continue
    // Every move splits Traefik's network. The plan names only the services that call each other on it.
    if (way.kind === 'network' && effect === 'restricts') continue
    const text = describeWayChange(change)
    changes.push(text)
    if (effect !== 'opens' || way.clients.kind !== 'anyone' || (isBack && !lifted)) continue
    const refusal = swarm.refusalOf(way)
    openings.push({
      way,
      text: refusal === null ? text : `${text}; it was closed, because ${refusal}`,
    })
  }
  return { changes, openings }
}

/** Compiles the edge for the specs of a `SwarmMove`. */
export const compileSpecs = (settings: EdgeSettings, specs: readonly ServiceSpec[]): CompiledEdge =>
  compileServices(
    settings,
    specs.map((spec) => plannedService(Catalog.empty, spec)),
  )

function stateOf(
  { edge, networks, traefikNetworks }: SwarmMove,
  specs: readonly ServiceSpec[],
): AccessState {
  const services = specs.map((spec) => plannedService(Catalog.empty, spec))
  const isEnabled = edge.Enabled || traefikNetworks !== null
  return { services, networks, edge: isEnabled ? compileServices(edge, services) : null }
}

/** Returns the ways of the Swarm, and why it keeps other ways closed. */
function swarmSideOf(
  move: SwarmMove,
  specs: readonly ServiceSpec[],
): { readonly ways: AccessWay[]; readonly refusalOf: TraefikRefusal } {
  const { traefikNetworks } = move
  const state = stateOf(move, specs)
  if (traefikNetworks === null || state.edge === null) {
    return { ways: listWays({ ...state, edge: null }), refusalOf: () => null }
  }

  const reached = new Set(
    state.edge.services
      .filter(
        (it) => it.isOnHostNetwork || it.networks.some((name) => traefikNetworks.includes(name)),
      )
      .map(({ name }) => name),
  )
  const refusalByLabels = traefikRefusalOf(state.edge)
  const refusalOf: TraefikRefusal = (way) => {
    const isOutOfReach = way.kind === 'route' && !reached.has(way.destination.name)
    return refusalByLabels(way) ?? (isOutOfReach ? 'Traefik is on none of its networks' : null)
  }
  return { ways: listWays(state).filter((way) => refusalOf(way) === null), refusalOf }
}
