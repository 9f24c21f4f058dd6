import type { Change } from '#mesh/catalog/types.ts'
import { createNode, idOf } from '#test/mesh/node/consensus/consensus-cluster.ts'
import type { RaftMachine } from './machine.ts'
import type { RaftWorld } from './world.ts'

const everyMs = 400
/** With fewer managers, the cluster could not survive the loss of one. */
const minManagers = 3

interface Task {
  readonly changes: readonly Change[]
  readonly done: () => void
  readonly request: string
}

/** A simulated operator that promotes, demotes and replaces nodes, one change at a time. */
export class RaftOperator {
  readonly #world: RaftWorld
  readonly #managers: Set<RaftMachine>
  #task: Task | null = null
  #tasks = 0
  #stop: () => void = () => {}

  constructor(world: RaftWorld) {
    this.#world = world
    this.#managers = new Set(world.machines.slice(0, world.config.managers))
  }

  start(): void {
    this.#stop = this.#world.clock.every(everyMs, () => this.#tick())
  }

  stop(): void {
    this.#stop()
  }

  get isIdle(): boolean {
    return this.#task === null && this.#world.machines.every(({ isLost }) => !isLost)
  }

  isManager(machine: RaftMachine): boolean {
    return this.#managers.has(machine)
  }

  demote(machine: RaftMachine): boolean {
    if (!this.#isChangePossible() || !this.#mayLose(machine)) return false
    return this.#begin([setRole(machine, 'worker')], () => void this.#managers.delete(machine))
  }

  promote(machine: RaftMachine): boolean {
    if (!this.#isChangePossible() || this.#managers.has(machine)) return false
    return this.#begin([setRole(machine, 'manager')], () => void this.#managers.add(machine))
  }

  /** Whether the machine's disk may be destroyed without the cluster losing its quorum. */
  mayLose(machine: RaftMachine): boolean {
    return (
      this.#isChangePossible() &&
      this.isIdle &&
      this.#mayLose(machine) &&
      this.#isConfigurationStable()
    )
  }

  /** Replaces a machine that lost its disk with a new node. */
  #replace(machine: RaftMachine): void {
    const old = idOf(machine.name)
    machine.replace()
    const remove: Change = { kind: 'delete', ref: { kind: 'node', id: old }, ifVersion: null }
    const role = this.#managers.has(machine) ? 'manager' : 'worker'
    this.#world.updateTargets()
    this.#begin([remove, createNode(machine.name, role)], () => machine.start())
  }

  /** Raft accepts no conf change while the configuration is joint. */
  #isChangePossible(): boolean {
    return !this.#world.config.isJoint && this.#task === null
  }

  #mayLose(machine: RaftMachine): boolean {
    return !this.#managers.has(machine) || this.#managers.size > minManagers
  }

  /** Whether the leader's voters are exactly the managers. */
  #isConfigurationStable(): boolean {
    const voters = this.#world.leader()?.consensus?.voters() ?? []
    const managers = [...this.#managers].map(({ id }) => id)
    return voters.length === managers.length && managers.every((id) => voters.includes(id))
  }

  #begin(changes: readonly Change[], done: () => void): boolean {
    this.#task = { changes, done, request: `operator${++this.#tasks}` }
    return true
  }

  #tick(): void {
    const lost = this.#world.machines.find(({ isLost }) => isLost)
    if (this.#task === null && lost !== undefined) this.#replace(lost)
    const task = this.#task
    const leader = this.#world.leader()
    if (task === null || leader === null) return
    const { request, changes } = task
    leader.whenRunning(() => {
      const proposed = leader.consensus?.propose({ request, atMs: 1, changes })
      proposed?.then(
        () => this.#finish(task),
        () => {
          // The next tick retries with the same request id.
        },
      )
    })
  }

  #finish(task: Task): void {
    if (this.#task !== task) return
    this.#task = null
    task.done()
  }
}

const setRole = ({ name }: RaftMachine, role: 'manager' | 'worker'): Change => ({
  kind: 'update',
  object: { kind: 'node', id: idOf(name), claims: [`name/node/${name}`], body: { name, role } },
  ifVersion: null,
})
