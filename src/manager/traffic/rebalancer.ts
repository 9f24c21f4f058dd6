// Moves tasks of stateless services to emptier nodes, one at a time and start-first.
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { countOf } from '#model/formats/words.ts'
import { formatRfc3339, parseRfc3339 } from '#model/formats/rfc3339.ts'
import { formatGoDuration } from '#model/formats/units.ts'
import { defaultDrainMs } from '#model/labels/ingress-options.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import { presenceOf, type ClusterView } from '#model/observed.ts'
import type { ServiceView } from '#model/service.ts'
import { runningAtMs, taskById, taskName, tasksOfService, type TaskView } from '#model/task.ts'
import { findMoveObstacle, hasStickySessions } from '#model/traffic/conflicts.ts'
import { hasDirectClients } from '#model/traffic/figures.ts'
import {
  replicasOf,
  trafficKind,
  trafficStateOf,
  withDecision,
  type TaskMove,
  type TrafficState,
} from '#model/traffic/state.ts'
import { proposeMove, type MoveProposal } from '../orchestrator/dry-run/dry-run.ts'
import { deadlineMs, isUpdating } from '../orchestrator/update-progress.ts'
import type { ControlRound } from './cluster-figures.ts'

/** The limits of automatic moves. */
const budget = { nodesPerMove: 10, pauseMs: 10_000, minReadyMs: 300_000, restMs: 3_600_000 }
/** Most services that one round searches for a move. The services are searched in turn. */
const maxSearchesPerRound = 10
/**
 * Wait after a task is withdrawn before its connections are counted: the time for the routes to
 * change, and for the reports to show it.
 */
const reportDelayMs = 4000
/**
 * Longest wait for the new task of a move to get its node. The scheduler has chosen that node just
 * before, so a task that still waits has lost it.
 */
const maxPendingMs = 10_000

/** Returns the tasks of a service if they all run and may be moved, and otherwise null. */
export function movableTasksOf({ catalog }: ClusterView, service: ServiceView): TaskView[] | null {
  const replicas = replicasOf(trafficStateOf(catalog, service.id), service)
  if (replicas < 2 || findMoveObstacle(service) !== null) return null
  if (service.updateStatus?.State.endsWith('completed') === false) return null
  const tasks = tasksOfService(catalog, service.id).filter(({ isRunnable }) => isRunnable)
  const isWhole = tasks.every(({ state, body }) => state === 'running' && body.IsLost !== true)
  return isWhole && tasks.length === replicas ? tasks : null
}

/** Starts and follows the moves of tasks to emptier nodes, within the budget of one Raft term. */
export class Rebalancer {
  #readySinceMs = new Map<NodeId, number>()
  #lastStartMs = -Infinity
  #cursor = 0
  /** The ids of the services for which this round looks for an automatic move. */
  #searched: ReadonlySet<string> = new Set()
  #freeMoves = 0

  /**
   * Begins a round: notes the ready nodes and the free budget, and chooses the services to search.
   * `services` includes all that rebalance automatically.
   */
  observe({ view, monotonicMs }: ControlRound, services: readonly ServiceView[]): void {
    const { catalog, observed } = view
    const nodes = nodesOf(catalog)
    const ready = nodes.filter(
      ({ id, state, availability }) =>
        state === 'ready' && availability === 'active' && presenceOf(observed, id) !== 'dead',
    )
    this.#readySinceMs = new Map(
      ready.map(({ id }) => [id, this.#readySinceMs.get(id) ?? monotonicMs]),
    )
    const moves = catalog
      .list(trafficKind)
      .filter(({ id }) => trafficStateOf(catalog, id).Rebalance?.Move)
    this.#freeMoves = Math.ceil(nodes.length / budget.nodesPerMove) - moves.length
    const isDefault = clusterOf(catalog)?.rebalances === true
    const automatic = services.filter(({ mesh }) => mesh.traffic.rebalances ?? isDefault)
    if (!this.#mayStart(monotonicMs)) return void (this.#searched = new Set())
    if (this.#cursor >= automatic.length) this.#cursor = 0
    const searched = automatic.slice(this.#cursor, (this.#cursor += maxSearchesPerRound))
    this.#searched = new Set(searched.map(({ id }) => id))
  }

  /**
   * Starts or advances a move of one of the service's tasks, and returns the service's traffic
   * state after this round.
   */
  decide(round: ControlRound, service: ServiceView, state: TrafficState): TrafficState {
    const { view, nowMs, monotonicMs } = round
    const { Move, IsRequested, NotBefore = '' } = state.Rebalance ?? {}
    if (Move !== undefined) return followMove(round, service, state, Move)
    if (IsRequested) {
      return this.#freeMoves > 0 ? this.#continueRequest(round, service, state) : state
    }
    if (!this.#searched.has(service.id) || !this.#mayStart(monotonicMs)) return state
    if (nowMs < (parseRfc3339(NotBefore) ?? 0) || hasStickySessions(service)) return state
    const tasks = movableTasksOf(view, service)
    const isSettled = (node: NodeId): boolean =>
      monotonicMs - (this.#readySinceMs.get(node) ?? monotonicMs) >= budget.minReadyMs
    const proposal = tasks && proposeMove(view, tasks, isSettled)
    return proposal === null ? state : this.#start(round, state, proposal)
  }

  #mayStart(monotonicMs: number): boolean {
    return this.#freeMoves > 0 && monotonicMs - this.#lastStartMs >= budget.pauseMs
  }

  #continueRequest(round: ControlRound, service: ServiceView, state: TrafficState): TrafficState {
    const { view, nowMs } = round
    const tasks = movableTasksOf(view, service)
    const done = { ...state, Rebalance: undefined }
    if (tasks === null) {
      return withDecision(
        done,
        'move-failed',
        'rebalancing ended: the service is being changed, or lacks a task',
        nowMs,
      )
    }
    const proposal = proposeMove(view, tasks, () => true)
    if (proposal !== null) return this.#start(round, state, proposal)
    const counts = [...Map.groupBy(tasks, ({ node }) => node)]
      .map(([node, { length }]) => `${length} on ${nodeById(view.catalog, node ?? '')?.name}`)
      .slice(0, 10)
    return withDecision(done, 'rebalanced', `rebalanced: ${counts.join(', ')}`, nowMs)
  }

  #start(
    { view: { catalog }, nowMs, monotonicMs }: ControlRound,
    state: TrafficState,
    { task, from, to }: MoveProposal,
  ): TrafficState {
    // The load of the nodes shows this move only in the next round.
    this.#freeMoves = 0
    this.#lastStartMs = monotonicMs
    const describe = ({ node, count }: MoveProposal['to']): string =>
      `${nodeById(catalog, node)?.name} (${countOf(count, 'task')})`
    const Move: TaskMove = {
      Index: catalog.index,
      Task: task.id,
      To: to.node,
      Text: `${taskName(task)} from ${describe(from)} to ${describe(to)}`,
      Phase: 'starting',
      At: formatRfc3339(nowMs),
    }
    return { ...state, Rebalance: { ...state.Rebalance, Move } }
  }
}

/** Takes a move to its next phase, or ends it. Until `stopping`, that leaves the old task as it was. */
function followMove(
  round: ControlRound,
  service: ServiceView,
  state: TrafficState,
  move: TaskMove,
): TrafficState {
  const { view, nowMs } = round
  const { Move: _move, ...rest } = state.Rebalance ?? {}
  const old = taskById(view.catalog, move.Task)
  const successor = tasksOfService(view.catalog, service.id).find(
    ({ body }) => body.Move === move.Index,
  )
  if (old?.isRunnable !== true || isUpdating(service)) {
    const ended = { ...state, Rebalance: rest }
    const hasMoved = move.Phase === 'stopping' && successor?.isRunnable === true
    return hasMoved ? withDecision(ended, 'move', `moved ${move.Text}`, nowMs) : ended
  }

  const step = nextMoveStep(round, service, move, successor, rest.IsRequested === true)
  if (step.kind === 'wait') return state
  if (step.kind === 'enter') {
    const Move = { ...move, Phase: step.phase, At: formatRfc3339(nowMs) }
    return { ...state, Rebalance: { ...rest, Move } }
  }
  const resting = { ...state, Rebalance: { NotBefore: formatRfc3339(nowMs + budget.restMs) } }
  return withDecision(resting, 'move-failed', `did not move ${move.Text}: ${step.why}`, nowMs)
}

type MoveStep =
  | { readonly kind: 'wait' }
  | { readonly kind: 'enter'; readonly phase: TaskMove['Phase'] }
  | { readonly kind: 'give-up'; readonly why: string }

const wait: MoveStep = { kind: 'wait' }
const enter = (phase: TaskMove['Phase']): MoveStep => ({ kind: 'enter', phase })
const giveUp = (why: string): MoveStep => ({ kind: 'give-up', why })

/**
 * Decides whether a move whose old task still runs waits, enters its next phase, or is given up.
 *
 * @param isRequested - An operator asked for the move, so it skips the phase `withdrawn`.
 */
function nextMoveStep(
  { figures, nowMs }: ControlRound,
  service: ServiceView,
  move: TaskMove,
  successor: TaskView | undefined,
  isRequested: boolean,
): MoveStep {
  // The new task must run on the chosen node.
  const ageMs = Math.abs(nowMs - (parseRfc3339(move.At) ?? 0))
  if (successor === undefined || successor.node === null) {
    return ageMs < maxPendingMs ? wait : giveUp('the node no longer takes it')
  }
  if (successor.node !== nodeId(move.To)) return giveUp('the node no longer takes it')
  if (!successor.isRunnable || successor.body.IsLost) {
    return giveUp(`the new task ended: ${successor.body.Status.Err ?? successor.state}`)
  }
  const sinceMs = runningAtMs(successor)
  if (sinceMs === null) {
    return ageMs < deadlineMs(service) ? wait : giveUp('the new task did not run in time')
  }

  if (move.Phase === 'starting') {
    if (Math.abs(nowMs - sinceMs) < service.rollout.monitorMs) return wait
    return enter(isRequested ? 'stopping' : 'withdrawn')
  }

  // A withdrawn task stops once its connections have ended.
  if (move.Phase === 'stopping' || ageMs < reportDelayMs) return wait
  const load = figures.tasks.get(move.Task)
  if (load?.ingressConnections === 0 && !hasDirectClients(load)) return enter('stopping')
  const drainMs = service.mesh.drainMs ?? defaultDrainMs
  if (ageMs < reportDelayMs + drainMs) return wait
  return giveUp(`a connection may have outlasted the drain of ${formatGoDuration(drainMs)}`)
}
