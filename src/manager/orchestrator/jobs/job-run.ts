// Reconciles the slots of one run of a job, and derives the run's outcome from them.
import type { JobRun, StopCause } from '#model/docker.ts'
import type { NodeView } from '#model/node.ts'
import type { ServiceView } from '#model/service.ts'
import { newestFirst, type TaskView } from '#model/task.ts'
import { explain, type Explanation, type NodeRejection } from '../../scheduler/explain.ts'
import type { Scheduler } from '../../scheduler/scheduler.ts'
import type { ChangeSet } from '../change-set.ts'
import { checkEligibility, explainNoEligibleNode, requirementsOf } from '../global.ts'
import { decideRestart, type TaskStart } from '../restart.ts'
import { isTaskDirty } from '../task-dirty.ts'
import { createTask, stopTask } from '../task-lifecycle.ts'

/** One run of a job in one pass. */
export interface RunContext {
  readonly changeSet: ChangeSet
  readonly scheduler: Scheduler
  readonly service: ServiceView
  readonly run: JobRun
}

/** The run with its current state, and why nodes of a global job lack a task. */
export interface RunProgress {
  readonly run: JobRun
  readonly explanation: Explanation | null
}

type SlotState =
  | { readonly kind: 'complete' | 'active' }
  | { readonly kind: 'failed'; readonly task: TaskView }
  /** The slot needs a task. */
  | { readonly kind: 'due'; readonly start: TaskStart }

/** Moves a run one step towards its end. `tasks` are those of the run. */
export function reconcileRun(context: RunContext, tasks: readonly TaskView[]): RunProgress {
  const { mode } = context.service
  if (mode.kind !== 'replicated-job') return reconcileNodes(context, tasks)
  return { run: reconcileSlots(context, tasks, mode), explanation: null }
}

function reconcileSlots(
  context: RunContext,
  tasks: readonly TaskView[],
  { completions, maxConcurrent }: { readonly completions: number; readonly maxConcurrent: number },
): JobRun {
  const { changeSet, service, run } = context
  const bySlot = Map.groupBy(tasks, (task) => task.slot)
  const states = new Map([...bySlot].map(([slot, own]) => [slot, settleSlot(context, own)]))
  const create = (slot: number, start: TaskStart): void => {
    if (!changeSet.isFull) createTask(changeSet, service, { slot, start, run })
  }

  let open = 0
  for (const [slot, state] of states) {
    if (state.kind === 'due') create(slot, state.start)
    if (isOpen(state)) open++
  }

  // A slot that waits for its restart counts against the limit, so that it keeps its place.
  for (let slot = 1; slot <= completions && open < maxConcurrent && !changeSet.isFull; slot++) {
    if (states.has(slot)) continue
    create(slot, { kind: 'now' })
    open++
  }
  return states.size < completions ? run : withOutcome(run, [...states.values()])
}

const nodeLeftMessage = 'a node was drained, lost or excluded before its task completed'

function reconcileNodes(context: RunContext, tasks: readonly TaskView[]): RunProgress {
  const { changeSet, scheduler, service, run } = context
  const byNode = Map.groupBy(tasks, (task) => task.node)
  const states: SlotState[] = []
  const missing: NodeRejection[] = []
  let hasNodeLeft = tasks.some(({ state }) => state === 'orphaned')

  for (const node of changeSet.nodes()) {
    const own = byNode.get(node.id) ?? []
    const state = settleSlot(context, own)
    if (state.kind === 'due' && !isAwaited(node, service)) {
      hasNodeLeft ||= own.length > 0
      continue
    }
    states.push(state)
    if (state.kind !== 'due') continue
    const rejection = scheduler.checkNode(node.id, requirementsOf(service))
    if (rejection !== null) missing.push(rejection)
    else if (!changeSet.isFull) {
      scheduler.assign(
        createTask(changeSet, service, { slot: 0, start: state.start, run }),
        node.id,
      )
    }
  }

  if (states.length === 0) {
    return { run, explanation: explainNoEligibleNode(changeSet.nodes(), service) }
  }
  const noted = hasNodeLeft && run.State === 'running' ? { ...run, Message: nodeLeftMessage } : run
  const explanation = missing.length > 0 ? explain(missing) : null
  return { run: withOutcome(noted, states), explanation }
}

/**
 * Whether a global job's run must have a task on this node. It does not wait for a node that is
 * down or paused.
 */
const isAwaited = (node: NodeView, service: ServiceView): boolean =>
  node.availability === 'active' &&
  node.state !== 'down' &&
  checkEligibility(node, service) === null

/** Stops the tasks of a slot that must not go on, and returns what the slot needs next. */
function settleSlot({ changeSet, service }: RunContext, tasks: readonly TaskView[]): SlotState {
  // A lost node may report the completion after the task was replaced.
  const isComplete = tasks.some(({ state }) => state === 'complete')
  let isActive = false
  for (const task of tasks.filter(({ isRunnable }) => isRunnable)) {
    const cause = isComplete ? 'superseded' : causeToStop(changeSet, service, task)
    if (cause === null) isActive = true
    else stopTask(changeSet, task, cause)
  }

  if (isComplete) return { kind: 'complete' }
  if (isActive) return { kind: 'active' }
  const decision = decideRestart(tasks, service, changeSet.nowMs)
  if (decision.kind === 'later') changeSet.requeueAt(service.id, decision.atMs)
  else if (decision.kind !== 'never') return { kind: 'due', start: decision }
  const [task] = newestFirst(tasks)
  return decision.kind === 'never' && task ? { kind: 'failed', task } : { kind: 'active' }
}

/**
 * Returns why a job's task must stop, or null. The spec of a scheduled job can change during a run.
 * A task that has not started is then replaced, because a task that fits no node would block all
 * later runs.
 */
function causeToStop(changeSet: ChangeSet, service: ServiceView, task: TaskView): StopCause | null {
  if (changeSet.nodeOf(task)?.availability === 'drain') return 'node-drained'
  const isWaiting = task.node === null || task.desired === 'ready'
  return isWaiting && isTaskDirty(task, service, undefined) ? 'updated' : null
}

const isOpen = ({ kind }: SlotState): boolean => kind === 'active' || kind === 'due'

/**
 * Returns the run with the state that follows from its slots. A run ends when all of its slots
 * have, so a slot that fails does not stop the others.
 */
function withOutcome(run: JobRun, slots: readonly SlotState[]): JobRun {
  const { Message: _former, ...rest } = run
  if (slots.some(isOpen)) return run.State === 'running' ? run : { ...rest, State: 'running' }
  const failed = slots.flatMap((slot) => (slot.kind === 'failed' ? slot.task : []))
  const [last] = newestFirst(failed)
  if (last === undefined) return { ...(run.State === 'failed' ? rest : run), State: 'completed' }
  const { Err = last.state } = last.body.Status
  const share = slots.length === 1 ? '' : `${failed.length} of ${slots.length} tasks failed; `
  return { ...rest, State: 'failed', Message: `${share}${Err}` }
}
