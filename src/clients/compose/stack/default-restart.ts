// The restart policy of a service whose files name none. Compose never restarts such a container, and
// Swarm always does. A stack restarts it after a failure, and after an exit with 0 only if it is a server.
import { declaresRoutes } from '#model/cluster/edge.ts'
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
  const hasDefault = Condition === 'on-failure' && !MaxAttempts
  if (!hasDefault && !mayComplete(service)) return service

  const { spec } = service
  const TaskTemplate = { ...spec.TaskTemplate, RestartPolicy: { Condition: 'on-failure' as const } }
  return { ...service, spec: { ...spec, TaskTemplate } }
}

/** Returns the note about the new services that end for good if they exit with 0, or null. */
export function describeDefaultRestart(
  steps: readonly (StackService & { readonly action: string })[],
): string | null {
  const names = steps
    .filter((it) => it.action === 'create' && namesNoPolicy(it))
    .filter(({ spec }) => spec.TaskTemplate.RestartPolicy?.Condition === 'on-failure')
    .map(({ spec }) => spec.Name)
  if (names.length === 0) return null
  return `not restarted after an exit with 0, unless you add \`restart: always\`: ${names.join(', ')}`
}
