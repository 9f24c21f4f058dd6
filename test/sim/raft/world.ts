import type { NodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { FakeClock, settleMicrotasks } from '#test/support/fakes/fake-clock.ts'
import { MemoryNetwork } from '#test/support/fakes/memory-network.ts'
import { Trace } from '../digest.ts'
import { EventCounts, type ReportViolation, type Violation } from '../seed-search.ts'
import { bootstrapJoint, bootstrapSimple } from './bootstrap.ts'
import { RaftChecker } from './checker.ts'
import { RaftMachine, targetOf } from './machine.ts'
import { FaultyNetwork } from './network.ts'

const letters = ['a', 'b', 'c', 'd', 'e'] as const

/** The parameters that a seed determines before the run. */
export interface RaftWorldConfig {
  readonly seed: number
  readonly managers: number
  /** The cluster stays in a joint configuration for the entire run. */
  readonly isJoint: boolean
  readonly snapshotEveryEntries: number
  readonly segmentBytes: number
}

/** Derives the parameters of a seed. */
export function configOf(seed: number): RaftWorldConfig {
  const random = new SeededRandom(seed * 7919)
  const isJoint = random.below(4) === 0
  return {
    seed,
    isJoint,
    managers: isJoint ? 5 : 3 + random.below(3),
    snapshotEveryEntries: [4, 10, 25, 60][random.below(4)] ?? 10,
    segmentBytes: 2048 << random.below(5),
  }
}

/** The state of one Raft simulation: five machines, their network, the clock and the checker. */
export class RaftWorld {
  readonly config: RaftWorldConfig
  readonly clock = new FakeClock(settleMicrotasks)
  readonly random: SeededRandom
  readonly trace = new Trace()
  readonly faultCounts = new EventCounts()
  readonly violations: Violation[] = []
  readonly checker: RaftChecker
  readonly faultyNetwork: FaultyNetwork
  readonly network: MemoryNetwork
  readonly machines: readonly RaftMachine[]
  /** Called when a machine's process ends because of an error. */
  onEnded: (machine: RaftMachine) => void = () => {}
  /** Called after each message that a node sends, and after it overwrites log entries. */
  onSent: (from: RaftMachine, kind: string) => void = () => {}

  constructor(config: RaftWorldConfig) {
    this.config = config
    this.random = new SeededRandom(config.seed)
    this.checker = new RaftChecker(this.report)
    const machineOf = (node: NodeId): RaftMachine | undefined =>
      this.machines.find(({ id }) => id === node)
    this.faultyNetwork = new FaultyNetwork({
      random: this.random,
      faultCounts: this.faultCounts,
      deliver: (to, action) => machineOf(to)?.whenRunning(action),
      onMessage: (from, to, message) => {
        const sender = machineOf(from)
        const receiver = machineOf(to)
        if (sender === undefined) return
        const { kind, term, index, commit, reject } = message
        this.trace.record(kind)
        this.trace.mix(this.nowMs, term, index, commit, from.charCodeAt(0), to.charCodeAt(0))
        this.checker.onSend(sender.name, receiver?.name ?? to, message)
        this.onSent(sender, reject ? 'refusal' : kind)
      },
    })
    this.network = new MemoryNetwork({
      clock: this.clock,
      random: this.random,
      redialMs: 200,
      faults: this.faultyNetwork,
    })
    this.machines = letters.map(
      (letter) =>
        new RaftMachine(letter, {
          clock: this.clock,
          network: this.network,
          random: this.random,
          checker: this.checker,
          report: this.report,
          snapshotEveryEntries: config.snapshotEveryEntries,
          segmentBytes: config.segmentBytes,
          peers: () => this.machines.map(({ id }) => id),
          onTruncate: (machine, cut) => this.onSent(machine, cut),
          onEnded: (machine) => this.onEnded(machine),
        }),
    )
  }

  get nowMs(): number {
    return this.clock.monotonicMs()
  }

  readonly report: ReportViolation = (rule, detail) => {
    this.trace.record(rule)
    this.violations.push({ rule, detail, atMs: Math.round(this.nowMs) })
  }

  bootstrap(): void {
    const [first, ...others] = this.machines
    const names = this.machines.map(({ name }) => name)
    const { isJoint, managers } = this.config
    first?.start((storage) =>
      isJoint ? bootstrapJoint(storage, names) : bootstrapSimple(storage, names, managers),
    )
    for (const machine of others) machine.start()
  }

  /** Updates every machine's dial targets after a node was replaced. */
  updateTargets(): void {
    const targets = this.machines.map(({ id }) => targetOf(id))
    for (const { id } of this.machines) this.network.transport(id)?.setTargets(targets)
  }

  /** Returns the running machine that considers itself leader in the latest term. */
  leader(): RaftMachine | null {
    let best: { readonly machine: RaftMachine; readonly term: number } | null = null
    for (const machine of this.machines) {
      const view = machine.consensus?.leader()
      if (view?.isSelf === true && view.term > (best?.term ?? 0)) {
        best = { machine, term: view.term }
      }
    }
    return best?.machine ?? null
  }

  pick<T>(items: readonly T[]): T {
    return items[this.random.below(items.length)] as T
  }
}
