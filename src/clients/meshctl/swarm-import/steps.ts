// The steps of a move. Building a step changes nothing.
import type { EdgeSettings } from '#model/edge/settings.ts'
import type { Step } from '../migration/plan.ts'
import type { SiteCheck } from '../migration/site-check.ts'
import type { Site } from '../migration/sites.ts'
import { showLogs } from '../service/logs.ts'
import { exitCodes, toCommandError } from '../session/command-error.ts'
import type { Handover } from './handover.ts'
import { routedHostsOf } from './links.ts'
import { describeEdgeAddresses, describeTrust, trustAfterMove } from './new-subnets.ts'
import type { ObjectImporter } from './objects.ts'
import type { BothSides, MovingService } from './plan.ts'
import {
  addAliases,
  awaitRestart,
  moveBehindEdge,
  prepareEdge,
  retire,
  returnPorts,
  type MoveClients,
} from './swarm-traefik.ts'
import type { TraefikPlan, TraefikState } from './traefik-plan.ts'

/** What the steps work with. */
export interface MoveContext extends MoveClients {
  readonly objects: ObjectImporter
  readonly handover: Handover
  readonly sites: SiteCheck
}

/** A step of `meshctl swarm import`. */
export type MoveStep = Step<MoveContext>

/** Fails unless the selected sites answer as they did before the move. */
export const verifySites = (isSelected?: (site: Site) => boolean): MoveStep => ({
  describe: [],
  apply: ({ sites }) => sites.verify(isSelected),
})

/** Gives the edge Traefik's certificates, and checks that it can serve Traefik's nodes. */
export const copyCertificates = (traefik: TraefikPlan): MoveStep => ({
  describe: [],
  apply: (context) => prepareEdge(context, traefik),
})

/** Gives the edge Traefik's names. It keeps them for as long as it has the ports. */
export const takeNames = (traefik: TraefikPlan): MoveStep => ({
  describe: traefik.phase
    ? []
    : [`let the edge answer to the names of ${traefik.spec.Name} on its networks`],
  apply: (context) => addAliases(context, traefik),
})

/** Keeps the proxies on Traefik's networks trusted, and prints where the `routed` services will see the edge. */
export function adoptSubnets(
  { spec }: TraefikPlan,
  sides: BothSides,
  routed: readonly MovingService[],
): MoveStep {
  const describe = describeTrust(spec, sides)
  return {
    describe,
    async apply({ session: { client, io } }) {
      const created = await client.call('GET /networks')
      if (describe.length > 0) {
        await client.call('POST /mesh/edge', { body: trustAfterMove(spec, sides, created) })
      }

      const specs = routed.map(({ Spec }) => Spec)
      for (const line of describeEdgeAddresses(specs, sides, created)) io.out(`${line}\n`)
    },
  }
}

/** Puts Traefik behind the edge, unless it is there. */
export function putBehindEdge(traefik: TraefikPlan): MoveStep {
  const { spec, ports, options, store, phase } = traefik
  if (traefik.isBehindEdge) {
    return { describe: [], apply: (context) => awaitRestart(context, traefik) }
  }

  const from = ports.map((it) => it.from).join(', ')
  const to = ports.map((it) => it.to.PublishedPort).join(', ')
  const copy =
    store.kind === 'config' ? ` a copy of config ${store.config.Spec.Name} that adds` : ''
  return {
    describe: [
      `give ports ${from} to the edge, and restart ${spec.Name} behind it on ${to}${options.size > 0 ? `, with${copy}` : ''}`,
      ...[...options].map(([path, value]) => `  ${path}=${String(value)}`),
    ],
    apply: (context) => moveBehindEdge(context, traefik),
    whyFinal: async ({ sides }) =>
      phase || sides.here.edge.Fallback
        ? 'the edge keeps the ports, which an earlier import gave it'
        : null,
    undo: (context) => returnPorts(context, traefik),
  }
}

/** Creates the services, stopped, with all that they need. Its undo gives them back from any later state. */
export const createServices = (describe: readonly string[]): MoveStep => ({
  describe,
  async apply({ handover, objects, swarm }) {
    await handover.holdHosts()
    await objects.create(swarm)
    await handover.checkCreated()
  },
  undo: ({ handover }) => handover.giveBack(),
})

function describeMove(
  { Spec, order }: MovingService,
  edge: EdgeSettings,
  from: string,
  to: string,
): string {
  if (order === 'idle') return `leave ${Spec.Name} stopped ${to}, because it has ended`
  if (order === 'stop-first') return `stop ${Spec.Name} ${from}, and then start it ${to}`
  return `start ${Spec.Name} ${to}, switch ${routedHostsOf(Spec, edge).join(', ')}, and then stop it ${from}`
}

/** Starts the services here, and switches their hosts. */
export const takeOver = (services: readonly MovingService[], edge: EdgeSettings): MoveStep => ({
  describe: services.map((it) => describeMove(it, edge, 'in the Swarm', 'here')),
  async apply({ handover, session }) {
    try {
      await handover.takeOver()
    } catch (error) {
      if (toCommandError(error).exitCode !== exitCodes.notConverged) throw error
      // The undo removes the logs with the services.
      const flags = { tail: '5', resolve: true, taskIds: false, trunc: true }
      for (const { Spec } of services) await showLogs(session, Spec.Name, flags).catch(() => null)
      throw error
    }
  },
})

/** Stops the services that still run in the Swarm. */
export const finishTakeOver: MoveStep = { describe: [], apply: ({ handover }) => handover.finish() }

/** Stops a Traefik that runs behind the edge. */
export const stopTraefik = (traefik: TraefikPlan): MoveStep => ({
  describe: [`let the edge serve every host, and stop ${traefik.spec.Name}`],
  apply: (context) => retire(context, traefik),
  undo: (context) => moveBehindEdge(context, traefik),
})

/** Replaces a Traefik that cannot run behind the edge. */
export const replaceTraefik = (traefik: TraefikPlan): MoveStep => ({
  describe: [`stop ${traefik.spec.Name}, and give its ports to the edge`],
  async apply(context) {
    await context.handover.startEarly()
    await retire(context, traefik)
  },
  undo: (context) => returnPorts(context, traefik),
})

/** Starts the services in the Swarm, and removes them here. */
export const giveBack = (services: readonly MovingService[], edge: EdgeSettings): MoveStep => ({
  describe: services.map((it) => describeMove(it, edge, 'here', 'in the Swarm')),
  apply: ({ handover }) => handover.giveBack(),
})

/** Gives Traefik its ports and names back. */
export const restoreTraefik = (traefik: TraefikState): MoveStep => ({
  describe: [`disable the edge, and give ${traefik.spec.Name} its ports`],
  apply: (context) => returnPorts(context, traefik),
})
