// The settings for a service's updates and rollbacks: those of the file, and meshctl's defaults.
import type { ServiceSpec, UpdateConfig } from '#model/docker.ts'
import { routeLabel } from '#model/edge/read/mesh-route.ts'
import { isJob } from '#model/jobs/job.ts'
import { classifyMounts, writesData } from '#model/volumes/mounts.ts'
import type { ComposeProject } from '../project.ts'
import type { ComposeService } from '../schema/compose-file.ts'
import { compact } from './container-spec.ts'

type WrittenConfig = NonNullable<ComposeService['deploy']>['update_config']

/**
 * Adds `UpdateConfig` and `RollbackConfig` to the spec of `service`. The defaults follow from the
 * file alone, so a site that gets a volume is stop-first again in the same deploy.
 */
export function withUpdateConfigs(
  spec: ServiceSpec,
  service: ComposeService,
  { isSwarmCompatible }: ComposeProject,
): ServiceSpec {
  const { update_config: update, rollback_config: rollback, restart_policy } = service.deploy ?? {}
  if (isJob(spec.Mode)) return withConfigs(spec, undefined, rollback)
  if (isSwarmCompatible) return withConfigs(spec, update, rollback)

  // The old version of a site serves until the new version works. A file that asks for stop-first
  // may have a program that must not run twice, which holds in a rollback too.
  if (spec.Labels?.[routeLabel] !== undefined && canRunTwice(spec)) {
    const order = update?.order || 'start-first'
    return withConfigs(
      spec,
      { ...update, order, failure_action: update?.failure_action || 'rollback' },
      { ...rollback, order: rollback?.order || order },
    )
  }

  // With `restart: "no"` a task may be meant to exit, which would pause the update.
  const mayExit = service.restart === 'no' && restart_policy === undefined
  const fallback: WrittenConfig = mayExit ? { failure_action: 'continue' } : undefined
  return withConfigs(spec, update ?? fallback, rollback)
}

/**
 * Whether an old and a new task can run side by side: they write no data, and are not on the host's
 * network, where the new task could not bind its port.
 */
export function canRunTwice(spec: ServiceSpec): boolean {
  const isOnHostNetwork = spec.TaskTemplate.Networks?.some(({ Target }) => Target === 'host')
  return !isOnHostNetwork && !classifyMounts(spec).some(writesData)
}

const withConfigs = (
  spec: ServiceSpec,
  update: WrittenConfig,
  rollback: WrittenConfig,
): ServiceSpec => ({
  ...spec,
  ...(update && { UpdateConfig: toUpdateConfig(update) }),
  ...(rollback && { RollbackConfig: toUpdateConfig(rollback) }),
})

const toUpdateConfig = (config: NonNullable<WrittenConfig>): UpdateConfig =>
  compact<UpdateConfig>({
    Parallelism: config.parallelism ?? 1,
    Delay: config.delay || undefined,
    FailureAction: config.failure_action || undefined,
    Monitor: config.monitor || undefined,
    MaxFailureRatio: config.max_failure_ratio ?? 0,
    Order: config.order || undefined,
  })
