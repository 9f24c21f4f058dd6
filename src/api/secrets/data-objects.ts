// Handlers for `/secrets` and `/configs`. No response holds the data of a secret, or anything derived from
// that data. A reader does not get the data of a config either, because settings hold passwords.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { backupTargetsOf } from '#model/backup/target.ts'
import { deleteChange } from '#model/catalog-object.ts'
import { storedEdgeSettings } from '#model/cluster/edge.ts'
import {
  currentData,
  dataById,
  dataByName,
  dataNameKind,
  versionsOf,
  type DataKind,
  type DataView,
} from '#model/secrets/data-object.ts'
import type { EndpointName } from '#model/responses/endpoints/endpoints.ts'
import type { ApiData } from '#model/responses/objects.ts'
import { explainRollbackUse } from '#model/traffic/stable-version.ts'
import { servicesRollingBackTo, servicesUsing } from '#model/secret-users.ts'
import { isReader, valueFilterFor } from '../auth/readers.ts'
import { releaserScopeOf, visibleTo } from '../server/releaser-scope.ts'
import { retryOnContention, type ApiContext } from '../server/api-context.ts'
import { ambiguous, badRequest, conflict, invalid, notFound } from '../server/api-error.ts'
import { matchesFilter, matchesLabelFilter, parseFilters, type Filters } from '../server/filters.ts'
import { renderMeta } from '../server/render.ts'
import { readJson } from '../server/request-body.ts'
import {
  requiredVersion,
  sendJson,
  sendUpdated,
  type EndpointRequest,
  type RequestContext,
} from '../server/request-context.ts'
import { rpcError } from '../server/swarm-errors.ts'
import { sendList } from '../server/streaming.ts'
import { decodeDataSpec, draftVersion, relabel } from './data-draft.ts'

/** A handler that serves both `/secrets` and `/configs`. */
export type DataHandler<Name extends EndpointName> = (
  kind: DataKind,
  context: ApiContext,
  request: EndpointRequest<Name>,
) => Promise<void>

/** `GET /secrets`: the current version of each name. */
export const listData: DataHandler<`GET /${DataKind}s`> = async (kind, context, request) => {
  const filters = parseFilters(request.query, ['id', 'name', 'names', 'label'])
  const { catalog } = await context.linearizableView()
  const found = currentData(catalog, kind)
    .filter((version) => matchesFilters(version, filters))
    .filter(visibleTo(catalog, request.caller))
  await sendList(request, found, rendererFor(catalog, request), {
    hasLargeItems: kind === 'config',
  })
}

function matchesFilters({ id, name, body }: DataView, filters: Filters): boolean {
  const lowerName = name.toLowerCase()
  return (
    matchesFilter(filters, 'id', (prefix) => id.startsWith(prefix)) &&
    matchesFilter(filters, 'name', (prefix) => lowerName.startsWith(prefix.toLowerCase())) &&
    matchesFilter(filters, 'names', (exact) => lowerName === exact.toLowerCase()) &&
    matchesLabelFilter(filters, 'label', body.Spec.Labels ?? {})
  )
}

/** Returns the function that renders a secret or a config as the caller may see it. */
function rendererFor(catalog: CatalogReader, request: RequestContext): (data: DataView) => ApiData {
  const show = valueFilterFor(catalog, request)
  const seesConfigData = !isReader(catalog, request.caller)
  return ({ kind, object, body }) => {
    const { Data: _data, ...withoutData } = body.Spec
    const Spec = kind === 'config' && seesConfigData ? body.Spec : withoutData
    return show({ ...renderMeta(object), Spec, Mesh: { Revision: body.Revision } })
  }
}

/**
 * Resolves the reference of a request among the objects that its caller may read, in Docker's order:
 * full id, then name, then id prefix.
 *
 * @throws ApiError 404 if nothing matches, or 400 if several objects do.
 */
function findData(
  catalog: CatalogReader,
  kind: DataKind,
  { caller, reference }: RequestContext,
): DataView {
  const isVisible = visibleTo(catalog, caller)
  const exact = dataById(catalog, kind, reference) ?? dataByName(catalog, kind, reference)
  if (exact !== undefined && isVisible(exact)) return exact
  const [first, ...others] = currentData(catalog, kind)
    .filter(({ id }) => id.startsWith(reference))
    .filter(isVisible)
  if (first === undefined) throw notFound(kind, reference)
  if (others.length === 0) return first
  throw ambiguous(kind, reference, others.length + 1)
}

/** `GET /secrets/{id}` and `GET /configs/{id}`: one object. A secret's data is left out. */
export const inspectData: DataHandler<`GET /${DataKind}s/{}`> = async (kind, context, request) => {
  const { catalog } = await context.linearizableView()
  sendJson(request, 200, rendererFor(catalog, request)(findData(catalog, kind, request)))
}

/** `POST /secrets/create` and `POST /configs/create`: stores the first version under a new name. */
export const createData: DataHandler<`POST /${DataKind}s/create`> = async (
  kind,
  context,
  request,
) => {
  context.requireManager()
  const { value: spec, warnings } = decodeDataSpec(kind, await readJson(request.req))
  const { catalog } = await context.linearizableView()
  const { id, changes } = draftVersion(spec, { kind, catalog, random: context.deps.random })
  if (dataByName(catalog, kind, spec.Name) !== undefined) {
    const hint = `to replace its data, run: meshctl ${kind} rotate ${spec.Name} FILE`
    const what = `${kind} ${spec.Name} already exists`
    throw conflict(what, undefined, hint).asInSwarm(rpcError('AlreadyExists', what))
  }
  await context.write(changes)
  const result = { ID: id, ...(warnings.length > 0 && { Warnings: warnings }) }
  sendJson(request, 201, result)
}

/**
 * `POST /secrets/{id}/update`: replaces the labels. `docker stack deploy` also sends the data of its
 * file, which must be that of the current version, or of the one that the services rolled back to.
 * The latter becomes the next version, so that the deploy does not start the failed one again.
 */
export const updateData: DataHandler<`POST /${DataKind}s/{}/update`> = async (
  kind,
  context,
  request,
) => {
  context.requireManager()
  const ifVersion = requiredVersion(request.query, kind)
  const { value: spec, warnings } = decodeDataSpec(kind, await readJson(request.req))
  const { catalog } = await context.linearizableView()
  const old = findData(catalog, kind, request)
  const scope = releaserScopeOf(catalog, request.caller)
  scope?.checkDataSpec(kind, old, spec)

  const refusal = 'only updates to Labels are allowed'
  if (spec.Name.toLowerCase() !== old.name.toLowerCase()) throw invalid(refusal)
  if (spec.Data === undefined || spec.Data === old.body.Spec.Data) {
    if (scope === null) await context.write([relabel(old, spec, ifVersion)])
  } else if (old.object.version === ifVersion && isRolledBackTo(catalog, old, spec.Data)) {
    scope?.checkRotation(old)
    const { random } = context.deps
    await context.write(draftVersion(spec, { kind, catalog, random, current: old }).changes)
  } else {
    const why = `the data differs from version ${old.body.Revision} of ${kind} ${old.name}`
    const hint = `to replace the data, run: meshctl ${kind} rotate ${old.name} FILE, or deploy with meshctl stack deploy; to keep it, update the file`
    throw invalid(refusal, why, hint)
  }
  sendUpdated(request, warnings)
}

/** Whether no service uses the current version, and one uses an earlier version with `data`. */
function isRolledBackTo(catalog: CatalogReader, current: DataView, data: string): boolean {
  const versions = versionsOf(catalog, current)
  if (current !== versions[0] || servicesUsing(catalog, [current]).length > 0) return false
  const matching = versions.filter(({ body }) => body.Spec.Data === data)
  return servicesUsing(catalog, matching).length > 0
}

/**
 * `DELETE /secrets/{id}`: removes a name with all its versions. As in Swarm, a service's previous
 * spec does not prevent that. A rollback to it is then refused.
 */
export const removeData: DataHandler<`DELETE /${DataKind}s/{}`> = async (
  kind,
  context,
  request,
) => {
  await retryOnContention(context, ({ catalog }) =>
    context.write(planRemoval(catalog, findData(catalog, kind, request))),
  )
  request.res.writeHead(204).end()
}

function planRemoval(catalog: CatalogReader, found: DataView): Change[] {
  const { kind, name, body } = found
  const versions = versionsOf(catalog, found)
  if (found !== versions[0]) {
    throw badRequest(
      `${found.id} is an earlier version of ${kind} ${name}`,
      'it is removed automatically once no service can roll back to it',
      'to remove all versions, give the name',
    )
  }

  const users = servicesUsing(catalog, versions).map((service) => service.name)
  if (users.length > 0) {
    const noun = users.length === 1 ? 'service' : 'services'
    throw invalid(`${kind} '${name}' is in use by the following ${noun}: ${users.join(', ')}`)
  }
  const [user] = servicesRollingBackTo(catalog, versions)
  if (user !== undefined) {
    const what = `${kind} '${name}' is in use by the following service: ${user.name}`
    throw invalid(what, ...explainRollbackUse(user))
  }

  const acme = storedEdgeSettings(catalog).Acme
  const isNamed = (secret: string | undefined): boolean =>
    kind === 'secret' && secret?.toLowerCase() === name.toLowerCase()
  if (isNamed(acme?.EabSecret)) {
    const hint =
      'replace it with meshctl secret rotate, or change meshctl edge update --acme-eab-secret'
    throw badRequest(`secret '${name}' is in use by the edge's ACME account`, undefined, hint)
  }
  if (isNamed(acme?.Dns?.Secret)) {
    const hint = 'replace it with meshctl secret rotate, or run meshctl edge update --acme-dns none'
    throw badRequest(`secret '${name}' is in use by the edge's DNS provider`, undefined, hint)
  }
  const target = backupTargetsOf(catalog).find(({ Secret }) => kind === 'secret' && Secret === name)
  if (target !== undefined) {
    const hint = `replace it with meshctl secret rotate, or run meshctl backup target rm ${target.Name}`
    throw badRequest(`secret '${name}' is in use by backup target ${target.Name}`, undefined, hint)
  }

  return [
    deleteChange(
      dataNameKind,
      body.NameID,
      catalog.get(dataNameKind, body.NameID)?.version ?? null,
    ),
    ...versions.map(({ id }) => deleteChange(kind, id, null)),
  ]
}
