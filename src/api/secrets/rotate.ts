// The extension behind `meshctl secret rotate` and `meshctl stack deploy`.
import * as z from 'zod'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { toJson } from '#model/catalog-object.ts'
import type { Service } from '#model/docker.ts'
import { jobStatusAfterRotation } from '#model/jobs/job.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { ClusterView } from '#model/observed.ts'
import {
  dataByName,
  touchName,
  versionsOf,
  type DataKind,
  type DataSpec,
  type DataView,
} from '#model/secrets/data-object.ts'
import { mapReferences } from '#model/secrets/data-reference.ts'
import type { PutDataResult } from '#model/responses/extensions.ts'
import { hasReplicas } from '#model/service-mode.ts'
import { servingOf, withForcedUpdate, type ServiceView } from '#model/service.ts'
import { servicesRollingBackTo, servicesUsing } from '#model/secret-users.ts'
import { releaserScopeOf } from '../server/releaser-scope.ts'
import { retryOnContention, type ApiContext } from '../server/api-context.ts'
import { decodeBody } from '../server/decode.ts'
import type { Caller } from '../server/deps.ts'
import { asStored, findService, type Stored } from '../server/lookup.ts'
import { sendJson } from '../server/request-context.ts'
import { closingSignal } from '../server/streaming.ts'
import { checkReleaserDraft } from '../services/releaser-update.ts'
import { draftUpdate, type DraftContext, type ServiceDraft } from '../services/service-draft.ts'
import { writeService } from '../services/services.ts'
import { decodeDataSpec, draftVersion, relabel, type DataDraft } from './data-draft.ts'
import type { DataHandler } from './data-objects.ts'
import { lacksBlob, replicateCopy } from './shipped-copies.ts'
import { keptDataWarning } from '../traffic/canary-changes.ts'

const putSchema = z.strictObject({
  Spec: z.unknown(),
  DryRun: z.boolean().exactOptional(),
  DeployedServices: z.array(z.string()).exactOptional(),
})

interface PutPlan extends DataDraft {
  readonly outcome: PutDataResult['Outcome']
  /** The name of the secret or config, in the case in which it was first spelled. */
  readonly name: string
  /** The versions that are not current once the changes are written. */
  readonly former: readonly DataView[]
  /** Whether the version exists already. */
  readonly isStored: boolean
}

/**
 * `POST /mesh/secrets/put`: makes the current version of a name match a spec, and then updates the
 * services that use another version. Each service is a transaction of its own, so repeating an
 * interrupted request updates the rest. A deploy only stages the version, and its release does the rest.
 */
export const putData: DataHandler<`POST /mesh/${DataKind}s/put`> = async (
  kind,
  context,
  request,
) => {
  context.requireManager()
  const body = await decodeBody(request, putSchema, 'request')
  const { DryRun: isDryRun = false, DeployedServices: skipped = [] } = body
  const isStaged = body.DeployedServices !== undefined
  const spec = decodeDataSpec(kind, body.Spec).value
  const { caller } = request

  const { outcome, id, name, revision, former, isStored } = await retryOnContention(
    context,
    async (view) => {
      checkReleaserPut(context, view, { caller, kind, spec })
      const plan = planPut(context.deps.random, view.catalog, spec, { kind, isStaged })
      if (isDryRun || plan.changes.length === 0) return plan

      await replicateCopy(context, spec, closingSignal(request.req, request.res))
      await context.write(plan.changes)
      return plan
    },
  )

  const { catalog } = context.localView()
  const scope = releaserScopeOf(catalog, caller)
  const isMoved = (user: ServiceView): boolean =>
    !skipped.includes(user.name) && (scope?.mayRelease(user.body.Spec) ?? true)
  const users = servicesUsing(catalog, former).filter(isMoved)
  const Services: string[] = []
  const Errors: string[] = []
  for (const service of users) {
    try {
      if (!isDryRun && !isStaged) await moveService(context, caller, service.id, { kind, name })
      Services.push(service.name)
    } catch (error) {
      Errors.push(`service ${service.name} was not updated: ${describeFault(error)}`)
    }
  }

  const version = { ID: isStored || !isDryRun ? id : '', Name: name, Revision: revision }
  const Warnings = servicesKeeping(catalog, former, users)
    .filter(isMoved)
    .map((service) => keptDataWarning(service, { kind, name }))
  const upload = isDryRun && (await lacksBlob(context, spec)) && { NeedsUpload: true as const }
  const result = { ...version, Outcome: outcome, Services, Errors, ...upload }
  sendJson(request, 200, { ...result, ...(Warnings.length > 0 && { Warnings }) })
}

/**
 * Checks that a releaser may store a spec, and may update every service that will get the new content.
 *
 * @throws ApiError 403 otherwise.
 */
function checkReleaserPut(
  { deps }: ApiContext,
  view: ClusterView,
  { caller, kind, spec }: { caller: Caller; kind: DataKind; spec: DataSpec },
): void {
  const { catalog } = view
  const scope = releaserScopeOf(catalog, caller)
  if (scope === null) return

  const current = dataByName(catalog, kind, spec.Name)
  scope.checkDataSpec(kind, current, spec)
  if (current === undefined || hasSameContent(current.body.Spec, spec)) return

  scope.checkRotation(current)
  for (const { id } of servicesUsing(catalog, versionsOf(catalog, current))) {
    // The new version has no id yet. A forced update replaces the tasks in the same way.
    const old = findService(view, id)
    checkReleaserDraft(old, draftUpdate(old, withForcedUpdate(old.body.Spec), { view, deps }))
  }
}

/**
 * Lists the services whose stable tasks keep one of the `former` versions: those of `users` whose
 * update will be a canary, and those whose canary is already on trial.
 */
function servicesKeeping(
  catalog: CatalogReader,
  former: readonly DataView[],
  users: readonly ServiceView[],
): ServiceView[] {
  return [
    ...users.filter(beginsCanary),
    ...servicesRollingBackTo(catalog, former).filter(isOnTrial),
  ]
}

const isOnTrial = (service: ServiceView): boolean => servingOf(service) !== service

const beginsCanary = (service: ServiceView): boolean =>
  service.mesh.traffic.canary !== null && hasReplicas(service.mode) && !isOnTrial(service)

/** Decides which version a name gets for a spec, and builds the changes that store it. */
export function planPut(
  random: Random,
  catalog: CatalogReader,
  spec: DataSpec,
  { kind, isStaged }: { readonly kind: DataKind; readonly isStaged: boolean },
): PutPlan {
  const current = dataByName(catalog, kind, spec.Name)
  const versions = current === undefined ? [] : versionsOf(catalog, current)
  const name = current?.name ?? spec.Name
  if (current === undefined || !hasSameContent(current.body.Spec, spec)) {
    // The same files get the same version, so that they change no service of a release that is going on.
    const staged = versions.find(
      ({ body }) => isStaged && body.IsStaged && hasSameContent(body.Spec, spec),
    )
    if (current && staged && staged.body.Revision > current.body.Revision) {
      const changes = [touchName(staged), relabel(staged, spec, staged.object.version)]
      const former = versions.filter((it) => it !== staged)
      return {
        id: staged.id,
        name,
        revision: staged.body.Revision,
        outcome: 'rotated',
        former,
        changes,
        isStored: true,
      }
    }

    const draft = draftVersion(spec, {
      kind,
      catalog,
      random,
      current,
      isStaged,
    })
    return {
      ...draft,
      isStored: false,
      name,
      outcome: current === undefined ? 'created' : 'rotated',
      former: versions,
    }
  }
  const kept = {
    id: current.id,
    name,
    revision: current.body.Revision,
    former: versions.slice(1),
    isStored: true,
  }
  return jsonEqual(current.body.Spec.Labels, spec.Labels)
    ? { ...kept, outcome: 'unchanged', changes: [] }
    : { ...kept, outcome: 'relabelled', changes: [relabel(current, spec, current.object.version)] }
}

const hasSameContent = (left: DataSpec, right: DataSpec): boolean =>
  left.Data === right.Data && left.Templating?.Name === right.Templating?.Name

/** Updates a service to the current version of a name. Its previous spec keeps the earlier one. */
function moveService(
  context: ApiContext,
  caller: Caller,
  id: string,
  data: NamedData,
): Promise<void> {
  return retryOnContention(context, async (view) => {
    const stored = view.catalog.get('service', id)
    if (stored === undefined) return
    const old = asStored('service', stored)
    const draft = draftMove(old, data, { view, deps: context.deps })
    if (draft === null) return
    if (releaserScopeOf(view.catalog, caller) !== null) checkReleaserDraft(old, draft)
    await writeService(context, view, { id, draft, ifVersion: old.version })
  })
}

/** Builds a service with the current version of a name. Returns null if it has that already. */
export function draftMove(
  old: Stored<Service>,
  data: NamedData,
  context: DraftContext,
): ServiceDraft | null {
  const spec = withCurrentVersion(old.body.Spec, context.view.catalog, data)
  if (jsonEqual(spec, old.body.Spec)) return null

  const updated = draftUpdate(old, spec, context)
  const JobStatus = old.body.JobStatus && jobStatusAfterRotation(spec, old.body.JobStatus)
  const body = toJson({ ...(updated.body as object), ...(JobStatus && { JobStatus }) })
  return { ...updated, body }
}

interface NamedData {
  readonly kind: DataKind
  readonly name: string
}

function withCurrentVersion(
  spec: Service['Spec'],
  catalog: CatalogReader,
  { kind, name }: NamedData,
): Service['Spec'] {
  const current = dataByName(catalog, kind, name)
  if (current === undefined) return spec
  const ids = new Set(versionsOf(catalog, current).map(({ id }) => id))
  return mapReferences(spec, (_kind, _name, id) => ({ id: ids.has(id) ? current.id : id }))
}
