// The restart policy of a service whose files name none. Compose never restarts such a container, and
// Swarm always does. A stack restarts a server always, a script never, and any other after a failure.
import { declaresRoutes } from '#model/cluster/edge.ts'
import { dependsOn } from '#model/dependencies.ts'
import { asScript, isScript } from '#model/deploy-notes.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { isJob } from '#model/jobs/job.ts'
import type { Stack, StackService } from './stack.ts'

const namesNoPolicy = ({ spec, written }: StackService): boolean =>
  !written.restart && written.deploy?.restart_policy === undefined && !isJob(spec.Mode)

/** Whether nothing in its files shows that a service is meant to keep running. */
const mayComplete = ({ spec, written }: StackService): boolean =>
  written.deploy === undefined && !written.ports?.length && !declaresRoutes(spec.Labels ?? {})

/** Whether a service runs a command of its own, and has nothing that a database or another backend would have. */
function looksLikeScript({ spec, written }: StackService, { services }: Stack): boolean {
  const { Command, Args, Healthcheck, Mounts = [] } = spec.TaskTemplate.ContainerSpec
  const isBackend =
    Healthcheck !== undefined ||
    written.expose !== undefined ||
    Mounts.some(({ Type, ReadOnly }) => Type === 'volume' && ReadOnly !== true) ||
    services.some((other) => dependsOn(other.spec, spec))
  const [program] = Command ?? Args ?? []
  return program !== undefined && !program.startsWith('-') && !isBackend
}

/**
 * Gives a service without a restart policy the default. A deployed service is never restarted less
 * than before, because some workers exit in order to be restarted.
 *
 * @param current - The deployed spec, if the service exists.
 */
export function withDefaultRestart(
  service: StackService,
  stack: Stack,
  current?: ServiceSpec,
): StackService {
  if (!namesNoPolicy(service)) return service
  const { Condition, MaxAttempts } = current?.TaskTemplate.RestartPolicy ?? {}
  if (current !== undefined && (Condition || 'any') === 'any') return service
  const hasDefault = Condition === 'on-failure' && !MaxAttempts
  if (!hasDefault && !mayComplete(service)) return service

  const mayBeScript = current === undefined || isScript(current)
  if (mayBeScript && !hasDefault && looksLikeScript(service, stack)) {
    return { ...service, spec: asScript(withCondition(service.spec, 'none')) }
  }
  return { ...service, spec: withCondition(service.spec, 'on-failure') }
}

const withCondition = (spec: ServiceSpec, Condition: 'none' | 'on-failure'): ServiceSpec => ({
  ...spec,
  TaskTemplate: { ...spec.TaskTemplate, RestartPolicy: { Condition } },
})

const finalExits = { 'on-failure': 'an exit with 0', none: 'any exit' }

/** Returns the notes about the new services that may end for good, or null. */
export function describeDefaultRestart(
  steps: readonly (StackService & { readonly action: string })[],
): string | null {
  const created = steps.filter((it) => it.action === 'create' && namesNoPolicy(it))
  const lines = Object.entries(finalExits).flatMap(([condition, exit]) => {
    const names = created
      .filter(({ spec }) => spec.TaskTemplate.RestartPolicy?.Condition === condition)
      .map(({ spec }) => spec.Name)
    if (names.length === 0) return []
    return `not restarted after ${exit}, unless you add \`restart: always\`: ${names.join(', ')}`
  })
  return lines.length === 0 ? null : lines.join('\n')
}
