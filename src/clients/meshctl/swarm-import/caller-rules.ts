// The rules for the services and containers that dial the Swarm's Traefik on its networks. They are pure.
import type { ServiceSpec } from '#model/docker.ts'
import { risk, type Concern } from '../migration/plan.ts'
import { describeLink } from './link-rules.ts'
import { routedHostsOf, stackOf } from './links.ts'
import { findNamedLinks, portsNamedBy } from './named-links.ts'
import type { BothSides } from './plan.ts'
import type { MoveSelection } from './selection.ts'
import { networksOf } from './swarm.ts'
import type { TraefikPlan } from './traefik-plan.ts'

/** A service that dials Traefik, or that may do so. */
interface TraefikCaller {
  readonly caller: ServiceSpec
  /** Why it counts as a caller, as the start of a sentence. */
  readonly evidence: string
  /** The ports that it names. Empty: any port. */
  readonly ports: readonly number[]
}

const tunnelImage =
  /(?:^|[/-])(?:cloudflared|newt|ngrok|tailscale|frpc|rathole|inlets|zrok)(?:$|[:@-])/
const tunnelVariable = /^TUNNEL_TOKEN(?:_FILE)?=/

/** Whether a service is a tunnel, whose targets may be in a file or with its provider. */
function isTunnel({ TaskTemplate }: ServiceSpec): boolean {
  const { Image, Env = [] } = TaskTemplate.ContainerSpec
  return tunnelImage.test(Image) || Env.some((entry) => tunnelVariable.test(entry))
}

function findCallers(
  traefik: ServiceSpec,
  specs: readonly ServiceSpec[],
  { there, here }: BothSides,
): TraefikCaller[] {
  const networks = new Map([...there.networks, ...here.networks].map(({ Id, Name }) => [Id, Name]))
  const configs = [...there.configs, ...here.configs]
  // Links within a stack are not listed, but Traefik's own stack may dial it too.
  const target = { ...traefik, Labels: {} }
  const named = findNamedLinks([...specs, target], networks, configs)
    .filter((it) => it.target === target)
    .map(({ caller, where }) => ({
      caller,
      evidence: `${caller.Name} names ${traefik.Name} in ${where}`,
      ports: portsNamedBy(caller, traefik, configs),
    }))

  const joined = networksOf(traefik).map((id) => networks.get(id))
  const tunnels = specs
    .filter((spec) => isTunnel(spec) && !named.some(({ caller }) => caller === spec))
    .filter((spec) => networksOf(spec).some((id) => joined.includes(networks.get(id))))
    .map((caller) => ({
      caller,
      evidence: `${caller.Name} is a tunnel that may dial ${traefik.Name}`,
      ports: [],
    }))
  return [...named, ...tunnels]
}

/**
 * Finds the callers of Traefik that would lose a site. The edge has Traefik's names only on the
 * networks of meshd, and only with the ports of its entry points. On the Swarm's networks, the names
 * lead to Traefik, which has no route for a host that is in meshd.
 */
export function checkCallers(
  { spec, imported }: TraefikPlan,
  { stacks, origin, role, isBack }: MoveSelection,
  sides: BothSides,
): Concern[] {
  const served = Object.values(imported.innerPorts)
  const moves = (it: ServiceSpec): boolean => stacks.has(stackOf(it))
  const endsInMeshd = (it: ServiceSpec): boolean => moves(it) !== isBack
  const hasHostsInMeshd = origin.some(
    (it) => endsInMeshd(it) && routedHostsOf(it, sides.here.edge).length > 0,
  )

  const ofServices = findCallers(spec, origin, sides).flatMap(({ caller, evidence, ports }) => {
    const link = (text: string) => risk('link', `${caller.Name}:${spec.Name}`, text)
    if (!moves(caller) && role.kind === 'moves') {
      const reason = `${evidence}, and would no longer reach it`
      return link(describeLink(sides.there, stackOf(caller), reason))
    }

    const unserved = ports.filter((port) => !served.includes(port))
    if (endsInMeshd(caller)) {
      const text = `${caller.Name} names port ${unserved.join(', ')} of ${spec.Name}, which the edge does not serve`
      return isBack || unserved.length === 0 ? [] : link(text)
    }

    const asksForSites = ports.length === 0 || unserved.length < ports.length
    if (!asksForSites || !hasHostsInMeshd) return []
    const canMoveAlone = !isBack && stackOf(caller) !== stackOf(spec)
    const remedy = `move everything together${canMoveAlone ? `, or add ${stackOf(caller)}` : ''}`
    return link(`${evidence}, and in the Swarm it would get 404 for each host in meshd; ${remedy}`)
  })

  const losesHosts = !isBack && (role.kind === 'moves' || hasHostsInMeshd)
  return [...ofServices, ...(losesHosts ? checkStandAlone(spec, sides) : [])]
}

/** Finds the stand-alone containers on Traefik's networks. No import moves them, and any of them may dial Traefik. */
function checkStandAlone(traefik: ServiceSpec, { there, machines }: BothSides): Concern[] {
  const joined = there.networks.filter(({ Id }) => networksOf(traefik).includes(Id))
  return [...machines].flatMap(([host, { StandAlone = [] }]) =>
    StandAlone.flatMap(({ Name, NetworkIDs }) => {
      const network = joined.find(({ Id }) => NetworkIDs.includes(Id))
      if (network === undefined) return []
      const text = `container ${Name} on ${host} stays on the Swarm's network ${network.Name}, where ${traefik.Name} no longer serves the hosts that move; if it dials Traefik, connect it to meshd's ${network.Name} instead after the move`
      return risk('link', `${Name}:${traefik.Name}`, text)
    }),
  )
}
