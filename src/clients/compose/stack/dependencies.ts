// What follows from `depends_on` besides the order of a deploy: the order of a stop, and the jobs that run again.
import { dependsOnLabel, withDependencies } from '#model/dependencies.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { scheduleOf } from '#model/labels/schedule-labels.ts'
import type { SpecChange } from '#model/spec-changes.ts'

/** What these rules read of a stack's service. */
interface DependentService {
  readonly spec: ServiceSpec
  readonly dependencies: readonly { readonly service: string }[]
}

/** What these rules read of a plan's step. */
interface PlannedRun {
  readonly spec: ServiceSpec
  readonly isAwaited: boolean
  readonly action: 'create' | 'update' | 'rerun' | 'keep'
  readonly changes: readonly SpecChange[]
}

/** Returns for each service's name the services that it depends on, directly or not. */
function reachedBy(services: readonly DependentService[]): Map<string, ReadonlySet<string>> {
  const reached = new Map<string, ReadonlySet<string>>()
  // Each service comes after its dependencies.
  for (const { spec, dependencies } of services) {
    const names = dependencies.flatMap(({ service }) => [service, ...(reached.get(service) ?? [])])
    reached.set(spec.Name, new Set(names))
  }
  return reached
}

/** Labels each service with what it depends on, so that a stop needs no files. */
export function withStopOrder<T extends DependentService>(services: readonly T[]): T[] {
  const reached = reachedBy(services)
  return services.map((it) => ({
    ...it,
    spec: withDependencies(it.spec, reached.get(it.spec.Name) ?? []),
  }))
}

/** Whether a change is only one of the stop order, which is no reason to run a job. */
export const isStopOrder = ({ field }: SpecChange): boolean => field === `Labels.${dependsOnLabel}`

/**
 * Runs each unchanged, awaited job again if a service before or after it changes. The job's input may
 * have changed too, such as the migrations in a mounted folder, or the database.
 *
 * @param services - The services of the steps, with the dependencies of their files.
 */
export function withJobReruns<T extends PlannedRun>(
  steps: readonly T[],
  services: readonly DependentService[],
): T[] {
  const reached = reachedBy(services)
  const changed = steps
    .filter(
      ({ action, changes }) =>
        action !== 'keep' && (action !== 'update' || !changes.every(isStopOrder)),
    )
    .map(({ spec }) => spec.Name)

  return steps.map((step) => {
    const { Name, Labels } = step.spec
    if (step.action !== 'keep' || !step.isAwaited || scheduleOf(Labels) !== null) return step
    const isAffected = changed.some(
      (it) => reached.get(Name)?.has(it) || reached.get(it)?.has(Name),
    )
    return isAffected ? { ...step, action: 'rerun' } : step
  })
}
