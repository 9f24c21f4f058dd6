// Makes the checks of a create or an update for each spec of a deploy, without a write.
import { setImmediate } from 'node:timers/promises'
import { generateId } from '#mesh/base/ids.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { namespaceLabel } from '#model/docker.ts'
import type { ClusterView } from '#model/observed.ts'
import type { DeployRequest, RequestedService, StoredRelease } from '#model/responses/releases.ts'
import { dataById } from '#model/secrets/data-object.ts'
import { portView, serviceByName, servicesInStack, type ServiceView } from '#model/service.ts'
import { renderWarnings, type ApiWarning } from '#model/warnings.ts'
import type { ApiContext } from '../server/api-context.ts'
import { ApiError, badRequest, conflict } from '../server/api-error.ts'
import { decodeLeniently } from '../server/decode.ts'
import type { Caller } from '../server/deps.ts'
import { findService } from '../server/lookup.ts'
import { releaserRefusal, releaserScopeOf } from '../server/releaser-scope.ts'
import { checkReferences } from '../services/references.ts'
import { withAuthOfUpdate } from '../services/registry-auth.ts'
import { draftService, draftUpdate, viewOfDraft } from '../services/service-draft.ts'
import { attachService, resolveServiceNetworks } from '../services/service-networks.ts'
import { serviceSpecSchema } from '../services/service-schema.ts'
import { specOfUpdate } from '../services/update-spec.ts'
import { checkPortClaims } from '../services/validate-service.ts'
import { writeWarnings } from '../services/write-warnings.ts'

/** A deploy whose specs have not been validated yet. */
export interface SubmittedDeploy extends Omit<DeployRequest, 'Services'> {
  readonly Services: readonly SubmittedService[]
}

type SubmittedService = Omit<RequestedService, 'Spec'> & { readonly Spec?: unknown }

/** The services of a deploy as they are stored, with what follows from their specs. */
interface CheckedServices {
  readonly services: readonly RequestedService[]
  readonly warnings: StoredRelease['Services']
  /** The changes to commit with the release, so that none of its secrets and configs is removed at the same time. */
  readonly changes: readonly Change[]
}

/** The request in which a service is checked. */
interface DeployContext {
  readonly context: ApiContext
  readonly view: ClusterView
  readonly caller: Caller
  readonly stack: string
  /** The ids of the services that the deploy writes or removes. Their ports count as free. */
  readonly changed: ReadonlySet<string>
}

/**
 * Checks the services of a deploy.
 *
 * @throws ApiError as a create or an update would, or `api/outdated-plan` if a service has another spec
 *   than when the client made its plan.
 */
export async function checkDeploy(
  request: Omit<DeployContext, 'changed'>,
  { Services, Pruned, Staged }: SubmittedDeploy,
): Promise<CheckedServices> {
  const { context, view, stack } = request
  for (const { Kind, ID } of Staged) {
    const owner = dataById(view.catalog, Kind, ID)?.body.Spec.Labels?.[namespaceLabel]
    if (owner !== stack) throw outdatedPlan(`the ${Kind} ${ID} is not part of stack ${stack}`)
  }

  const names = new Set([...Services.flatMap(({ Name, Spec }) => (Spec ? Name : [])), ...Pruned])
  const members = servicesInStack(view.catalog, stack).filter(({ name }) => names.has(name))
  const deploy = { ...request, changed: new Set(members.map(({ id }) => id)) }

  const services: RequestedService[] = []
  const specs: CheckedSpec[] = []
  const touches = new Map<string, Change>()
  for (const { Spec: submitted, RegistryAuth = '', ...service } of Services) {
    const old = findMember(deploy, service.Name)
    if ((old?.specVersion ?? 0) !== service.SpecVersion) {
      throw outdatedPlan(`${service.Name} has changed`)
    }
    if (submitted === undefined) {
      services.push(service)
      continue
    }

    const checked = await checkSpec(deploy, service.Name, { old, submitted, header: RegistryAuth })
    services.push(checked ? { ...service, Spec: checked.view.body.Spec } : service)
    if (checked) specs.push(checked)
    for (const it of checked?.changes ?? []) if (it.kind === 'update') touches.set(it.object.id, it)

    // A large stack must not hold up the daemon.
    await setImmediate()
  }
  checkSharedPorts(specs.map((it) => it.view))

  const beside = { written: specs.map((it) => it.view), pruned: Pruned }
  const warnings: StoredRelease['Services'][number][] = []
  for (const { view: service, warnings: ofCheck } of specs) {
    const all = [
      ...ofCheck,
      ...writeWarnings(context, view, service, { isPreviewed: true, beside }),
    ]
    if (all.length > 0) warnings.push({ Name: service.name, ...renderWarnings(all) })
    await setImmediate()
  }
  return { services, warnings, changes: [...touches.values()] }
}

/** @throws ApiError 409 if two services of a release publish the same port of the routing mesh. */
function checkSharedPorts(services: readonly ServiceView[]): void {
  const holders = new Map<string, string>()
  for (const { name, body } of services) {
    for (const port of (body.Spec.EndpointSpec?.Ports ?? []).map(portView)) {
      if (port.publishMode !== 'ingress' || !port.publishedPort) continue
      const key = `${port.publishedPort}/${port.protocol}`
      const holder = holders.getOrInsert(key, name)
      if (holder !== name) throw conflict(`port ${key} is published by both ${holder} and ${name}`)
    }
  }
}

const outdatedPlan = (why: string): ApiError =>
  new ApiError({
    status: 409,
    code: 'api/outdated-plan',
    what: 'the stack has changed since this deploy has read it',
    why,
    hint: 'deploy again',
  })

/** Looks up a service of the files. A releaser does not learn whether another stack has its name. */
function findMember({ view, caller, stack }: DeployContext, name: string): ServiceView | undefined {
  const service = serviceByName(view.catalog, name)
  if (service?.labels[namespaceLabel] === stack && service.name === name) return service

  const scope = releaserScopeOf(view.catalog, caller)
  if (scope !== null) {
    const why = `it may update only the existing services of ${scope.stacks.join(', ')}`
    throw releaserRefusal(`create service ${name}`, why)
  }
  if (service === undefined) return undefined
  throw conflict(`the service ${name} exists and is not part of stack ${stack}`)
}

interface SubmittedWrite {
  readonly old: ServiceView | undefined
  readonly submitted: unknown
  /** As `X-Registry-Auth`. */
  readonly header: string
}

interface CheckedSpec {
  readonly view: ServiceView
  readonly warnings: readonly ApiWarning[]
  readonly changes: readonly Change[]
}

/** Checks one spec. Returns null for a service that a releaser may not release, and that therefore stays as it is. */
async function checkSpec(
  { context, view, caller, stack, changed }: DeployContext,
  Name: string,
  write: SubmittedWrite,
): Promise<CheckedSpec | null> {
  const { catalog } = view
  const decoded = decodeLeniently(serviceSpecSchema, write.submitted, `spec of service ${Name}`)
  const submitted = { ...decoded.value, Name }
  if (submitted.Labels?.[namespaceLabel] !== stack) {
    throw badRequest(`service ${Name} lacks the label of stack ${stack}`)
  }

  const old = write.old && findService(view, write.old.id)
  const resolved = old
    ? await specOfUpdate(context, view, { caller, old, submitted })
    : { spec: await resolveServiceNetworks(context, view, submitted), warnings: [] }
  if (old && releaserScopeOf(catalog, caller)?.mayRelease(old.body.Spec) === false) return null
  const withAuth = withAuthOfUpdate({ ...resolved.spec, Name }, write.header, null, old?.body)

  const freedPorts = servicesInStack(catalog, stack).flatMap(({ id, body }) =>
    changed.has(id) ? (body.Endpoint.Ports ?? []) : [],
  )
  const draftContext = { view, deps: context.deps, freedPorts, isRelease: true }
  const draft = old
    ? draftUpdate(old, withAuth.spec, draftContext)
    : draftService(withAuth.spec, draftContext)

  const id = old?.id ?? generateId(context.deps.random)
  const service = viewOfDraft(id, draft)
  const attached = attachService(service, view)
  checkPortClaims(service, changed, view)
  const warnings = [
    ...decoded.warnings,
    ...resolved.warnings,
    ...withAuth.warnings,
    ...attached.warnings,
  ]
  return {
    view: service,
    warnings,
    changes: checkReferences({ kind: 'service', id, ...draft }, view),
  }
}
