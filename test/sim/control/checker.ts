import type { NodeId } from '#mesh/base/ids.ts'
import { applyTransaction } from '#mesh/catalog/apply-transaction.ts'
import type { Catalog } from '#mesh/catalog/catalog.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { nodesOf } from '#model/node.ts'
import { serviceById, servicesOf, type ServiceView } from '#model/service.ts'
import { compareTaskStates, taskById, tasksOf, type TaskView } from '#model/task.ts'
import { replicasOf, trafficKind, trafficStateOf } from '#model/traffic/state.ts'
import type { Trace } from '../digest.ts'
import type { ReportViolation } from '../seed-search.ts'
import { BackupChecker } from './backup-checker.ts'
import type { CommittedLog, Commit } from './committed-log.ts'
import type { Connectivity } from './connectivity.ts'
import type { FaultyEngine } from './faulty-engine.ts'
import {
  checkPlacement,
  findResourceShortage,
  findViolatedConstraint,
  withoutReplaced,
} from './placement-checks.ts'
import type { SimulatedRaft } from './simulated-raft.ts'
import { VolumeChecker } from './volume-checker.ts'

/** A machine as the checker sees it. */
interface ObservedMachine {
  readonly id: NodeId
  readonly engine: FaultyEngine
}

/** The parts of the simulation that the checker reads, and where it reports violations. */
interface CheckedWorld {
  readonly nowMs: number
  readonly trace: Trace
  readonly log: CommittedLog
  readonly raft: SimulatedRaft
  readonly connectivity: Connectivity
  readonly machines: readonly ObservedMachine[]
  readonly report: ReportViolation
}

/** A pass of this size may be truncated, so some invariants hold only after the next one. */
const maxChangesPerPass = 500
const historyLimit = 5

/** Checks the safety invariants on every proposed pass, every commit and every container start. */
export class ControlChecker {
  readonly #world: CheckedWorld
  /** The last version of every task, including deleted ones. */
  readonly #tasks = new Map<string, TaskView>()
  /** Tasks of lost nodes. The leader cannot know whether they still run. */
  readonly #abandoned = new Set<string>()
  /** Tasks that have shared their slot with a lost task. */
  readonly #successorsOfLost = new Set<string>()
  readonly #stopRequestedAtMs = new Map<string, number>()
  readonly volumes = new VolumeChecker((rule, detail) => this.#report(rule, detail))
  readonly backups = new BackupChecker((rule, detail) => this.#report(rule, detail))
  passes = 0
  starts = 0

  constructor(world: CheckedWorld) {
    this.#world = world
  }

  /** A pass must be valid on the catalog that its leader read, regardless of concurrent writes. */
  checkPass(readCatalog: Catalog, changes: readonly Change[], leader: NodeId): void {
    this.passes++
    const transaction = { request: `checked ${this.passes}`, atMs: 0, changes }
    const { catalog, result } = applyTransaction(readCatalog, transaction, readCatalog.index + 1)
    if (result.kind === 'refused') {
      return this.#report(
        'passes',
        `conflicts with the catalog that its leader read: ${result.refusal.code}`,
      )
    }
    if (changes.length >= maxChangesPerPass) return
    this.#checkAssignments(readCatalog, catalog)
    this.#checkNodes(catalog)
    this.#checkAddresses(catalog)
    for (const service of servicesOf(catalog)) {
      if (!hasJustHadTurn(service, readCatalog)) this.#checkService(service, catalog, leader)
      this.#checkHistory(service, catalog)
    }
  }

  onCommit(commit: Commit): void {
    this.backups.onCommit(commit)
    const { before, after, transaction } = commit
    const { trace, raft } = this.#world
    trace.record(transaction.request)
    trace.mix(after.index, transaction.changes.length)
    for (const change of transaction.changes) {
      const id = change.kind === 'delete' ? change.ref.id : change.object.id
      const previous = taskById(before, id)
      const current = taskById(after, id)
      this.#checkTransition(previous, current)
      if (current !== undefined && previous?.isRunnable) this.#checkLoss(current, after)
      this.#remember(previous, current)
    }
    if (!transaction.request.startsWith('pass')) return
    const readCatalog = this.#world.log.at(Number(transaction.request.split(' ').at(-1)))
    const leader = raft.leader
    if (leader === null || transaction.changes.length >= maxChangesPerPass) return
    for (const service of servicesOf(after)) {
      // The service changed while the pass was in flight, so only the next pass can be right.
      const hasChanged = (kind: string): boolean =>
        readCatalog.get(kind, service.id)?.version !== before.get(kind, service.id)?.version
      if (hasChanged('service') || hasChanged(trafficKind)) continue
      if (!hasJustHadTurn(service, readCatalog)) this.#checkService(service, after, leader)
    }
  }

  /** Checks that a stop-first service never runs two containers in one slot. */
  onContainerStart(taskId: string, on: ObservedMachine): void {
    this.starts++
    const { log, machines, trace } = this.#world
    trace.record(`${taskId} runs on ${on.id}`)
    this.volumes.onContainerStart(taskId, on, machines)
    const task = this.#tasks.get(taskId)
    if (task === undefined) return this.#report('containers', `${taskId} was never committed`)
    const service = serviceById(log.catalog, task.serviceId)
    if (service === undefined || !isStopFirst(service)) return
    for (const machine of machines) {
      for (const { taskId: otherId } of machine.engine.running) {
        const other = this.#tasks.get(otherId)
        if (otherId === taskId || other === undefined || !sharesSlot(task, other)) continue
        if (this.#isExempt(task, on) || this.#isExempt(other, machine)) continue
        const one = describeTask(task)
        const two = describeTask(other)
        this.#report('one task per slot', `${one} starts beside ${two} on ${machine.id}`)
      }
    }
  }

  #checkAssignments(before: Catalog, after: Catalog): void {
    for (const task of tasksOf(after)) {
      if (task.node === null || taskById(before, task.id)?.node === task.node) continue
      const reason = checkPlacement(task, after)
      if (reason !== null) this.#report('fits its node', `${describeTask(task)}: ${reason}`)
    }
  }

  #checkAddresses(catalog: Catalog): void {
    const held = new Set<string>()
    for (const task of tasksOf(catalog)) {
      const addresses = (task.body.Addresses ?? []).map(({ Addr }) => Addr)
      const needed = task.node === null || task.hasEnded ? 0 : task.spec.overlayIds.length
      const isWrong = task.isRunnable ? addresses.length !== needed : addresses.length > needed
      if (isWrong || addresses.some((address) => held.has(address))) {
        this.#report('addresses', `${describeTask(task)} has [${addresses.join()}]`)
      }
      for (const address of addresses) held.add(address)
    }
  }

  /** Checks all runnable tasks, including those assigned before their node changed. */
  #checkNodes(catalog: Catalog): void {
    const runnable = tasksOf(catalog).filter((task) => task.isRunnable && !task.hasEnded)
    for (const node of nodesOf(catalog)) {
      if (node.availability !== 'active') continue
      const ownTasks = runnable.filter((task) => task.node === node.id)
      const reason =
        findResourceShortage(withoutReplaced(ownTasks), node.body) ??
        ownTasks
          .map((task) => findViolatedConstraint(task, node.body))
          .find((broken) => broken !== null)
      if (reason) {
        this.#report('fits its node', `${ownTasks.map(describeTask).join('; ')}: ${reason}`)
      }
    }
  }

  #checkService(service: ServiceView, catalog: Catalog, leader: NodeId): void {
    const tasks = tasksOf(catalog).filter((task) => task.serviceId === service.id)
    const runnable = withoutReplaced(tasks.filter(holdsSlot))
    const desired = desiredTasksOf(service, catalog, this.#world.machines.length)
    const max = desired + surgeOf(service, desired) + this.#countEarlyUpdates(tasks)
    // A stopped service keeps its tasks until those that depend on it have stopped.
    if (runnable.length > max && !service.mesh.isStopped) {
      const all = runnable.map(describeTask).join('; ')
      this.#report('desired and surge', `${runnable.length} of ${max} in ${service.name}: ${all}`)
    }
    if (isStopFirst(service)) this.#checkSlots(tasks, leader)
  }

  /**
   * Counts the slots whose lost task has returned beside a successor of another version. That successor
   * did not wait for the update's parallelism, and it stays, because the update needs it anyway.
   */
  #countEarlyUpdates(tasks: readonly TaskView[]): number {
    const runnable = tasks.filter((task) => task.isRunnable)
    const othersInSlotOf = (task: TaskView): TaskView[] =>
      runnable.filter((other) => other !== task && sharesSlot(task, other))

    for (const successor of runnable.filter(isMarkedLost).flatMap(othersInSlotOf)) {
      this.#successorsOfLost.add(successor.id)
    }

    const isBesideOldVersion = (task: TaskView): boolean =>
      othersInSlotOf(task).some(
        (other) => !isMarkedLost(other) && !jsonEqual(other.body.Spec, task.body.Spec),
      )
    return runnable.filter(({ id }) => this.#successorsOfLost.has(id)).filter(isBesideOldVersion)
      .length
  }

  #checkSlots(tasks: readonly TaskView[], leader: NodeId): void {
    for (const slotTasks of Map.groupBy(tasks, slotKeyOf).values()) {
      const runnable = withoutReplaced(slotTasks.filter(holdsSlot))
      if (runnable.length > 1) {
        this.#report(
          'one task per slot',
          `runnable at once: ${runnable.map(describeTask).join('; ')}`,
        )
      }
      const runner = slotTasks.find((task) => holdsSlot(task) && task.desired === 'running')
      const conflicting = slotTasks.find(
        (task) => task !== runner && !task.hasEnded && task.node !== null && !task.isRunnable,
      )
      if (
        runner === undefined ||
        conflicting === undefined ||
        this.#isExemptFor(conflicting, leader)
      ) {
        continue
      }
      if (this.#isNewlyStarted(runner)) {
        this.#report(
          'one task per slot',
          `${describeTask(runner)} may run beside ${describeTask(conflicting)}`,
        )
      }
    }
  }

  /** Whether this change lets the task start. A task that started earlier was checked then. */
  #isNewlyStarted(task: TaskView): boolean {
    return !task.hasEnded && this.#tasks.get(task.id)?.desired !== 'running'
  }

  /**
   * A task's state only moves forward, its node never changes, and it is not deleted while it runs.
   */
  #checkTransition(previous: TaskView | undefined, current: TaskView | undefined): void {
    if (previous === undefined) return
    if (current === undefined) return this.#checkDeletion(previous)
    const isOtherNode = previous.node !== null && current.node !== previous.node
    if (
      compareTaskStates(current.state, previous.state) < 0 ||
      isOtherNode ||
      (current.isRunnable && !previous.isRunnable)
    ) {
      this.#report('task lifecycle', `${describeTask(previous)} becomes ${describeTask(current)}`)
    }
  }

  /** A task is stopped for its node's absence only if a successor runs, or the node is given up. */
  #checkLoss(task: TaskView, catalog: Catalog): void {
    const node = nodesOf(catalog).find(({ id }) => id === task.node)
    if (task.stopCause !== 'node-lost' || task.body.JobIteration !== undefined) return
    if (node === undefined || node.availability === 'drain') return
    const isSuccessor = (other: TaskView): boolean =>
      other.id !== task.id && sharesSlot(task, other) && other.state === 'running'
    if (!tasksOf(catalog).some(isSuccessor)) {
      this.#report('task lifecycle', `${describeTask(task)} is stopped without a successor`)
    }
  }

  #checkDeletion(task: TaskView): void {
    const machine = this.#world.machines.find(({ id }) => id === task.node)
    const isRunning = machine?.engine.running.some(({ taskId }) => taskId === task.id) === true
    if (machine === undefined || !isRunning || this.#isExempt(task, machine)) return
    this.#report('task lifecycle', `${describeTask(task)} is deleted while it runs`)
  }

  #checkHistory(service: ServiceView, catalog: Catalog): void {
    const tasks = tasksOf(catalog).filter((task) => task.serviceId === service.id)
    const attempts = service.template.restart.maxAttempts
    // The reaper may keep one more task, as the record of a failed update.
    const max = Math.max(historyLimit, attempts + 1) + 1
    for (const [slot, all] of Map.groupBy(tasks, slotKeyOf)) {
      const ended = all.filter((task) => task.hasEnded && !task.isRunnable)
      if (ended.length > max) this.#report('history', `${ended.length} ended in ${slot}`)
    }
  }

  #remember(before: TaskView | undefined, after: TaskView | undefined): void {
    const task = after ?? before
    if (task === undefined) return
    this.#tasks.set(task.id, task)
    this.volumes.onTask(task)
    const isDeleted = after === undefined && !task.hasEnded && task.node !== null
    const isLost = isMarkedLost(task) || task.stopCause === 'node-lost'
    if (isLost || task.state === 'orphaned' || isDeleted) this.#abandoned.add(task.id)
    else if (this.#abandoned.delete(task.id)) {
      // It is kept, and a successor that was meant to replace it may start before it is stopped.
      for (const other of this.#tasks.values()) {
        if (other !== task && !other.hasEnded && sharesSlot(task, other)) {
          this.#abandoned.add(other.id)
        }
      }
    }
    if ((!task.isRunnable || after === undefined) && !this.#stopRequestedAtMs.has(task.id)) {
      this.#stopRequestedAtMs.set(task.id, this.#world.nowMs)
    }
  }

  #isExempt(task: TaskView, machine: ObservedMachine): boolean {
    return this.#abandoned.has(task.id) || this.#wasDisconnected(task, machine.id)
  }

  #isExemptFor(task: TaskView, leader: NodeId): boolean {
    if (this.#abandoned.has(task.id) || task.stopCause === 'node-lost') return true
    return task.node === null || task.node === leader
      ? false
      : this.#wasDisconnected(task, task.node)
  }

  /** Whether the node was disconnected at any time since shortly before the task's stop request. */
  #wasDisconnected(task: TaskView, node: NodeId): boolean {
    const sinceMs = this.#stopRequestedAtMs.get(task.id) ?? this.#world.nowMs
    return this.#world.connectivity.lastDisconnectedMs(node) >= sinceMs - staleViewMarginMs
  }

  #report(rule: string, detail: string): void {
    this.#world.report(rule, detail)
  }
}

/** How long a leader may keep acting on an outdated view of a node. */
const staleViewMarginMs = 10_000

/** Whether a pass has given a service the spec of its release. Its tasks follow in the next pass. */
const hasJustHadTurn = ({ body, specVersion }: ServiceView, readCatalog: Catalog): boolean =>
  body.Deploy !== undefined && specVersion > readCatalog.index

/** A lost task stays runnable beside its successor. */
const holdsSlot = (task: TaskView): boolean => task.isRunnable && task.body.IsLost !== true

const slotKeyOf = (task: TaskView): string =>
  `${task.serviceName} ${task.slot === 0 ? task.node : task.slot}`

const sharesSlot = (one: TaskView, other: TaskView): boolean =>
  one.serviceId === other.serviceId && slotKeyOf(one) === slotKeyOf(other)

/** Whether both updates and rollbacks are stop-first, so that a slot must never run two tasks. */
function isStopFirst({ body }: ServiceView): boolean {
  const { UpdateConfig, RollbackConfig } = body.Spec
  return UpdateConfig?.Order === 'stop-first' && RollbackConfig?.Order === 'stop-first'
}

/** The number of tasks that a service should have now, by its spec and by traffic control. */
export const desiredTasksOf = (
  service: ServiceView,
  catalog: CatalogReader,
  nodes: number,
): number =>
  service.mode.kind === 'replicated'
    ? replicasOf(trafficStateOf(catalog, service.id), service)
    : nodes

function surgeOf(service: ServiceView, desired: number): number {
  if (isStopFirst(service)) return 0
  // Each version can have all slots, and replace its task in one of them.
  if (service.mesh.traffic.canary !== null) return desired + 2
  const parallelism = service.body.Spec.UpdateConfig?.Parallelism ?? 1
  return parallelism === 0 ? desired : parallelism
}

const isMarkedLost = (task: TaskView): boolean => task.body.IsLost === true

/** Formats a task for a violation message. */
export const describeTask = (task: TaskView): string =>
  `${task.serviceName}.${task.slot || task.node} ${task.id.slice(0, 5)} (${task.spec.image} on ` +
  `${task.node ?? 'none'}: ${task.state}/${task.desired}${task.stopCause ? `, ${task.stopCause}` : ''})`
