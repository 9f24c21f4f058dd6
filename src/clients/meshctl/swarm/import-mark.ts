// The label with which the import marks a service of the Swarm. It is written together with the change
// that it describes, so an interrupted command finds all that it needs in the Swarm.
import { markLabel, movedStackSuffix } from '#model/cluster/swarm-import.ts'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { betweenRuns } from './cronjob.ts'

/**
 * The placement constraint that keeps a moved service stopped in the Swarm. No node meets it, so
 * `docker service scale` starts no task either.
 */
const stopConstraint = 'node.id==moved-to-meshd'

/** Begins the name of the changed copy of a config with Traefik's static file. */
export const configCopyPrefix = 'meshd-behind-edge-'

/** The replacement of a config by another config. */
export type ConfigSwap = Readonly<
  Record<'from' | 'to', { readonly ConfigID: string; readonly ConfigName: string }>
>

/** Where the task of one slot runs. The host name is in lower case. */
export interface TaskPlace {
  readonly slot: number
  readonly hostname: string
}

/** What the import records on a service of the Swarm, as JSON in the label `meshd.import`. */
export interface SwarmMark {
  /**
   * How far the move has got. `behind-edge` is a Traefik that runs on other ports. In all other
   * phases, the service is stopped.
   */
  readonly phase: 'moving' | 'moved' | 'returning' | 'behind-edge'
  /** Where its tasks ran. The Swarm forgets that when they stop. */
  readonly places: readonly TaskPlace[]
  readonly original: Pick<ServiceSpec, 'Mode' | 'EndpointSpec' | 'UpdateConfig'> &
    Pick<ServiceSpec['TaskTemplate'], 'Placement'>
  /** The flags or variables that the import has added to Traefik. */
  readonly added?: readonly string[]
  /** The config with Traefik's static file, and the copy that the import has put in its place. */
  readonly config?: ConfigSwap
}

/**
 * Reads the import's mark from a service of the Swarm. Returns undefined for a service that the
 * import has not changed, or that was deployed again since.
 */
export function markOf({ Spec }: ApiService): SwarmMark | undefined {
  const text = Spec.Labels?.[markLabel]
  return text === undefined ? undefined : (JSON.parse(text) as SwarmMark)
}

/** Returns `changed` with a mark from which `unmarked` restores `spec`. */
export function withMark(
  spec: ServiceSpec,
  changed: ServiceSpec,
  mark: Omit<SwarmMark, 'original'>,
): ServiceSpec {
  const { Mode, EndpointSpec, UpdateConfig = null, TaskTemplate } = spec
  const original = { Mode, EndpointSpec, UpdateConfig, Placement: TaskTemplate.Placement ?? {} }
  const Labels = { ...spec.Labels, [markLabel]: JSON.stringify({ ...mark, original }) }
  return { ...changed, Labels }
}

function withStackSuffix(spec: ServiceSpec, suffix: string): ServiceSpec {
  const stack = spec.Labels?.[namespaceLabel]?.replace(movedStackSuffix, '')
  return stack ? { ...spec, Labels: { ...spec.Labels, [namespaceLabel]: stack + suffix } } : spec
}

/** Returns a spec that `docker stack deploy` does not find in its stack. Its tasks stay the same. */
export const outOfStack = (spec: ServiceSpec): ServiceSpec =>
  withStackSuffix(spec, movedStackSuffix)

/** Returns a service as it was before the import changed it. */
export function unmarked(service: ApiService): ApiService {
  const mark = markOf(service)
  const restored = withStackSuffix(service.Spec, '')
  if (mark === undefined) return { ...service, Spec: restored }
  const { [markLabel]: _, ...Labels }: Record<string, string> = restored.Labels ?? {}

  const { Placement = {}, UpdateConfig, ...original } = mark.original
  const { TaskTemplate: task, UpdateConfig: _changed, ...spec } = service.Spec
  const { Args, Env } = task.ContainerSpec
  const isOwn = (word: string): boolean => mark.added?.includes(word) !== true
  const ContainerSpec = {
    ...task.ContainerSpec,
    ...(Args && { Args: Args.filter(isOwn) }),
    ...(Env && { Env: Env.filter(isOwn) }),
  }
  const TaskTemplate = { ...task, ContainerSpec, Placement }
  const Spec = { ...spec, ...original, ...(UpdateConfig && { UpdateConfig }), Labels, TaskTemplate }
  const { config } = mark
  return {
    ...service,
    Spec: config ? withConfig(Spec, { from: config.to, to: config.from }) : Spec,
  }
}

/** Replaces a config in a spec. */
export function withConfig(spec: ServiceSpec, { from, to }: ConfigSwap): ServiceSpec {
  const { ContainerSpec } = spec.TaskTemplate
  const Configs = (ContainerSpec.Configs ?? []).map((it) =>
    it.ConfigID === from.ConfigID ? { ...it, ...to } : it,
  )
  return {
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { ...ContainerSpec, Configs } },
  }
}

/** Adds placement constraints, unless the spec has them. */
export function withConstraints(spec: ServiceSpec, added: readonly string[]): ServiceSpec {
  if (added.length === 0) return spec
  const { Placement } = spec.TaskTemplate
  const Constraints = [...new Set([...(Placement?.Constraints ?? []), ...added])]
  return {
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, Placement: { ...Placement, Constraints } },
  }
}

/** Returns the spec with which the Swarm keeps a service, but runs no task of it. */
export function stoppedSpec(
  service: ApiService,
  phase: SwarmMark['phase'],
  places: readonly TaskPlace[],
): ServiceSpec {
  // A service that had tasks keeps its replicas, because its schedule only restarts it.
  const { Spec: original } = unmarked(service)
  const Spec = places.length === 0 ? betweenRuns(original) : original
  const scaled = Spec.Mode?.Replicated ? { ...Spec, Mode: { Replicated: { Replicas: 0 } } } : Spec
  return withMark(outOfStack(Spec), withConstraints(scaled, [stopConstraint]), { phase, places })
}
