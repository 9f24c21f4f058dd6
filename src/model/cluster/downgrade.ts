// Finds the guards and features in use that the previous release does not know.
import { typedBody } from '../catalog-object.ts'
import type { LinkedRouter } from '../edge/build-routes.ts'
import { compileEdge, type CompiledEdge } from '../edge/compile.ts'
import type { EdgeService } from '../edge/declarations.ts'
import { describeOwner } from '../edge/ownership.ts'
import { hasReachLimit } from '../edge/reach/reach.ts'
import { isNameSince09 } from '../edge/scope/name-scope.ts'
import { newSettingsOf } from '../edge/setting-rows.ts'
import type { EdgeSettings } from '../edge/settings.ts'
import { allowLabel } from '../labels/allow-label.ts'
import { httpLabel } from '../labels/http-label.ts'
import type { LabelValues } from '../labels/label-row.ts'
import { guardLabelsIn } from '../labels/route-declarations.ts'
import { redirectLabel } from '../labels/route-options.ts'
import type { ClusterView } from '../observed.ts'
import { servicesOf, servingOf } from '../service.ts'
import { containerNodesOf, servedEdgeOf, withContainers } from './edge-containers.ts'

/** Something in use that the previous release would ignore. */
export interface DowngradeLoss {
  /** `guard`: a client or an owner gets what is refused now. `feature`: something stops working. */
  readonly Kind: 'guard' | 'feature'
  /** Such as `service shop_db`. */
  readonly Subject: string
  /** What happens under that release. It has no label's value. */
  readonly Effect: string
}

/** What a downgrade would lose, as one node sees it. */
export interface DowngradeReport {
  /** The previous minor release. */
  readonly Version: string
  readonly Losses: readonly DowngradeLoss[]
  /** A sentence for each part of the cluster that the node could not check. */
  readonly Warnings: readonly string[]
}

/** The release that the rules of this file describe. */
export const downgradeTarget = '0.8'

const lossOf =
  (Kind: DowngradeLoss['Kind']) =>
  (Subject: string, Effect: string): DowngradeLoss => ({ Kind, Subject, Effect })

const lostGuard = lossOf('guard')
const lostFeature = lossOf('feature')

/** Lists what the cluster would lose under `downgradeTarget`. A worker's view gives a part of the list. */
export function findDowngradeLosses(view: ClusterView): DowngradeLoss[] {
  const { catalog, observed } = view
  // During a canary, both versions of a service count.
  const ofServices = servicesOf(catalog).flatMap((service) =>
    [service, servingOf(service)].flatMap((it) => labelLosses(`service ${it.name}`, it.labels)),
  )
  const ofContainers = containerNodesOf(catalog).flatMap((node) =>
    [...(observed.listings?.get(node.id)?.records.values() ?? [])].flatMap(({ name, labels }) =>
      labelLosses(`container ${name} on ${node.name}`, labels),
    ),
  )
  const ofNetworks = catalog
    .list('network')
    .map((object) => typedBody('network', object))
    .filter(({ Isolation }) => Isolation !== undefined)
    .map(({ Spec }) => lostGuard(`network ${Spec.Name}`, 'it is no longer isolated'))

  const edge = servedEdgeOf(view)
  const ofEdge = edge ? [...settingLosses(edge.settings), ...ownershipLosses(view, edge)] : []

  const all = [...ofServices, ...ofContainers, ...ofNetworks, ...ofEdge]
  return [...new Map(all.map((it) => [`${it.Subject} ${it.Effect}`, it])).values()]
}

function labelLosses(subject: string, labels: LabelValues = {}): DowngradeLoss[] {
  const losses = guardLabelsIn(labels).map((label) =>
    lostGuard(subject, `its sites are served without ${label}`),
  )
  if ((labels[allowLabel] ?? '*') !== '*') {
    losses.push(lostGuard(subject, `it accepts callers that ${allowLabel} does not name`))
  }
  if (httpLabel in labels) {
    losses.push(lostFeature(subject, `${httpLabel} no longer balances, drains or counts requests`))
  }
  if (redirectLabel in labels) {
    losses.push(lostFeature(subject, `the names of ${redirectLabel} no longer redirect`))
  }
  return losses
}

function settingLosses(settings: EdgeSettings): DowngradeLoss[] {
  const losses = settings.EntryPoints.filter(({ IsInternal }) => IsInternal).map(({ Name, Port }) =>
    lostGuard(`entry point ${Name}`, `its internal port ${Port} opens at the nodes' addresses`),
  )
  // Nodes do not report the containers outside the reach, so the limit itself counts.
  if (hasReachLimit(settings)) {
    losses.push(lostGuard('the edge', "routes may lead beyond the proxy's networks"))
  }

  if (settings.Aliases?.length) {
    losses.push(lostFeature('the edge', 'containers no longer reach it at its aliases'))
  }
  if (settings.Switch) {
    losses.push(lostFeature('the edge', '`edge import --back` cannot undo the switch from Traefik'))
  }
  if (newSettingsOf(settings).length > 0) {
    const effect = `a worker of ${downgradeTarget} does not serve it until the managers have gone back too`
    losses.push(lostFeature('the edge', effect))
  }
  return losses
}

/** Compares the edge with a compilation that knows no owners of names, as just after an upgrade. */
function ownershipLosses(view: ClusterView, edge: CompiledEdge): DowngradeLoss[] {
  const { Bindings: _, ...settings } = edge.settings
  const services = edge.services.filter(({ container }) => !container).map(withoutScope)
  const base = compileEdge(settings, edge.file, services, undefined, edge.networkNames)
  const unbound = withContainers(view, base)

  const served = new Set(edge.routers.filter(isForwarding).map(routerKey))
  const ofRouters = unbound.routers
    .filter((it) => isForwarding(it) && !served.has(routerKey(it)))
    .map(({ service, router }) =>
      lostGuard(
        describeOwner(service),
        `its route ${router.name}, which is refused now, is served`,
      ),
    )

  const ofNames = [...edge.names].flatMap(([key, { user, kind, name, target }]) => {
    const other = unbound.names.get(key)?.target
    if (other !== undefined && other.id !== target?.id) {
      return lostGuard(describeOwner(user), `the name ${name} goes to ${describeOwner(other)}`)
    }
    if (target === undefined || kind !== 'host') return []
    if (other !== undefined && !isNameSince09(target, name)) return []
    const effect = `the name ${name} no longer leads to ${describeOwner(target)}`
    return lostFeature(describeOwner(user), effect)
  })
  return [...ofRouters, ...ofNames]
}

const withoutScope = (service: EdgeService): EdgeService => ({ ...service, isScoped: false })

const isForwarding = ({ target, isInactive }: LinkedRouter): boolean =>
  target.kind === 'forward' && !isInactive

const routerKey = ({ service, router }: LinkedRouter): string =>
  `${service.id} ${router.protocol} ${router.name}`
