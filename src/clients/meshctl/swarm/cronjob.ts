// Recognises swarm-cronjob, a program that starts other services on a schedule by a forced update.
import type { ServiceSpec } from '#model/docker.ts'

/** Whether a service runs swarm-cronjob. */
export const isCronScheduler = ({ TaskTemplate }: ServiceSpec): boolean =>
  /(?:^|\/)swarm-cronjob(?:[:@]|$)/.test(TaskTemplate.ContainerSpec.Image)

/** Whether swarm-cronjob starts or restarts a service. It reads the label as Go's `ParseBool` does. */
export const hasCronSchedule = ({ Labels }: ServiceSpec): boolean =>
  /^(?:1|t|true)$/i.test(Labels?.['swarm.cronjob.enable'] ?? '')

/** Whether a service has tasks only when swarm-cronjob starts them. */
export const runsOnSchedule = (spec: ServiceSpec): boolean =>
  hasCronSchedule(spec) && (spec.TaskTemplate.RestartPolicy?.Condition ?? 'any') !== 'any'

/**
 * Returns a scheduled service with 0 replicas, and any other service unchanged. A run leaves the
 * replicas behind, so the service would run out of schedule on the side that gets it.
 */
export const betweenRuns = (spec: ServiceSpec): ServiceSpec =>
  runsOnSchedule(spec) && spec.Mode?.Replicated
    ? { ...spec, Mode: { Replicated: { Replicas: 0 } } }
    : spec
