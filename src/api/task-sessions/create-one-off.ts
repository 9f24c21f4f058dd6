import * as z from 'zod'
import { assert } from '#mesh/base/assert.ts'
import { generateId } from '#mesh/base/ids.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { toJson } from '#model/catalog-object.ts'
import { validateTemplates } from '#model/container-template.ts'
import type { Service } from '#model/docker.ts'
import { jobStatusAfterChange } from '#model/jobs/job.ts'
import type { ClusterView } from '#model/observed.ts'
import type { CreatedOneOff, OneOffRequest } from '#model/responses/extensions.ts'
import { checkedSecretOf } from '#model/secrets/secret-variables.ts'
import { oneOffsOf, servingById, type ServiceView } from '#model/service.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { badRequest, conflict, notImplemented } from '../server/api-error.ts'
import { decode } from '../server/decode.ts'
import { findService } from '../server/lookup.ts'
import { readJson } from '../server/request-body.ts'
import { sendJson } from '../server/request-context.ts'
import { checkReferences } from '../services/references.ts'
import { viewOfDraft } from '../services/service-draft.ts'
import { attachService } from '../services/service-networks.ts'
import { planOneOff } from './one-off-spec.ts'

const maxOneOffsPerService = 32
const maxRequestLength = 128 * 1024

const word = z.string().refine((text) => !text.includes('\0'), 'must not contain a NUL byte')
const requestSchema: z.ZodType<OneOffRequest> = z
  .object({
    Cmd: z.array(word),
    Entrypoint: z.array(word).min(1).exactOptional(),
    Env: z.array(word).exactOptional(),
    User: word.exactOptional(),
    WorkingDir: word.exactOptional(),
    Tty: z.boolean().exactOptional(),
    Writable: z.boolean().exactOptional(),
  })
  .refine((body) => JSON.stringify(body).length <= maxRequestLength, 'must be at most 128 KiB')

/**
 * `POST /services/{id}/one-offs`, an extension: stores the job of `meshctl run`. Its container starts when a
 * client attaches to its task, and the leader removes the job when that task has ended.
 */
export const createOneOff: ApiHandler<'POST /services/{}/one-offs'> = async (context, request) => {
  context.requireManager()
  const { clock, random, engine } = context.deps
  const wanted = decode(requestSchema, await readJson(request.req), 'request')
  const id = generateId(random)

  const created = await retryOnContention(context, async (view) => {
    const service = servingById(view.catalog, findService(view, request.reference).id)
    assert(service !== undefined, 'the service that was found is in the catalog')
    if (engine.runtime === 'process') {
      throw notImplemented('the process runtime has no one-off containers', 'use `meshctl exec`')
    }
    const { changes, response } = draftOneOff({ view, nowMs: clock.nowMs() }, service, wanted, id)
    await context.write(changes)
    return response
  })
  sendJson(request, 201, created)
}

/**
 * Returns the changes that store a one-off of `service` under `id`.
 *
 * @throws ApiError 400, or 409 if a node is too old or the service has too many.
 */
export function draftOneOff(
  { view, nowMs }: { readonly view: ClusterView; readonly nowMs: number },
  service: ServiceView,
  request: OneOffRequest,
  id: string,
): { readonly changes: Change[]; readonly response: CreatedOneOff } {
  const { catalog } = view
  if (service.body.OneOff) throw badRequest(`${service.name} is itself a one-off container`)
  if (oneOffsOf(catalog, service.id).length >= maxOneOffsPerService) {
    const what = `service ${service.name} has ${maxOneOffsPerService} one-off containers`
    throw conflict(what, undefined, 'end one of them')
  }

  const plan = planOneOff(catalog, service, request, id)
  const { spec, oneOff, lastingPaths, readOnlyPaths, writer } = plan
  const { ContainerSpec: container } = spec.TaskTemplate
  const malformed = validateTemplates(container, checkedSecretOf(container))
  if (malformed !== null) throw badRequest(`invalid variable: ${malformed.problem}`)

  const body: Service = {
    Spec: spec,
    Endpoint: { Spec: { Mode: 'dnsrr' } },
    SpecVersion: { Index: catalog.index + 1 },
    JobStatus: jobStatusAfterChange(spec, null, { nowMs }),
    OneOff: oneOff,
  }
  const attached = attachService(viewOfDraft(id, { claims: [], body: toJson(body) }), view)
  const object = { kind: 'service', id, ...attached.draft }
  return {
    changes: [{ kind: 'create', object }, ...attached.changes, ...checkReferences(object, view)],
    response: { ID: id, LastingPaths: lastingPaths, ReadOnlyPaths: readOnlyPaths, Writer: writer },
  }
}
