import { generateId } from '../../../mesh/base/ids.ts'
import type { Service, ServiceSpec } from '../../model/docker.ts'
import type { ClusterView } from '../../model/observed.ts'
import { serviceView } from '../../model/service-view.ts'
import { startFirstWarning } from '../../orchestrator/start-first-warning.ts'
import { badRequest, hasStatus } from '../server/api-error.ts'
import type { ApiContext } from '../server/api-context.ts'
import { decode } from '../server/decode.ts'
import { isSet, requiredVersion, sendJson, type RequestContext } from '../server/request-context.ts'
import { parseFilters, passes, passesLabels, type Filters } from '../server/filters.ts'
import { sendList } from '../server/list-response.ts'
import { all, find, type Found } from '../server/lookup.ts'
import { registryAuthOf, registryAuthOfUpdate, withRegistryAuth } from './registry-auth.ts'
import { renderService, serviceStatuses } from '../server/render.ts'
import { readJson } from '../server/request-body.ts'
import { draftService, redraftService, rollBackService, type ServiceDraft } from './draft.ts'
import { serviceSpecSchema } from './schema.ts'
import { withDefaults } from './spec-defaults.ts'

const filterKeys = ['id', 'name', 'label', 'mode', 'runtime']

export async function listServices(context: ApiContext, exchange: RequestContext): Promise<void> {
  const filters = parseFilters(exchange.query, filterKeys)
  const view = await context.currentView()
  const statusOf = isSet(exchange.query, 'status') ? serviceStatuses(view) : () => null
  const services = all<Service>(view.catalog, 'service').filter((service) =>
    isWanted(service, filters),
  )
  await sendList(exchange, services, (service) => renderService(service, statusOf(service)))
}

function isWanted({ id, body }: Found<Service>, filters: Filters): boolean {
  const mode = body.Spec.Mode?.Global === undefined ? 'replicated' : 'global'
  return (
    passes(filters, 'id', (start) => id.startsWith(start)) &&
    passes(filters, 'name', (start) => body.Spec.Name.startsWith(start)) &&
    passes(filters, 'mode', (wanted) => wanted === mode) &&
    passesLabels(filters, 'label', body.Spec.Labels ?? {})
  )
}

const namesOf = ({ body }: Found<Service>): string[] => [body.Spec.Name]

export function findService(view: ClusterView, reference: string): Found<Service> {
  return find<Service>(view.catalog, { kind: 'service', reference, names: namesOf })
}

export async function inspectService(
  context: ApiContext,
  exchange: RequestContext,
  reference: string,
): Promise<void> {
  const view = await context.currentView()
  const service = findService(view, reference)
  const spec = isSet(exchange.query, 'insertDefaults')
    ? withDefaults(service.body.Spec)
    : service.body.Spec
  const shown = { ...service, body: { ...service.body, Spec: spec } }
  sendJson(exchange, 200, renderService(shown, serviceStatuses(view)(service)))
}

export async function createService(context: ApiContext, exchange: RequestContext): Promise<void> {
  context.refuseOnWorker()
  const submitted = decode(serviceSpecSchema, await readJson(exchange.req), 'service spec')
  const id = generateId(context.deps.random)
  const named = { ...submitted, Name: submitted.Name || `service-${id.slice(0, 8)}` }
  const spec = withRegistryAuth(named, registryAuthOf(exchange.req))
  const Warnings = await againIfPortWasTaken(spec, async () => {
    const view = await context.currentView()
    const draft = draftService(spec, { view, deps: context.deps })
    const warnings = warningsOf(id, draft, view)
    await context.write([{ kind: 'create', object: { kind: 'service', id, ...draft } }])
    return warnings
  })
  sendJson(exchange, 201, { ID: id, Warnings })
}

/** Docker's clients print these. Null, as in Swarm, if there are none. */
function warningsOf(id: string, draft: ServiceDraft, view: ClusterView): string[] | null {
  const unstored = { version: 0, createdAtMs: 0, updatedAtMs: 0 }
  const service = serviceView({ kind: 'service', id, ...draft, ...unstored })
  const warning = startFirstWarning(view, service)
  return warning === null ? null : [warning]
}

const portAttempts = 3

/** Two services may be given the same free port at the same moment; only the table can tell. */
async function againIfPortWasTaken<T>(spec: ServiceSpec, write: () => Promise<T>): Promise<T> {
  const isFreeChoice = (spec.EndpointSpec?.Ports ?? []).some((port) => !port.PublishedPort)
  for (let attempt = 1; ; attempt++) {
    try {
      return await write()
    } catch (error) {
      if (!isFreeChoice || attempt === portAttempts || !hasStatus(error, 409)) throw error
    }
  }
}

export async function updateService(
  context: ApiContext,
  exchange: RequestContext,
  reference: string,
): Promise<void> {
  context.refuseOnWorker()
  const version = requiredVersion(exchange.query)
  const isRollback = asksForRollback(exchange.query)
  const body = await readJson(exchange.req)
  const submitted = isRollback ? null : decode(serviceSpecSchema, body, 'service spec')
  const view = await context.currentView()
  const old = findService(view, reference)
  const around = { view, deps: context.deps }
  const draft =
    submitted === null
      ? rollBackService(old, around)
      : redraftService(old, withRegistryAuth(submitted, authOf(exchange, old)), around)
  const object = { kind: 'service', id: old.id, ...draft }
  const Warnings = warningsOf(old.id, draft, view)
  await context.write([{ kind: 'update', object, ifVersion: version }])
  sendJson(exchange, 200, { Warnings })
}

/** The spec that is sent along says nothing then: clients send the one that they have. */
function asksForRollback(query: URLSearchParams): boolean {
  const asked = query.get('rollback') ?? ''
  if (asked === '' || asked === 'previous') return asked === 'previous'
  throw badRequest(`unrecognized Rollback option ${asked}`, undefined, 'use rollback=previous')
}

const authOf = ({ req, query }: RequestContext, { body }: Found<Service>): string | null =>
  registryAuthOfUpdate(req, query.get('registryAuthFrom'), body)

export async function removeService(
  context: ApiContext,
  exchange: RequestContext,
  reference: string,
): Promise<void> {
  const service = findService(await context.currentView(), reference)
  await context.write([
    { kind: 'delete', ref: { kind: 'service', id: service.id }, ifVersion: null },
  ])
  exchange.res.writeHead(200, { 'content-length': 0 }).end()
}
