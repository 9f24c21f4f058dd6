// The restart policy of a stack's service whose file names none, and shows no server. It is `on-failure`,
// but only once the service has proved to be long-running. Until then it may be a script, which must not
// do half of its work twice. Once the service has proved to be a server, the policy is `any`.
import type { Service, ServiceSpec } from './docker.ts'

/** The label by which `meshctl stack deploy` tells this policy from an `on-failure` that the user has chosen. */
export const defaultRestartLabel = 'meshd.stack.default-restart'

/** The label's value for a new service. With any other value, an exit with 0 ends a server too. */
export const restartsServers = 'servers'

/** Whether a spec has this policy. The label has no effect beside another one. */
export function hasDefaultRestart({ Labels, TaskTemplate }: ServiceSpec): boolean {
  const { Condition, MaxAttempts } = TaskTemplate.RestartPolicy ?? {}
  return Labels?.[defaultRestartLabel] !== undefined && Condition === 'on-failure' && !MaxAttempts
}

/** Whether a service has this policy, and has yet to prove that it is long-running. */
export const mayBeScript = ({
  Spec,
  IsLongRunning,
}: Pick<Service, 'Spec' | 'IsLongRunning'>): boolean =>
  IsLongRunning !== true && hasDefaultRestart(Spec)

/** Whether a service has this policy, and is restarted after any exit because it is a server. */
export const restartsAsServer = ({ Spec, IsServer }: Pick<Service, 'Spec' | 'IsServer'>): boolean =>
  IsServer === true &&
  hasDefaultRestart(Spec) &&
  Spec.Labels?.[defaultRestartLabel] === restartsServers
