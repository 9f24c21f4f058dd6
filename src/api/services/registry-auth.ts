// Registry credentials are stored inside a service's spec and removed from every response. A spec
// holds only credentials for the registry of its own image.
import type { IncomingMessage } from 'node:http'
import type { Service, ServiceSpec, Task } from '#model/docker.ts'
import { parseRegistryAuth, registryOfImage } from '#model/formats/registry-auth.ts'
import { withoutAuth } from '#model/task-spec.ts'
import { badRequest } from '../server/api-error.ts'

const maxHeaderLength = 64 * 1024

/** Returns the `X-Registry-Auth` header. As in Swarm, one without a value counts as missing. */
export const authHeaderOf = (req: IncomingMessage): string =>
  String(req.headers['x-registry-auth'] ?? '')

/**
 * Returns the `X-Registry-Auth` header unchanged, or null if it carries no credentials.
 *
 * @throws ApiError 400 if it is malformed.
 */
export function registryAuthOf(header: string): string | null {
  if (header === '') return null
  const login = header.length > maxHeaderLength ? null : parseRegistryAuth(header)
  if (login === null) {
    throw badRequest('invalid X-Registry-Auth header', 'expected a base64url-encoded JSON object')
  }
  return login.isEmpty ? null : header
}

type HasTemplate = Pick<ServiceSpec, 'TaskTemplate'>

/** A spec that is ready to be stored, and a warning if credentials were left out of it. */
export interface SpecWithAuth<Spec> {
  readonly spec: Spec
  readonly warnings: readonly string[]
}

/**
 * Replaces the credentials in the spec, where Docker stores them too, so that they reach the nodes of
 * its tasks. Those for another registry than that of its image are left out.
 *
 * @param givenWith - The spec with which they were given. Its image decides if they name no registry.
 */
export function withRegistryAuth<Spec extends HasTemplate>(
  spec: Spec,
  auth: string | null,
  givenWith: HasTemplate = spec,
): SpecWithAuth<Spec> {
  if (auth === null) return { spec: withoutSpecAuth(spec), warnings: [] }
  const owner = parseRegistryAuth(auth)?.registry ?? registryOfSpec(givenWith)
  const registry = registryOfSpec(spec)
  if (owner !== registry) {
    const warning = `the registry credentials are for ${owner}, so the image is pulled from ${registry} without them; if it needs a login, log in there and use --with-registry-auth`
    return { spec: withoutSpecAuth(spec), warnings: [warning] }
  }
  const { TaskTemplate: task } = spec
  const ContainerSpec = { ...task.ContainerSpec, PullOptions: { RegistryAuth: auth } }
  return { spec: { ...spec, TaskTemplate: { ...task, ContainerSpec } }, warnings: [] }
}

/** Returns the warning for a request whose empty credentials have removed those of a service. */
export const clearedAuthWarning = ({ Name }: ServiceSpec): string =>
  `the stored registry credentials of ${Name} were removed, because you are not logged in to its registry`

const registryOfSpec = ({ TaskTemplate }: HasTemplate): string =>
  registryOfImage(TaskTemplate.ContainerSpec.Image)

/**
 * Gives the spec of an update the credentials of the request, also empty ones. Without the header, it
 * gets the stored ones.
 *
 * @param from - The `registryAuthFrom` parameter: `spec` (the default) or `previous-spec`.
 * @param old - Undefined for a new service.
 * @throws ApiError 400 for any other value.
 */
export function withAuthOfUpdate<Spec extends HasTemplate>(
  spec: Spec,
  header: string,
  from: string | null,
  old: Pick<Service, 'Spec' | 'PreviousSpec'> | undefined,
): SpecWithAuth<Spec> {
  if (header !== '') {
    const auth = registryAuthOf(header)
    const isCleared =
      auth === null && old?.Spec.TaskTemplate.ContainerSpec.PullOptions?.RegistryAuth
    const next = withRegistryAuth(spec, auth)
    return isCleared ? { ...next, warnings: [clearedAuthWarning(old.Spec)] } : next
  }

  if (from && from !== 'spec' && from !== 'previous-spec') {
    throw badRequest(`invalid registryAuthFrom ${from}`, undefined, 'use spec or previous-spec')
  }
  const source = from === 'previous-spec' ? old?.PreviousSpec : old?.Spec
  const stored = source?.TaskTemplate.ContainerSpec.PullOptions?.RegistryAuth
  return withRegistryAuth(spec, stored ?? null, source)
}

/** Removes the credentials from a service's current and previous spec. */
export function withoutServiceAuth(service: Service): Service {
  const { Spec, PreviousSpec } = service
  return {
    ...service,
    Spec: withoutSpecAuth(Spec),
    ...(PreviousSpec !== undefined && { PreviousSpec: withoutSpecAuth(PreviousSpec) }),
  }
}

/** Removes the credentials from a task's spec. */
export const withoutTaskAuth = (task: Task): Task => ({ ...task, Spec: withoutAuth(task.Spec) })

/** Removes the credentials from a spec. */
export const withoutSpecAuth = <Spec extends HasTemplate>(spec: Spec): Spec => ({
  ...spec,
  TaskTemplate: withoutAuth(spec.TaskTemplate),
})
