// The settings for a service's updates and rollbacks: those of the file, and meshctl's defaults.
import { declaresRoutes } from '#model/cluster/edge.ts'
import type { ServiceSpec, UpdateConfig } from '#model/docker.ts'
import { noDeclarations, type RouterDeclaration } from '#model/edge/declarations.ts'
import { isExposed } from '#model/edge/read/active-declarations.ts'
import { routeLabel } from '#model/edge/read/mesh-route.ts'
import { readTraefikLabels } from '#model/edge/read/traefik/labels.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'
import { isJob } from '#model/jobs/job.ts'
import { scaleLabel } from '#model/labels/traffic-labels.ts'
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

  // With `restart: "no"` a task may be meant to exit, which would pause the update.
  const mayExit = service.restart === 'no' && restart_policy === undefined
  const fallback: WrittenConfig = mayExit ? { failure_action: 'continue' } : undefined
  const written = withConfigs(spec, update ?? fallback, rollback)
  return spec.Labels?.[routeLabel] === undefined ? written : withSiteDefaults(written, service)
}

/**
 * Rolls a site without data back if its update fails. Its old version serves until the new version works,
 * if the file expects two tasks at once. A program that must not run twice must not do so in a rollback either.
 */
export function withSiteDefaults(spec: ServiceSpec, service: ComposeService): ServiceSpec {
  if (isJob(spec.Mode) || !canRunTwice(spec)) return spec

  const { update_config: update, rollback_config: rollback } = service.deploy ?? {}
  const order = update?.order || (expectsTwoTasks(spec) ? 'start-first' : 'stop-first')
  return withConfigs(
    spec,
    { ...update, order, failure_action: update?.failure_action || 'rollback' },
    { ...rollback, order: rollback?.order || order },
  )
}

/**
 * Whether the author of a site can expect two of its tasks at once: it has several replicas, or was
 * written for meshd. Under Compose, a single replica never ran twice, and a device may have only one user.
 */
function expectsTwoTasks({ Labels = {}, Mode }: ServiceSpec): boolean {
  if (Labels['mesh.container.devices'] !== undefined) return false
  const hasReplicas = (Mode?.Replicated?.Replicas ?? 1) > 1 || Labels[scaleLabel] !== undefined
  return hasReplicas || Labels[routeLabel] !== undefined
}

/** Whether the edge serves an HTTP router of a service's `traefik.*` labels. */
export function isTraefikSite(spec: ServiceSpec, edge: EdgeSettings): boolean {
  const { Name: name, Labels: labels = {} } = spec
  if (!edge.Enabled || !declaresRoutes(labels)) return false
  const { isEnabled, declarations } = readTraefikLabels({ name, labels, ports: anyPort })
  const service = { isEnabled, hasTraefikLabels: true, mesh: noDeclarations, traefik: declarations }

  // The built-in rule names no site, and a router to `api@internal` belongs to a Traefik's own service.
  const isSite = ({ protocol, hasDefaultRule, backend }: RouterDeclaration): boolean =>
    protocol === 'http' &&
    (!hasDefaultRule || Boolean(edge.DefaultRule)) &&
    !backend.endsWith('@internal')
  return isExposed(service, edge) && declarations.routers.some(isSite)
}

/** Stands for a service's published port, which a router without a `server.port` label takes. */
const anyPort = [{ protocol: 'tcp', targetPort: 80 }]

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
