// The restart policy of a service whose files name none. Compose never restarts such a container, and
// Swarm always does. A stack does so only for a server; `model/default-restart.ts` has the policy of the others.
import { declaresRoutes } from '#model/cluster/edge.ts'
import { defaultRestartLabel, hasDefaultRestart, restartsServers } from '#model/default-restart.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { isJob } from '#model/jobs/job.ts'
import type { StackService } from './stack.ts'

const namesNoPolicy = ({ spec, written }: StackService): boolean =>
  !written.restart && written.deploy?.restart_policy === undefined && !isJob(spec.Mode)

/** Whether nothing in its files shows that a service is meant to keep running. */
const mayComplete = ({ spec, written }: StackService): boolean =>
  written.deploy === undefined && !written.ports?.length && !declaresRoutes(spec.Labels ?? {})

/**
 * Gives a service without a restart policy the default. A deployed service keeps the default that it
 * has, because some workers exit with 0 in order to be restarted.
 *
 * @param current - The deployed spec, if the service exists.
 */
export function withDefaultRestart(service: StackService, current?: ServiceSpec): StackService {
  if (!namesNoPolicy(service)) return service
  const { Condition, MaxAttempts } = current?.TaskTemplate.RestartPolicy ?? {}
  if (current !== undefined && (Condition || 'any') === 'any') return service
  const isOnFailure = Condition === 'on-failure' && !MaxAttempts
  if (!isOnFailure && !mayComplete(service)) return service

  const { spec } = service
  const TaskTemplate = { ...spec.TaskTemplate, RestartPolicy: { Condition: 'on-failure' as const } }
  const value = labelValueOf(service, isOnFailure ? current : undefined)
  const label = value !== undefined && { Labels: { ...spec.Labels, [defaultRestartLabel]: value } }
  return { ...service, spec: { ...spec, ...label, TaskTemplate } }
}

/**
 * Returns the value of `defaultRestartLabel`, or undefined for a plain `on-failure`.
 *
 * @param current - The deployed spec, if that has `on-failure`.
 */
function labelValueOf(service: StackService, current?: ServiceSpec): string | undefined {
  if (current === undefined) return restartsServers
  const value = current.Labels?.[defaultRestartLabel]
  // Without the label, a server that gets a port would stay down after an exit with 0.
  return value === restartsServers || mayComplete(service) ? value : undefined
}

/** Returns the note about the new services that may end for good, or null. */
export function describeDefaultRestart(
  steps: readonly (StackService & { readonly action: string })[],
): string | null {
  const names = steps
    .filter(({ action, spec }) => action === 'create' && hasDefaultRestart(spec))
    .map(({ spec }) => spec.Name)
  if (names.length === 0) return null
  return `not restarted after an exit with 0 or an early failure, unless it proves to be a server or you add \`restart: always\`: ${names.join(', ')}`
}
