import type { Clock } from '#mesh/base/clock.ts'
import type { Datagrams } from '#mesh/base/datagrams.ts'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { Seed } from '#mesh/membership/message.ts'
import type { MembershipOptions } from '#mesh/membership/options.ts'
import type { Member, MemberState } from '#mesh/membership/types.ts'
import { MembershipDriver, type MembershipDriverDeps } from '#mesh/node/gossip/membership-driver.ts'
import { FakeClock, settleMicrotasks } from '../support/fakes/fake-clock.ts'
import { MemoryNetwork, type MemoryHost } from '../support/fakes/memory-network.ts'
import type { NetworkFaults } from '../support/fakes/memory-transport.ts'
import { fakeRecordSigner } from '../support/fakes/record-signer.ts'
import { CpuBudget, cpuCostsMs } from './cpu-budget.ts'
import { MachineClock } from './raft/machine-clock.ts'

/** One running member of a `MembershipCluster`. */
export interface SimulatedMember {
  readonly id: NodeId
  readonly driver: MembershipDriver
  readonly host: MemoryHost
  /** Null without `cpuShare`. */
  readonly cpu: CpuBudget | null
}

/** The member `by` saw the member `of` in `state`. */
interface Observation {
  readonly by: NodeId
  readonly of: NodeId
  readonly state: MemberState
  readonly atMs: number
}

/** What differs in this run of a member. */
interface StartOptions {
  /** Added to its wall clock. */
  readonly clockMs?: number
  readonly address?: string
}

export interface MembershipClusterOptions {
  readonly nodes: number
  readonly seed: number
  readonly lossPercent?: number
  /** With false, there are no TCP connections, and only probes detect a crash. */
  readonly connections?: boolean
  readonly membership?: Partial<MembershipOptions>
  /** The share of a core that each member starts with. Without one, work takes no time. */
  readonly cpuShare?: number
  /** Returns false while this direction is blocked. */
  readonly passes?: (from: NodeId, to: NodeId) => boolean
}

/** The header and tag of an encrypted packet. */
const cipherOverheadBytes = 45

/**
 * Runs the production `MembershipDriver` for many nodes, on an in-memory network in simulated time.
 */
export class MembershipCluster {
  readonly clock = new FakeClock(settleMicrotasks)
  readonly network: MemoryNetwork
  readonly observations: Observation[] = []
  /** UDP payload that all members sent, including the encryption overhead. */
  sentBytes = 0
  sentPackets = 0
  readonly #running = new Map<NodeId, SimulatedMember>()
  readonly #clocks = new Map<NodeId, MachineClock>()
  /** Packets that arrived while a process was paused. */
  readonly #unread = new Map<NodeId, (() => void)[]>()
  readonly #options: MembershipClusterOptions
  readonly #random: SeededRandom
  readonly #seeds: Seed[]

  constructor(options: MembershipClusterOptions) {
    this.#options = options
    this.#random = new SeededRandom(options.seed)
    this.network = new MemoryNetwork({
      clock: this.clock,
      random: this.#random,
      lossPercent: options.lossPercent ?? 0,
      delayMs: 1,
      jitterMs: 4,
      ...(options.passes !== undefined && { faults: faultsOf(options.passes) }),
    })
    this.#seeds = Array.from({ length: options.nodes }, (_, at) => seedOf(at))
    for (const { id } of this.#seeds) {
      this.start(id)
      // Machines do not boot in the same millisecond.
      this.clock.advance(this.#random.below(40))
    }
  }

  get ids(): readonly NodeId[] {
    return this.#seeds.map(({ id }) => id)
  }

  get running(): readonly SimulatedMember[] {
    return [...this.#running.values()]
  }

  id(at: number): NodeId {
    return (this.#seeds[at] as Seed).id
  }

  member(id: NodeId): SimulatedMember {
    return this.#running.get(id) as SimulatedMember
  }

  start(id: NodeId, { clockMs = 0, address }: StartOptions = {}): void {
    const known = (this.#seeds.find((seed) => seed.id === id) as Seed).meta
    const meta = address === undefined ? known : { ...known, gossipAddress: address }
    const host = this.network.attach(id, meta.gossipAddress)
    const { cpuShare } = this.#options
    const cpu = cpuShare === undefined ? null : new CpuBudget(this.clock, this.#random, cpuShare)
    const clock = new MachineClock(this.clock, (act) => (cpu === null ? act() : cpu.run(act)))
    this.#clocks.get(id)?.end()
    this.#clocks.set(id, clock)
    const { membership, connections = true } = this.#options
    const driver = new MembershipDriver(
      {
        datagrams: this.#metered(host, clock, cpu),
        transport: host.transport,
        clock: withWallClock(clock, clockMs),
        random: this.#random,
        signer: fakeRecordSigner(id),
        log: silentLog,
        eventLoopDelayMs: null,
        ...(cpu !== null && withCosts(host, cpu)),
      },
      { self: id, meta, ...(membership !== undefined && { membership }) },
    )
    this.#running.set(id, { id, driver, host, cpu })
    host.transport.onConnection((node, event) => driver.connectionEvent(node, event))
    driver.watch((members) => this.#observe(id, members))
    driver.join(this.#seeds)
    if (connections) host.transport.setTargets(this.#seeds.map(targetOf))
  }

  /** Pauses a process. As in Node, overdue timers then run before the queued packets are read. */
  pause(id: NodeId, durationMs: number): void {
    const clock = this.#clocks.get(id)
    clock?.pause()
    this.clock.after(durationMs, () => {
      clock?.resume()
      for (const read of this.#unread.get(id)?.splice(0) ?? []) read()
    })
  }

  crash(id: NodeId, mode: 'refused' | 'silent'): void {
    this.member(id).driver.stop()
    this.#running.delete(id)
    this.network.crash(id, mode)
  }

  /** Returns the distinct states in which the other running members see `id`. */
  statesOf(id: NodeId): MemberState[] {
    const states = this.running
      .filter((member) => member.id !== id)
      .map(({ driver }) => stateAt(driver, id))
    return [...new Set(states)]
  }

  /**
   * Advances time until all members see `id` in `state`. Returns the time taken, or null beyond
   * `limitMs`.
   */
  msUntil(id: NodeId, state: MemberState, limitMs: number): number | null {
    for (let passedMs = 0; passedMs <= limitMs; passedMs += 10) {
      const states = this.statesOf(id)
      if (states.length === 1 && states[0] === state) return passedMs
      this.clock.advance(10)
    }
    return null
  }

  #metered({ node, datagrams }: MemoryHost, clock: MachineClock, cpu: CpuBudget | null): Datagrams {
    const unread: (() => void)[] = []
    this.#unread.set(node, unread)
    return {
      send: (to, packet) => {
        this.sentBytes += packet.length + cipherOverheadBytes
        this.sentPackets++
        cpu?.charge(cpuCostsMs.send)
        datagrams.send(to, packet)
      },
      onPacket: (listener) => {
        datagrams.onPacket((from, packet) => {
          if (cpu?.isFull === true) return
          const read = (): void => clock.whenRunning(() => listener(from, packet))
          if (clock.isPaused) unread.push(read)
          else read()
        })
      },
    }
  }

  #observe(by: NodeId, members: readonly Member[]): void {
    const atMs = this.clock.monotonicMs()
    for (const { id: of, state } of members) this.observations.push({ by, of, state, atMs })
  }
}

/** Returns the dependencies of a driver whose frames and signatures take CPU time. */
function withCosts(
  { node, transport }: MemoryHost,
  cpu: CpuBudget,
): Pick<MembershipDriverDeps, 'signer' | 'transport' | 'eventLoopDelayMs'> {
  const signer = fakeRecordSigner(node)
  const costing =
    <Args extends unknown[], Result>(costMs: number, action: (...args: Args) => Result) =>
    (...args: Args): Result => {
      cpu.charge(costMs)
      return action(...args)
    }
  return {
    eventLoopDelayMs: () => cpu.sampleDelayMs(),
    signer: {
      sign: costing(cpuCostsMs.send, signer.sign.bind(signer)),
      isSignedBy: costing(cpuCostsMs.signature, signer.isSignedBy.bind(signer)),
    },
    transport: {
      connected: () => transport.connected(),
      managers: () => transport.managers(),
      request: (...args) => transport.request(...args),
      onRequest: (protocol, handler) => transport.onRequest(protocol, handler),
      send: costing(cpuCostsMs.send, transport.send.bind(transport)),
      onFrame: (protocol, listener) =>
        transport.onFrame(protocol, (from, frame) => cpu.run(() => listener(from, frame))),
    },
  }
}

const faultsOf = (passes: NetworkFaults['passes']): NetworkFaults => ({
  travel: () => [1],
  passes,
  deliver: (_, act) => act(),
})

const withWallClock = (clock: Clock, aheadMs: number): Clock => ({
  nowMs: () => clock.nowMs() + aheadMs,
  monotonicMs: () => clock.monotonicMs(),
  after: (delayMs, action) => clock.after(delayMs, action),
  every: (periodMs, action) => clock.every(periodMs, action),
})

function stateAt(driver: MembershipDriver, id: NodeId): MemberState {
  return driver.members().find((member) => member.id === id)?.state ?? 'left'
}

function seedOf(at: number): Seed {
  const address = (port: number): string => `10.0.0.${at + 1}:${port}`
  return {
    id: nodeId(`node${at}`.padEnd(25, 'x')),
    meta: {
      name: `n${at + 1}`,
      gossipAddress: address(7946),
      controlAddress: address(2377),
      dataPathAddress: address(4789),
    },
  }
}

const targetOf = ({ id, meta }: Seed) => ({ node: id, peerId: id, address: meta.gossipAddress })
