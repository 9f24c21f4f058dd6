// Finds the key of a Compose service that an error of the API is about.
import type { ComposeService } from '../schema/compose-file.ts'
import { entryOf, positionOf } from '../schema/shape.ts'
import type { SourcePosition } from '../syntax/diagnostics.ts'

/** A pattern for the API's message, and the keys that set that field, as dotted paths. */
const keysByMessage: readonly (readonly [RegExp, ...string[]])[] = [
  [/ContainerSpec\.Image\b/, 'image'],
  [/ContainerSpec\.Env\b/, 'environment'],
  [/ContainerSpec\.Hostname\b/, 'hostname'],
  [/ContainerSpec\.Mounts\b/, 'volumes', 'tmpfs'],
  [/ContainerSpec\.Healthcheck\b/, 'healthcheck'],
  [/ContainerSpec\.Hosts\b/, 'extra_hosts'],
  [/DNSConfig\.Nameservers\b/, 'dns'],
  [/Limits\.MemoryBytes\b/, 'mem_limit', 'deploy.resources.limits.memory'],
  [/Limits\.NanoCPUs\b/, 'cpus', 'deploy.resources.limits.cpus'],
  [/TaskTemplate\.Resources\b/, 'deploy.resources', 'mem_reservation'],
  [/TaskTemplate\.RestartPolicy\b/, 'deploy.restart_policy', 'restart'],
  [/\bUpdateConfig\b/, 'deploy.update_config'],
  [/\bRollbackConfig\b/, 'deploy.rollback_config'],
  [/\bEndpointSpec\b|^port /, 'ports'],
  [/^network /, 'networks', 'network_mode'],
  [/\bmesh\.container\.pid\b/, 'pid'],
  [/^secret /, 'secrets'],
  [/^config /, 'configs'],
  [/\bconstraint\b/, 'deploy.placement.constraints'],
]

/** Returns where the setting that `message` names was written, or else where the service was. */
export function positionOfError(service: ComposeService, message: string): SourcePosition {
  const labels = service.deploy?.labels ?? {}
  const [, label = ''] = /^label ([^\s:=]+)/.exec(message) ?? []
  if (Object.hasOwn(labels, label)) return positionOf(labels, label)
  if (Object.hasOwn(service.labels ?? {}, label)) return positionOf(service, 'labels')
  const [, ...paths] = keysByMessage.find(([pattern]) => pattern.test(message)) ?? []
  return paths.flatMap((path) => find(service, path.split('.')) ?? [])[0] ?? positionOf(service)
}

function find(mapping: object, [key = '', ...rest]: readonly string[]): SourcePosition | null {
  const value = entryOf(mapping as Readonly<Record<string, unknown>>, key)
  if (value === undefined || value === null) return null
  return rest.length === 0 ? positionOf(mapping, key) : find(value, rest)
}
