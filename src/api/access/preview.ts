// `POST /mesh/access/validate`: what a change would open and close, and its risks.
import { setImmediate } from 'node:timers/promises'
import * as z from 'zod'
import { accessStateOf, plannedService, withServices } from '#model/access/access-state.ts'
import type { AccessState } from '#model/access/access-state.ts'
import { bypassWarnings, findBypasses, type GuardBypass } from '#model/access/bypasses.ts'
import { checkAccess } from '#model/access/check/change-check.ts'
import { describeWayChange, diffWays, withoutUnchangedRoutes } from '#model/access/changes.ts'
import { listWays } from '#model/access/list-ways.ts'
import { firstWarnings, uniqueRisks, type ChangeRisk } from '#model/access/risk.ts'
import { checkRoutes } from '#model/access/check/route-risks.ts'
import { servicesGivingUpGuards } from '#model/access/check/router-changes.ts'
import { scopeOfChange } from '#model/access/scope.ts'
import { traefikRefusalOf } from '#model/access/traefik-refusals.ts'
import { describeGuards, type AccessWay } from '#model/access/way.ts'
import { recordOfContainer, withContainers } from '#model/cluster/edge-containers.ts'
import { compileServices, networkNamesOf, storedEdgeSettings } from '#model/cluster/edge.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { fileOwner } from '#model/edge/declarations.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { ClusterView } from '#model/observed.ts'
import { unnamedService } from '#model/responses/access.ts'
import { targetsOf } from '#node/routing/route-outages.ts'
import { checkReleaserDraft } from '../services/releaser-update.ts'
import { releaserRefusal, releaserScopeOf, type ReleaserScope } from '../server/releaser-scope.ts'
import { settingsAfter } from '../edge/edge-settings.ts'
import { renderRouter, ruleFilterFor } from '../edge/route-list.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { decode } from '../server/decode.ts'
import { findService } from '../server/lookup.ts'
import { readJson } from '../server/request-body.ts'
import { sendJson } from '../server/request-context.ts'
import { draftRollback, viewOfDraft } from '../services/service-draft.ts'
import { serviceSpecSchema } from '../services/service-schema.ts'
import { engineSchema, withEngineListing } from './engine-listing.ts'
import { findStrictSniRisks } from './strict-sni-risks.ts'
import { findDataRisks } from '#model/access/data-risks.ts'

const proposalSchema = z.strictObject({
  Services: z.array(serviceSpecSchema).default([]),
  RemovedServices: z.array(z.string()).default([]),
  RolledBackServices: z.array(z.string()).default([]),
  NewNetworks: z.array(z.strictObject({ Name: z.string(), Attachable: z.boolean() })).default([]),
  Edge: z.unknown().optional(),
  ListsRoutes: z.boolean().default(false),
  Engine: engineSchema.optional(),
})

type DecodedProposal = z.infer<typeof proposalSchema>

/**
 * Compares the ways of the cluster with the ways that it would have after an `AccessProposal`.
 *
 * @throws ApiError 400 if the change of the edge would be refused as malformed.
 */
export const previewAccess: ApiHandler<'POST /mesh/access/validate'> = async (context, request) => {
  context.requireManager()
  const proposal = decode(proposalSchema, await readJson(request.req), 'request')
  const view = await context.linearizableView()
  const releaser = releaserScopeOf(view.catalog, request.caller)
  if (releaser !== null) {
    checkReleaserProposal(context, view, releaser, proposal)
    // No free field changes access.
    return sendJson(request, 200, { Changes: [], Risks: [], Warnings: [] })
  }

  const current = accessStateOf(view)
  const specs = [
    ...proposal.Services.map((spec) => ({ ...spec, Name: spec.Name || unnamedService })),
    ...proposal.RolledBackServices.map((name) => {
      const old = findService(view, name)
      return viewOfDraft(old.id, draftRollback(old, { view, deps: context.deps })).body.Spec
    }),
  ]
  const proposed = proposedState(view, current, proposal, specs)
  const names = new Set(specs.map(({ Name }) => Name))
  const scope = scopeOfChange(current, proposed, names)

  // Each step may visit all services, so other work runs between the steps.
  await setImmediate()
  const before = listWays(current, scope)
  await setImmediate()
  const after = listWays(proposed, scope)
  await setImmediate()
  const [formerWays, nextWays] = withoutUnchangedRoutes(before, after)
  // The edge's settings open only routes. A container had its ports before it got a route.
  const changes = diffWays(formerWays, nextWays).filter(
    ({ way }) => way.kind === 'route' || way.destination.kind !== 'container',
  )
  await setImmediate()

  const known = new Set(findBypasses(before, current.edge).map(bypassKeyOf))
  const bypasses = findBypasses(after, proposed.edge).filter(
    (it) => names.has(it.destination.name) || !known.has(bypassKeyOf(it)),
  )
  await setImmediate()

  const changed = new Set([...names, ...proposal.RemovedServices])
  const [file, nextFile] = [current, proposed].map(({ edge }) => edge?.settings.Dynamic)
  if (!jsonEqual(file, nextFile)) changed.add(fileOwner.name)
  const { risks, warnings } = checkAccess(
    { edge: current.edge, ways: before },
    { edge: proposed.edge, ways: nextWays },
    changed,
  )
  const interim = findInterimRisks(current, proposed, (first) =>
    proposedState(
      view,
      current,
      proposal,
      specs.filter(({ Name }) => first.has(Name)),
    ),
  )
  const ofData = specs.flatMap((spec) => findDataRisks(view, spec))
  const ofTls = findStrictSniRisks(view.catalog, current.edge, proposed.edge)
  const Risks = uniqueRisks([...risks, ...interim, ...ofData, ...ofTls]).map(
    ({ id, text, remedy }) => ({
      ID: id,
      Text: text,
      ...(remedy && { Remedy: remedy }),
    }),
  )

  const refusalOf = proposal.ListsRoutes && proposed.edge ? traefikRefusalOf(proposed.edge) : null
  // A change also stands for the same way on the other built-in entry point; see `withoutRepeats`.
  const repeats = Map.groupBy(refusalOf ? nextWays : [], ({ route }) => route?.usualAddress)
  const Changes = changes.map((change) => {
    const { effect, way, lifted } = change
    const refusal = effect === 'opens' && way.route ? refusalOf?.(way) : undefined
    // A service of this cluster has its routes for the edge, whatever Traefik made of them.
    const isMeantForEdge = way.destination.kind === 'service'
    const TraefikRefusal = (!isMeantForEdge && refusal) || ''
    const opened = TraefikRefusal ? [way, ...(repeats.get(way.address) ?? [])] : []
    return {
      Effect: effect,
      Name: way.name,
      Text: describeWayChange(change),
      ...(way.guards.length > 0 && { Guards: describeGuards(way.guards) }),
      LiftsGuard: lifted !== undefined,
      TraefikRefusal,
      IsAsInTraefik: refusal === null && lifted === undefined,
      Routers: opened.filter(({ name }) => name === way.name).flatMap(routerOfWay),
    }
  })

  const edge = proposal.ListsRoutes ? proposed.edge : null
  const targets = targetsOf(view)
  const showRule = ruleFilterFor(view.catalog, request.caller)
  const Routes = edge?.routers.map((it) => renderRouter(it, targets, new Map(), showRule))
  sendJson(request, 200, {
    Changes,
    Risks,
    ...(Routes && { Routes }),
    Warnings: [...firstWarnings(warnings), ...bypassWarnings(bypasses)],
  })
}

/** Refuses the removals and rollbacks that a releaser may not make, before meshctl changes the first service. */
function checkReleaserProposal(
  { deps }: ApiContext,
  view: ClusterView,
  { services }: ReleaserScope,
  { RemovedServices, RolledBackServices }: DecodedProposal,
): void {
  for (const { id, name } of services) {
    if (RemovedServices.includes(name)) {
      throw releaserRefusal(`remove service ${name}`, 'it may only update services')
    }
    if (RolledBackServices.includes(name)) {
      const old = findService(view, id)
      checkReleaserDraft(old, draftRollback(old, { view, deps }))
    }
  }
}

/**
 * Finds the guards that are missing in the middle of a deploy. A deploy prunes first and then writes one
 * service at a time, and it may fail before it writes the service that gets a guarded router. If
 * the router of `a.test/admin` moves to a renamed service, the open `a.test` gets that path meanwhile.
 *
 * @param stateAfter - Returns the state after the removals and the writes of only some services.
 */
function findInterimRisks(
  { edge: before }: AccessState,
  { edge: after }: AccessState,
  stateAfter: (first: ReadonlySet<string>) => AccessState,
): ChangeRisk[] {
  const first = before && after && servicesGivingUpGuards(before, after)
  if (!first?.size) return []

  const { risks } = checkRoutes({ before, after: stateAfter(first).edge, changed: first })
  return risks
    .filter(({ kind }) => kind === 'guard')
    .map((risk) => ({
      ...risk,
      text: `until all services are written, ${risk.text}; add the new guarded route in one deploy, and remove the old route in the next`,
    }))
}

const routerOfWay = ({ route }: AccessWay) =>
  route
    ? {
        Name: route.linked.name,
        Protocol: route.linked.router.protocol,
        EntryPoint: route.entryPoint,
      }
    : []

const bypassKeyOf = ({ destination, what }: GuardBypass): string => `${destination.name} ${what}`

function proposedState(
  view: ClusterView,
  current: AccessState,
  proposal: DecodedProposal,
  specs: readonly ServiceSpec[],
): AccessState {
  const { catalog } = view
  const { RemovedServices, NewNetworks, Edge, Engine } = proposal
  const removed = new Set(RemovedServices)
  const services = withServices(
    current.services.filter(({ name }) => !removed.has(name)),
    specs.map((spec) => plannedService(catalog, spec)),
  )
  const created = NewNetworks.map((it) => ({ ...it, Id: it.Name, Driver: 'overlay' }))

  const settings =
    Edge === undefined
      ? storedEdgeSettings(catalog)
      : settingsAfter(catalog, Edge, !proposal.ListsRoutes)
  const listed = Engine === undefined ? view : withEngineListing(view, settings, Engine)
  const base = settings.Enabled
    ? compileServices(settings, services, networkNamesOf(catalog))
    : null
  return {
    services,
    networks: [...current.networks, ...created],
    edge: base && withContainers(listed, base),
    recordOf: (container) => recordOfContainer(listed, container),
  }
}
