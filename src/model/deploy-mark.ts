// The mark by which `stack rollback` finds the services of a stack's last deploy. A deploy gives its
// number to each service that it writes, and every other write leaves that number. So the deploy is a
// service's last change exactly if the service's spec has the number, and its previous spec does not.
import type { Service, ServiceSpec } from './docker.ts'
import { stoppedLabel } from './labels/service-labels.ts'
import { deployLabel } from './service.ts'
import { specChanges } from './spec-changes.ts'

/** Returns the number of the last deploy that wrote a spec, or 0 if it has no valid mark. */
export function deployNumberOf(spec: ServiceSpec | undefined): number {
  const mark = spec?.Labels?.[deployLabel] ?? ''
  return /^\d{1,15}$/.test(mark) ? Number(mark) : 0
}

/** Returns the spec with the mark of a deploy, or for 0 without a mark. */
export function withDeployNumber(spec: ServiceSpec, deploy: number): ServiceSpec {
  if (deployNumberOf(spec) === deploy) return spec
  const { [deployLabel]: _replaced, ...others } = spec.Labels ?? {}
  return { ...spec, Labels: deploy === 0 ? others : { ...others, [deployLabel]: String(deploy) } }
}

/**
 * Returns the number of the last deploy of a stack's services, or 0. Previous specs count, because
 * `docker stack deploy` drops the mark.
 */
export const lastDeployOf = (services: readonly Pick<Service, 'Spec' | 'PreviousSpec'>[]): number =>
  Math.max(0, ...services.flatMap((it) => [it.Spec, it.PreviousSpec].map(deployNumberOf)))

/**
 * Gives the previous spec the mark of the spec that a write has changed. That matters if the write
 * keeps an older rollback target, as a repair by hand after a failed deploy does: `stack rollback`
 * must not undo that repair. A stop, a start and a restart are no change.
 */
export function withMarkedTarget(next: Service, replaced: ServiceSpec): Service {
  const { Spec, PreviousSpec } = next
  const deploy = deployNumberOf(replaced)
  if (PreviousSpec === undefined || deployNumberOf(PreviousSpec) === deploy) return next

  const isChanged = specChanges(replaced, Spec).some((it) => it.field !== `Labels.${stoppedLabel}`)
  return isChanged ? { ...next, PreviousSpec: withDeployNumber(PreviousSpec, deploy) } : next
}
