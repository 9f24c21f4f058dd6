// The `traffic` kind: what was decided about a service from its traffic. It is apart from the service,
// because a write of the spec would end a running update and replace the rollback target.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { getBody, newObject, putChange } from '../catalog-object.ts'
import { formatRfc3339 } from '../formats/rfc3339.ts'
import { hasReplicas } from '../service-mode.ts'
import { servingOf, type ServiceView } from '../service.ts'
import type { TaskView } from '../task.ts'

/** The catalog kind of a service's traffic state. An object has the id of its service. */
export const trafficKind = 'traffic'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [trafficKind]: TrafficState
  }
}

/**
 * The state of a service's canary, autoscaling, sleep and rebalancing: the body of a catalog object
 * of kind `traffic`. Times are RFC 3339.
 */
export interface TrafficState {
  readonly Canary?: CanaryState | undefined
  /**
   * The number of replicas that `mesh.scale` has chosen. Absent until it first differs from that of
   * the spec.
   */
  readonly Replicas?: number | undefined
  readonly Sleep?: SleepState | undefined
  /** When a node, given by its name, last reported that a container of the sleeping service was removed. */
  readonly LostContainer?: { readonly Node: string; readonly At: string }
  readonly Rebalance?: RebalanceState | undefined
  /** The latest decisions, oldest first. Workers do not get them. */
  readonly Decisions?: readonly TrafficDecision[]
  /** How many decisions of each kind there have been. */
  readonly Counts?: Readonly<Partial<Record<DecisionKind, number>>>
}

/** An update that runs beside the stable version. Its tasks have `Task.Canary`. */
export interface CanaryState {
  /** The `updateVersion` of the service that is being tried. */
  readonly Version: number
  /** The `Version` of the first canary that was tried against this stable version. */
  readonly Since: number
  /** The current step, as an index into the steps of `mesh.canary`. */
  readonly Step: number
  /** The share of the traffic that the new version gets now, from 0 to 100. */
  readonly Percent: number
  /** When the step got its share. Absent while its tasks start. */
  readonly StartedAt?: string | undefined
  /** Why the step waits for an operator, whatever its time is. It completes the sentence "…, because …". */
  readonly Hold?: string
  /** It has passed its steps, and the remaining tasks are being replaced. */
  readonly IsPromoted?: true
  /** Why it is rolled back. It completes the sentence "update rolled back because …". */
  readonly Failure?: string
  /** The SHA-256 digests of the tokens that select the new version, in hexadecimal. */
  readonly Previews?: readonly string[]
}

/** A service with `mesh.sleep` that sleeps, or has slept. */
export interface SleepState {
  readonly IsAsleep: boolean
  /** When it fell asleep or woke. */
  readonly At: string
  /** When the idle time began that last made the service fall asleep. */
  readonly IdleSince: string
  /** The nodes of its last tasks, which have its image. */
  readonly Nodes: readonly string[]
  /** The ports on which its last tasks listened, as a port list. */
  readonly Ports?: string
}

/** The moves of a service's tasks to emptier nodes. */
export interface RebalanceState {
  /**
   * An operator has asked for the moves with `meshctl service rebalance`, and they have not ended.
   */
  readonly IsRequested?: true
  readonly Move?: TaskMove
  /** No automatic move begins before this time. */
  readonly NotBefore?: string
}

/** The start-first replacement of one task on another node. */
export interface TaskMove {
  /** The number that identifies the move. The new task has it as `Task.Move`. */
  readonly Index: number
  readonly Task: string
  readonly To: string
  /** The move in words, such as `web.3 from n1 (4 tasks) to n3 (0 tasks)`. */
  readonly Text: string
  /**
   * How far the move has come.
   *
   * - `starting`: the successor starts, and is watched.
   * - `withdrawn`: the old task gets no new traffic, but still returns if a connection stays open.
   * - `stopping`: the orchestrator stops the old task.
   */
  readonly Phase: 'starting' | 'withdrawn' | 'stopping'
  /** When the phase began. */
  readonly At: string
}

/**
 * The kinds of decision about a service's traffic. They are the values of the event attribute and
 * of the metric label `decision`.
 */
export type DecisionKind =
  | 'canary-step'
  | 'canary-held'
  | 'canary-promoted'
  | 'canary-failed'
  | 'canary-cancelled'
  | 'sleep'
  | 'wake'
  | 'scale-up'
  | 'scale-down'
  | 'move'
  | 'move-failed'
  | 'rebalanced'

/** One decision, with the figures that led to it. */
export interface TrafficDecision {
  /** Counts the decisions about the service, from 1. */
  readonly Index: number
  readonly At: string
  readonly Kind: DecisionKind
  readonly Text: string
}

const maxDecisions = 20
const noState: TrafficState = {}

/** Returns the traffic state of a service. It is empty if nothing was decided about the service. */
export const trafficStateOf = (catalog: CatalogReader, serviceId: string): TrafficState =>
  getBody(catalog, trafficKind, serviceId) ?? noState

/** Returns the change that stores `state`, conditional on the version that `catalog` has. */
export function storeTrafficState(catalog: CatalogReader, id: string, state: TrafficState): Change {
  const fields = Object.entries(state).filter(([, value]) => value !== undefined)
  const object = newObject(trafficKind, id, Object.fromEntries(fields))
  return putChange(object, catalog.get(trafficKind, id)?.version)
}

/** Adds a decision to the history. The API's journal turns it into an event of the service. */
export function withDecision(
  state: TrafficState,
  Kind: DecisionKind,
  Text: string,
  nowMs: number,
): TrafficState {
  const { Decisions = [], Counts = {} } = state
  const decision = { Index: (Decisions.at(-1)?.Index ?? 0) + 1, At: formatRfc3339(nowMs) }
  return {
    ...state,
    Decisions: [...Decisions, { ...decision, Kind, Text }].slice(-maxDecisions),
    Counts: { ...Counts, [Kind]: (Counts[Kind] ?? 0) + 1 },
  }
}

/**
 * Whether a task runs another version than the stable version: that of `canary`, or of an abandoned
 * canary before it.
 */
export const isCanaryTask = ({ body }: TaskView, canary: CanaryState | undefined): boolean =>
  canary !== undefined && (body.Canary ?? -1) >= canary.Since

/** Returns the version of a service to which a task belongs: during a canary, maybe the stable one. */
export const versionOfTask = (service: ServiceView, { body }: TaskView): ServiceView =>
  service.stable === null || body.Canary === service.updateVersion ? service : service.stable

/** Returns the canary of a service's running update, unless it has been promoted. */
export function canaryOnTrial(state: TrafficState, service: ServiceView): CanaryState | null {
  const { Canary: canary } = state
  const isCurrent =
    canary?.Version === service.updateVersion && service.updateStatus?.State === 'updating'
  return isCurrent && canary.IsPromoted !== true ? canary : null
}

/** Whether a service sleeps. An update wakes it, so that the new spec is tried at once. */
export function isAsleep(
  { Sleep }: TrafficState,
  { mesh, mode, updateStatus }: ServiceView,
): boolean {
  if (Sleep?.IsAsleep !== true || mesh.traffic.sleep === null) return false
  const isUpdating = ['updating', 'rollback_started'].includes(updateStatus?.State ?? '')
  return hasReplicas(mode) && !isUpdating
}

/** Returns the number of slots that a replicated service should have now, and 0 for another mode. */
export function replicasOf(state: TrafficState, service: ServiceView): number {
  const own = replicasOfSpec(state, service)
  // A stop or a count of 0 does not wait for the promotion of a canary.
  if (own === 0) return 0
  return replicasOfSpec(state, servingOf(service)) || own
}

/** Returns the number of slots that one version of a service asks for now. */
export function replicasOfSpec(state: TrafficState, service: ServiceView): number {
  const { mode, mesh } = service
  if (mode.kind !== 'replicated' || mode.replicas === 0 || isAsleep(state, service)) return 0
  const { scale } = mesh.traffic
  if (scale === null) return mode.replicas
  return Math.min(scale.max, Math.max(scale.min, state.Replicas ?? mode.replicas))
}

/** Returns the id of the task that gets no new traffic, because it is about to move. */
export const withdrawnTaskOf = ({ Rebalance }: TrafficState): string | undefined =>
  Rebalance?.Move?.Phase === 'starting' ? undefined : Rebalance?.Move?.Task
