import {
  Reconciler,
  type ReconcileInput,
  type ReconcileResult,
} from '#manager/orchestrator/reconcile.ts'
import type { Explanation } from '#manager/scheduler/explain.ts'

/** The outcome of a pass that looked at everything. */
export interface FullPassResult extends ReconcileResult {
  /** Why tasks are pending, by task id and by service id. */
  readonly explanations: ReadonlyMap<string, Explanation>
}

/**
 * Runs one pass over the whole cluster. It is pure and level-triggered. The same input gives the same
 * result, and once its changes are applied, another pass changes nothing.
 */
export function reconcile(input: ReconcileInput): FullPassResult {
  const reconciler = new Reconciler(Infinity)
  return { ...reconciler.pass(input), explanations: reconciler.explanations() }
}
