// One run of the control-plane simulation: inject faults, heal, and require convergence.
import { typedBody } from '#model/catalog-object.ts'
import { servicesOf } from '#model/service.ts'
import { tasksOf, type TaskView } from '#model/task.ts'
import { transfersOf } from '#model/volumes/transfer-groups.ts'
import type { DecisionKind } from '#model/traffic/state.ts'
import type { SeedResult } from '../seed-search.ts'
import { findOpenBackup } from './backup-checker.ts'
import { describeTask, desiredTasksOf } from './checker.ts'
import { FaultInjector } from './fault-injector.ts'
import { findViolatedConstraint } from './placement-checks.ts'
import { Operator } from './operator.ts'
import { TrafficOperator } from './traffic-operator.ts'
import { ControlWorld, type ControlWorkload } from './world.ts'

/** The duration of the fault phase. */
export const faultsMs: number = 120_000
/** How long a converged cluster must then stay without writes. */
const stableMs = 30_000
const stepMs = 1000

/** The result of one seed. `convergedMs` is null if the cluster did not converge. */
export interface ControlOutcome extends SeedResult {
  readonly convergedMs: number | null
  readonly passes: number
  readonly starts: number
  /** Containers that started on the data of an earlier one. */
  readonly handovers: number
  /** Those of them whose data had moved to another machine. */
  readonly moves: number
  /** Backups of volumes, for which the leader stopped their tasks. */
  readonly backups: number
  /** How many decisions of each kind traffic control has made. */
  readonly decisions: ReadonlyMap<DecisionKind, number>
  readonly entries: number
}

/** Simulates one seed. It stops early at the first violation. */
export async function simulateControl(
  seed: number,
  forMs: number = faultsMs,
  workload: ControlWorkload = 'tasks',
): Promise<ControlOutcome> {
  const world = new ControlWorld(seed, workload)
  const operator = workload === 'traffic' ? new TrafficOperator(world) : new Operator(world)
  const faults = new FaultInjector(world)
  operator.start()
  await world.clock.run(15_000)
  faults.start()
  while (world.nowMs < forMs && world.violations.length === 0) await world.clock.run(stepMs)
  faults.heal()
  operator.stop()
  const convergedMs = world.violations.length === 0 ? await converge(world, operator) : null
  return {
    seed,
    simulatedMs: world.nowMs,
    convergedMs,
    passes: world.checker.passes,
    starts: world.checker.starts,
    handovers: world.checker.volumes.handovers,
    moves: world.checker.volumes.moves,
    backups: world.checker.backups.stored,
    decisions: world.traffic.decisions,
    elections: world.raft.elections,
    entries: world.log.index,
    faults: world.eventCounts,
    trace: world.trace.hash,
    violations: world.violations,
  }
}

async function converge(
  world: ControlWorld,
  operator: Operator | TrafficOperator,
): Promise<number | null> {
  const findDivergence = (): string | null =>
    (operator instanceof TrafficOperator ? operator.findDivergence() : null) ??
    findServiceDivergence(world)
  const healedAtMs = world.nowMs
  const limitMs = healedAtMs + operator.convergenceMs
  while (findDivergence() !== null && world.nowMs < limitMs && world.violations.length === 0) {
    await world.clock.run(stepMs)
  }
  const reason = findDivergence()
  if (reason !== null) {
    world.report('convergence', reason)
    return null
  }
  const convergedMs = world.nowMs - healedAtMs
  const index = world.log.index
  await world.clock.run(stableMs)
  const after = findDivergence()
  if (after !== null) world.report('stability', after)
  const written = world.log.index - index
  if (written > 0) world.report('stability', `${written} entries were written after convergence`)
  return convergedMs
}

/**
 * Describes a difference between the desired and the actual state, or returns null if there is
 * none.
 */
function findServiceDivergence(world: ControlWorld): string | null {
  const { catalog } = world.log
  const openBackup = findOpenBackup(catalog)
  if (openBackup !== null) return openBackup
  const tasks = tasksOf(catalog)
  for (const service of servicesOf(catalog)) {
    const isBatch = service.name === 'batch'
    const ownTasks = tasks.filter((task) => task.serviceId === service.id)
    const good = ownTasks.filter(
      (task) =>
        task.spec.image === service.template.image &&
        (isBatch ? task.state === 'complete' : task.isRunnable && task.state === 'running'),
    )
    const desired = desiredTasksOf(service, catalog, world.machines.length)
    const runnable = ownTasks.filter((task) => task.isRunnable)
    if (good.length < desired || runnable.length > (isBatch ? 0 : desired)) {
      return `${service.name} has ${good.length} of ${desired}: ${ownTasks.map(describeTask).join('; ')} ${JSON.stringify(service.updateStatus)}`
    }
    const { updateStatus } = service
    if (updateStatus !== null && updateStatus.State !== 'completed') {
      return `the update of ${service.name} is ${updateStatus.State}: ${updateStatus.Message}`
    }
  }
  const [moving] = transfersOf(catalog)
  if (moving !== undefined) return `a move has not ended: ${JSON.stringify(moving.transfer)}`
  return findTaskDivergence(world, tasks)
}

/** Describes a task whose container is not as the catalog has it, or returns null if there is none. */
export function findTaskDivergence(world: ControlWorld, tasks: readonly TaskView[]): string | null {
  const running = new Map<string, string>()
  for (const machine of world.machines) {
    for (const { taskId } of machine.engine.containers) {
      const task = tasks.find((one) => one.id === taskId)
      if (task?.node !== machine.id) return `a container of ${taskId} is left on ${machine.id}`
    }
    for (const { taskId } of machine.engine.running) running.set(taskId, machine.id)
    for (const key of world.gossip.recordsOf(machine.id, machine.id).values.keys()) {
      const id = key.slice('task/'.length)
      if (key.startsWith('task/') && !tasks.some((task) => task.id === id)) return `${key} is left`
    }
  }
  for (const task of tasks) {
    const isRunning = running.get(task.id) === task.node
    if (task.state === 'running' && !isRunning) return `${describeTask(task)} has no container`
    if (task.isRunnable !== isRunning) {
      return `${describeTask(task)} ${isRunning ? 'runs' : 'does not run'}`
    }
    if (!task.isRunnable) continue
    const node = world.log.catalog.get('node', task.node ?? '')
    const reason =
      node === undefined ? 'no node' : findViolatedConstraint(task, typedBody('node', node))
    if (reason !== null) return `${describeTask(task)}: ${reason}`
  }
  return null
}
