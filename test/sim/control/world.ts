import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { FakeClock, settleMicrotasks } from '#test/support/fakes/fake-clock.ts'
import { viewOfCatalog, type HandlerState } from '#test/support/api-writes.ts'
import { joiningNode } from '#test/support/fakes/fake-node.ts'
import { Trace } from '../digest.ts'
import { EventCounts, type ReportViolation, type Violation } from '../seed-search.ts'
import { CommittedLog } from './committed-log.ts'
import { ControlChecker } from './checker.ts'
import { CatalogFeeds } from './catalog-feeds.ts'
import { ControlMachine } from './machine.ts'
import { SimulatedRaft } from './simulated-raft.ts'
import { hostOf, SimulatedMembership } from './simulated-membership.ts'
import { Connectivity } from './connectivity.ts'
import { SimulatedGossip } from './simulated-gossip.ts'
import type { TransferStep } from './simulated-transfers.ts'
import { TrafficChecker } from './traffic-checker.ts'

/** The services of a run: those of `operator.ts`, those of `traffic-operator.ts`, or the stacks of `../releases`. */
export type ControlWorkload = 'tasks' | 'traffic' | 'releases'

const letters = ['a', 'b', 'c', 'd', 'e', 'f']
const managerCount = 3

/**
 * Wires up the simulation: three managers, three workers, the models between them, and the checker.
 */
export class ControlWorld {
  readonly seed: number
  readonly workload: ControlWorkload
  readonly clusterId = 'cluster'.padEnd(25, '0')
  readonly clock = new FakeClock(settleMicrotasks)
  readonly random: SeededRandom
  readonly trace = new Trace()
  readonly eventCounts = new EventCounts()
  readonly violations: Violation[] = []
  readonly log = new CommittedLog()
  readonly checker: ControlChecker
  readonly traffic: TrafficChecker
  /** The requests per second that each node gets, by the name of the service. */
  readonly demand = new Map<string, number>()
  readonly connectivity: Connectivity
  readonly feeds: CatalogFeeds
  readonly gossip: SimulatedGossip
  readonly membership: SimulatedMembership
  readonly raft: SimulatedRaft
  readonly machines: readonly ControlMachine[]
  /** How many steps of restore points fail at their homes. */
  copyFailurePercent = 5
  /** Called as a destination begins a step. False fails the transfer. */
  onTransferStep: (step: TransferStep) => boolean = () => this.random.below(30) > 0

  constructor(seed: number, workload: ControlWorkload = 'tasks') {
    this.workload = workload
    this.seed = seed
    this.random = new SeededRandom(seed)
    const { clock, random, log } = this
    const nodes = letters.map((letter) => nodeId(`n${letter}`.padEnd(25, '0')))
    const managers = nodes.slice(0, managerCount)
    const connectivity = new Connectivity(nodes, clock)
    this.connectivity = connectivity
    this.checker = new ControlChecker(this)
    log.onCommit((commit) => this.checker.onCommit(commit))
    this.traffic = new TrafficChecker(this)
    if (workload === 'traffic') log.onCommit((commit) => this.traffic.onCommit(commit))
    this.feeds = new CatalogFeeds({ clock, random, connectivity, log, managers })
    this.gossip = new SimulatedGossip({ clock, random, connectivity })
    this.membership = new SimulatedMembership({ clock, random, connectivity })
    const { feeds } = this
    this.raft = new SimulatedRaft({ clock, random, connectivity, log, feeds, managers })
    this.machines = nodes.map(
      (node) => new ControlMachine(node, managers.includes(node) ? 'manager' : 'worker', this),
    )
    this.#bootstrap(nodes, managers)
    for (const machine of this.machines) machine.start()
  }

  get nowMs(): number {
    return this.clock.monotonicMs()
  }

  /** What the API decides by when it handles a request of the operator. */
  get manager(): HandlerState {
    return { view: viewOfCatalog(this.log.catalog), nowMs: this.clock.nowMs(), random: this.random }
  }

  readonly report: ReportViolation = (rule, detail) => {
    this.trace.record(rule)
    this.violations.push({ rule, detail, atMs: Math.round(this.nowMs) })
  }

  pick<T>(items: readonly T[]): T {
    return items[this.random.below(items.length)] as T
  }

  #bootstrap(nodes: readonly NodeId[], managers: readonly NodeId[]): void {
    const [first, ...joiners] = nodes.map((node) => {
      const role = managers.includes(node) ? 'manager' : 'worker'
      return joiningNode(node, node.slice(0, 2), hostOf(node), { role, memoryBytes: 4e9 })
    })
    if (first === undefined) return
    const atMs = this.clock.nowMs()
    const ca = {
      clusterId: this.clusterId,
      caCertificatePem: '',
      caKeyPem: '',
      joinSecrets: { manager: 'm', worker: 'w' },
      gossipKeys: [],
    }
    const changes = [
      ...meshPolicy.bootstrap(ca, first, atMs),
      ...joiners.flatMap((joiner) => meshPolicy.admit(joiner, atMs)),
    ]
    this.log.append({ request: 'bootstrap', atMs, changes })
  }
}
