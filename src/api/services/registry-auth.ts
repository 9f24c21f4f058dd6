// Registry credentials are stored inside a service's spec and removed from every response.
import type { IncomingMessage } from 'node:http'
import { parseJsonObject } from '#mesh/base/json.ts'
import type { Service, ServiceSpec, Task, TaskSpec } from '#model/docker.ts'
import { badRequest } from '../server/api-error.ts'

const maxHeaderLength = 64 * 1024

/**
 * Returns the `X-Registry-Auth` header unchanged, or null if it carries no credentials.
 *
 * @throws ApiError 400 if it is malformed.
 */
export function registryAuthOf(req: IncomingMessage): string | null {
  const header = req.headers['x-registry-auth']
  if (typeof header !== 'string' || header === '') return null
  const auth = decodeAuthHeader(header)
  if (auth === null) {
    throw badRequest('invalid X-Registry-Auth header', 'expected a base64url-encoded JSON object')
  }
  // Docker's CLI sends an empty object for a registry that it is not logged in to.
  return Object.values(auth).some((value) => value !== '') ? header : null
}

function decodeAuthHeader(header: string): object | null {
  if (header.length > maxHeaderLength || !/^[\w+/-]*={0,2}$/.test(header)) return null
  return parseJsonObject(Buffer.from(header, 'base64url').toString('utf8'))
}

/**
 * Stores the credentials in the spec, as Docker does, so that they reach the nodes of its tasks.
 */
export function withRegistryAuth<Spec extends Pick<ServiceSpec, 'TaskTemplate'>>(
  spec: Spec,
  auth: string | null,
): Spec {
  if (auth === null) return spec
  const { TaskTemplate: task } = spec
  const container = { ...task.ContainerSpec, PullOptions: { RegistryAuth: auth } }
  return { ...spec, TaskTemplate: { ...task, ContainerSpec: container } }
}

/**
 * Returns the credentials for an update: those of the request, or else the stored ones.
 *
 * @param from - The `registryAuthFrom` parameter: `spec` (the default) or `previous-spec`.
 * @throws ApiError 400 for any other value.
 */
export function registryAuthOfUpdate(
  req: IncomingMessage,
  from: string | null,
  old: Pick<Service, 'Spec' | 'PreviousSpec'>,
): string | null {
  const sent = registryAuthOf(req)
  if (sent !== null) return sent
  if (!from || from === 'spec') return storedAuth(old.Spec)
  if (from === 'previous-spec') return storedAuth(old.PreviousSpec)
  throw badRequest(`invalid registryAuthFrom ${from}`, undefined, 'use spec or previous-spec')
}

const storedAuth = (spec: ServiceSpec | undefined): string | null =>
  spec?.TaskTemplate.ContainerSpec.PullOptions?.RegistryAuth ?? null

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

const withoutSpecAuth = (spec: ServiceSpec): ServiceSpec => ({
  ...spec,
  TaskTemplate: withoutAuth(spec.TaskTemplate),
})

function withoutAuth(task: TaskSpec): TaskSpec {
  const { PullOptions: _secret, ...container } = task.ContainerSpec
  return { ...task, ContainerSpec: container }
}
