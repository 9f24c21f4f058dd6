// The transitions of a canary. The orchestrator, the leader's judge and `service promote` make them.
import { formatGoDuration } from '../formats/units.ts'
import type { CanaryStep } from '../labels/traffic-labels.ts'
import type { ServiceView } from '../service.ts'
import { withDecision, type CanaryState, type TrafficState } from './state.ts'

/**
 * Returns the state with a new canary for the update `Version`. It takes the place of an unfinished
 * canary.
 */
export function beginCanary(state: TrafficState, Version: number): TrafficState {
  const { Canary: earlier } = state
  const Since = earlier === undefined || earlier.IsPromoted ? Version : earlier.Since
  return { ...state, Canary: { Version, Since, Step: 0, Percent: 0 } }
}

/**
 * Returns the canary's current step. It is undefined if `mesh.canary` has since lost that step, or
 * is gone.
 */
export const stepOf = ({ Step }: CanaryState, { mesh }: ServiceView): CanaryStep | undefined =>
  mesh.traffic.canary?.steps[Step]

/** Why and when a canary goes on. */
export interface CanaryAdvance {
  /** Why the step ends, such as `promoted by an operator`, or the figures of the step. */
  readonly reason: string
  readonly nowMs: number
  /** Whether the canary is promoted at once, without its remaining steps. */
  readonly isFull?: boolean
}

/** Ends the current step. After the last one, the canary is promoted. */
export function endStep(
  state: TrafficState,
  canary: CanaryState,
  service: ServiceView,
  { reason, nowMs, isFull = false }: CanaryAdvance,
): TrafficState {
  const { StartedAt: _ended, Hold: _lifted, ...rest } = canary
  const next = { ...rest, Step: canary.Step + 1 }
  if (!isFull && stepOf(next, service) !== undefined) {
    const text = `canary step ${canary.Step + 1} ended: ${reason}`
    return withDecision({ ...state, Canary: next }, 'canary-step', text, nowMs)
  }
  const promoted = { ...state, Canary: { ...rest, IsPromoted: true } as const }
  return withDecision(promoted, 'canary-promoted', `canary promoted: ${reason}`, nowMs)
}

/**
 * Moves a canary to the last step of `mesh.canary`, after a change of that label has removed its
 * current step. A hold stays.
 *
 * @returns Null without the label.
 */
export function returnToLastStep(
  state: TrafficState,
  { StartedAt: _ended, ...canary }: CanaryState,
  { mesh }: ServiceView,
): TrafficState | null {
  const steps = mesh.traffic.canary?.steps
  return steps ? { ...state, Canary: { ...canary, Step: steps.length - 1 } } : null
}

/**
 * Removes a canary that was not promoted. Unless it has failed, the cancellation is recorded as a
 * decision.
 */
export function cancelCanary(
  state: TrafficState,
  { Failure }: CanaryState,
  { updateStatus }: ServiceView,
  nowMs: number,
): TrafficState {
  const without = { ...state, Canary: undefined }
  if (Failure !== undefined) return without
  const cause = updateStatus?.State.startsWith('rollback') ? 'a rollback' : 'a later deploy'
  return withDecision(without, 'canary-cancelled', `canary cancelled by ${cause}`, nowMs)
}

/** Makes the current step wait for `service promote`. The canary keeps its share, and may still fail. */
export function holdCanary(
  state: TrafficState,
  canary: CanaryState,
  Hold: string,
  nowMs: number,
): TrafficState {
  const text = `canary step ${canary.Step + 1} waits for an operator, because ${Hold}`
  return withDecision({ ...state, Canary: { ...canary, Hold } }, 'canary-held', text, nowMs)
}

/** Takes all traffic from a canary. The orchestrator then rolls the service back. */
export function failCanary(
  state: TrafficState,
  canary: CanaryState,
  Failure: string,
  nowMs: number,
): TrafficState {
  const failed = { ...state, Canary: { ...canary, Percent: 0, Failure } }
  return withDecision(failed, 'canary-failed', `rolled back because ${Failure}`, nowMs)
}

/** Describes a canary that is on trial, as in `canary step 1 of 2: 10% of the traffic for 2m`. */
export function describeCanary(canary: CanaryState, service: ServiceView): string {
  const step = stepOf(canary, service)
  if (canary.Failure !== undefined) return `canary failed: ${canary.Failure}`
  if (step === undefined) return 'canary promoted'
  const position = `canary step ${canary.Step + 1} of ${service.mesh.traffic.canary?.steps.length}`
  if (canary.StartedAt === undefined) return `${position}: starting tasks for ${step.percent}%`
  const end =
    step.durationMs === null || canary.Hold !== undefined
      ? `until \`meshctl service promote ${service.name}\``
      : `for ${formatGoDuration(step.durationMs)}`
  const reason = canary.Hold === undefined ? '' : `, because ${canary.Hold}`
  return `${position}: ${canary.Percent}% of the traffic ${end}${reason}`
}
