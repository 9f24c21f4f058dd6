import type { NodeId } from '#mesh/base/ids.ts'
import type { TornTail } from '#test/support/fakes/memory-disk.ts'
import type { RaftClients } from './clients.ts'
import type { RaftMachine } from './machine.ts'
import { normalFaultRates } from './network.ts'
import type { RaftOperator } from './operator.ts'
import type { RaftWorld } from './world.ts'

type Link = readonly [NodeId, NodeId]

/** The chance per mille of a crash right after an event, to hit the state that must be durable. */
const crashAfter: ReadonlyMap<string, number> = new Map([
  ['vote-response', 12],
  ['vote', 4],
  ['append-response', 1],
  ['append', 1],
  ['snapshot', 20],
  ['overwrite', 150],
  ['shortening', 900],
])
const perMille = 1000

/** Injects random faults into the simulation. The weights are the same for every seed. */
export class RaftFaults {
  readonly #world: RaftWorld
  readonly #operator: RaftOperator
  readonly #clients: RaftClients
  #isHealed = false

  constructor(world: RaftWorld, others: { operator: RaftOperator; clients: RaftClients }) {
    this.#world = world
    this.#operator = others.operator
    this.#clients = others.clients
    world.onEnded = (machine) => this.#restartLater(machine, 2000)
    world.onSent = (from, kind) => this.#maybeCrashAfter(from, kind)
  }

  start(): void {
    const { clock, random } = this.#world
    clock.after(200 + random.below(4000), () => {
      if (this.#isHealed) return
      this.#injectFault()
      this.start()
    })
  }

  /** Stops injecting faults and reverts the active ones. */
  heal(): void {
    this.#isHealed = true
    this.#world.onSent = () => {}
    this.#world.faultyNetwork.heal()
    for (const machine of this.#world.machines) {
      machine.disk.isFull = false
      machine.disk.failSyncs(0)
      machine.syncMs = { min: 1, spread: 3 }
      machine.setClockRate(1)
      machine.resume()
      if (!machine.isLost) machine.start()
    }
  }

  readonly #weightedFaults: readonly (readonly [number, () => string | null])[] = [
    [14, () => this.#crash(this.#pickVictim())],
    [2, () => this.#crashAll()],
    [8, () => this.#pause()],
    [14, () => this.#partition('isolated', this.#isolate())],
    [6, () => this.#partition('halves', this.#halves())],
    [5, () => this.#partition('bridge', this.#bridge())],
    [4, () => this.#partition('ring', this.#ring())],
    [8, () => this.#partition('one way', this.#oneWay())],
    [6, () => this.#slowNetwork()],
    [5, () => this.#packetStorm()],
    [4, () => this.#clockDrift()],
    [5, () => this.#slowDisk()],
    [3, () => this.#syncError()],
    [3, () => this.#fullDisk()],
    [2, () => this.#hangingDisk()],
    [3, () => this.#transferLeadership()],
    [3, () => this.#restart()],
    [5, () => this.#demote()],
    [7, () => this.#promote()],
    [2, () => this.#loseDisk()],
    [2, () => this.#bitRot()],
    [4, () => this.#burst()],
  ]

  #injectFault(): void {
    const { random, faultCounts, trace } = this.#world
    const weights = this.#weightedFaults.reduce((sum, [weight]) => sum + weight, 0)
    let roll = random.below(weights)
    for (const [weight, action] of this.#weightedFaults) {
      roll -= weight
      if (roll >= 0) continue
      const kind = action()
      if (kind === null) return
      faultCounts.count(kind)
      trace.record(kind)
      return
    }
  }

  /** Picks a machine, with a bias towards the leader. */
  #pickVictim(): RaftMachine {
    const { random, machines } = this.#world
    const leader = this.#world.leader()
    return leader !== null && random.below(2) === 0 ? leader : this.#world.pick(machines)
  }

  /** Runs `action` after a random delay, unless the faults are healed by then. */
  #later(minMs: number, maxMs: number, action: () => void): void {
    const { clock, random } = this.#world
    clock.after(minMs + random.below(maxMs - minMs), () => {
      if (!this.#isHealed) action()
    })
  }

  #restartLater(machine: RaftMachine, maxMs: number): void {
    const { clock, random } = this.#world
    clock.after(20 + random.below(maxMs), () => {
      if (!machine.isLost) machine.start()
    })
  }

  #tornTail(machine: RaftMachine): TornTail {
    const { random } = this.#world
    if (random.below(4) === 0) {
      this.#world.faultCounts.count('sector missing in a torn tail')
      return { bytes: random.below(2000), missingSector: random.below(3) }
    }
    const bytes = random.below(2) === 0 ? 0 : random.below(400)
    // An intact frame may follow the flipped bit. Recovery then reports corruption, and the node
    // must be replaced.
    const isFlipped = bytes > 0 && random.below(2) === 0 && this.#operator.mayLose(machine)
    if (!isFlipped) return { bytes }
    this.#world.faultCounts.count('bit flipped in a torn tail')
    return { bytes, flippedAt: random.below(bytes) }
  }

  #crash(machine: RaftMachine): string | null {
    if (!machine.isUp) return null
    const { random, faultCounts } = this.#world
    const torn = this.#tornTail(machine)
    if (torn.bytes > 0) faultCounts.count('torn write')
    if (torn.flippedAt !== undefined) machine.hasDiskFault = true
    machine.crash(random.below(3) === 0 ? 'silent' : 'refused', torn)
    this.#restartLater(machine, random.below(3) === 0 ? 6000 : 600)
    return 'crash'
  }

  #crashAll(): string {
    for (const machine of this.#world.machines) this.#crash(machine)
    return 'power loss of all'
  }

  #maybeCrashAfter(machine: RaftMachine, kind: string): void {
    const { random, clock, faultCounts } = this.#world
    const chance = crashAfter.get(kind) ?? 0
    if (chance === 0 || random.below(perMille) >= chance) return
    clock.after(random.below(4), () => {
      if (!this.#isHealed && this.#crash(machine) !== null) faultCounts.count(`crash after ${kind}`)
    })
  }

  #pause(): string | null {
    const machine = this.#pickVictim()
    if (!machine.isUp || machine.isPaused) return null
    machine.pause()
    this.#maybeBurst()
    this.#later(100, 4000, () => machine.resume())
    return 'pause'
  }

  #partition(kind: string, links: readonly Link[]): string {
    const { random, faultyNetwork, network } = this.#world
    const unblock = faultyNetwork.block(links)
    // Half of the partitions break the connections. The others drop frames silently.
    if (random.below(2) === 0) {
      for (const [from, to] of links) network.transport(from)?.breakLinks((peer) => peer === to)
    }
    this.#maybeBurst()
    this.#later(200, 5000, unblock)
    return `partition: ${kind}`
  }

  #isolate(): Link[] {
    const { id } = this.#pickVictim()
    return this.#ids().flatMap((other) => (other === id ? [] : bothDirections(id, other)))
  }

  #halves(): Link[] {
    const [one, other] = this.#split()
    return one.flatMap((from) => other.flatMap((to) => bothDirections(from, to)))
  }

  /** Two sides that are connected only through one machine. */
  #bridge(): Link[] {
    const [bridge, ...others] = this.#shuffledIds()
    const cut = others
      .slice(0, 2)
      .flatMap((from) => others.slice(2).flatMap((to) => bothDirections(from, to)))
    return bridge === undefined ? [] : cut
  }

  /** Each machine reaches only its two neighbours. */
  #ring(): Link[] {
    const ids = this.#shuffledIds()
    const isFar = (one: number, other: number): boolean => {
      const distance = Math.abs(one - other)
      return distance !== 1 && distance !== ids.length - 1
    }
    return ids.flatMap((from, at) =>
      ids.flatMap((to, index): Link[] =>
        at < index && isFar(at, index) ? bothDirections(from, to) : [],
      ),
    )
  }

  #oneWay(): Link[] {
    const [from, to] = this.#split()
    return from.flatMap((sender) => to.map((receiver): Link => [sender, receiver]))
  }

  #slowNetwork(): string {
    const { random, faultyNetwork } = this.#world
    const nodes = random.below(2) === 0 ? this.#ids() : [this.#pickVictim().id]
    this.#later(
      500,
      6000,
      faultyNetwork.slowDown(nodes, 5 + random.below(random.below(2) === 0 ? 50 : 700)),
    )
    return 'slow network'
  }

  #packetStorm(): string {
    const { random, faultyNetwork } = this.#world
    const chance = (): number => random.below(2000)
    faultyNetwork.faultRates = {
      lossChance: chance(),
      duplicateChance: chance(),
      reorderChance: chance(),
    }
    this.#later(500, 4000, () => {
      faultyNetwork.faultRates = normalFaultRates
    })
    return 'packet storm'
  }

  #clockDrift(): string {
    const { random } = this.#world
    this.#pickVictim().setClockRate((70 + random.below(70)) / 100)
    return 'clock drift'
  }

  #slowDisk(): string {
    const machine = this.#pickVictim()
    machine.syncMs = { min: 5, spread: 20 + this.#world.random.below(800) }
    this.#later(500, 5000, () => {
      machine.syncMs = { min: 1, spread: 3 }
    })
    return 'slow disk'
  }

  #syncError(): string | null {
    const machine = this.#pickVictim()
    if (!machine.isUp) return null
    machine.hasDiskFault = true
    machine.disk.failSyncs(1)
    return 'fsync error'
  }

  #hangingDisk(): string | null {
    const machine = this.#pickVictim()
    if (machine.disk.isHoldingSyncs) return null
    const release = machine.disk.holdSyncs()
    this.#world.clock.after(1000 + this.#world.random.below(9000), release)
    return 'hanging disk'
  }

  #fullDisk(): string {
    const machine = this.#pickVictim()
    const { disk } = machine
    machine.hasDiskFault = true
    disk.isFull = true
    this.#later(100, 4000, () => {
      disk.isFull = false
    })
    return 'full disk'
  }

  #transferLeadership(): string | null {
    const leader = this.#world.leader()
    leader?.whenRunning(() => void leader.consensus?.transferLeadership())
    return leader === null ? null : 'leadership transfer'
  }

  #restart(): string | null {
    const machine = this.#pickVictim()
    if (!machine.isUp) return null
    machine.whenRunning(() => {
      void machine.stopGracefully().then(() => this.#restartLater(machine, 1000))
    })
    return 'graceful restart'
  }

  #demote(): string | null {
    return this.#operator.demote(this.#pickVictim()) ? 'manager demoted' : null
  }

  #promote(): string | null {
    const worker = this.#world.machines.find((machine) => !this.#operator.isManager(machine))
    return worker !== undefined && this.#operator.promote(worker) ? 'manager promoted' : null
  }

  /** Destroys a machine's disk, so that the operator must replace the node. */
  #loseDisk(): string | null {
    const machine = this.#pickVictim()
    if (!machine.isUp || !this.#operator.mayLose(machine)) return null
    machine.crash('silent', { bytes: 0 })
    machine.isLost = true
    return 'disk lost'
  }

  /**
   * Flips a bit in a synced file. Recovery must detect it or not need that file. The newest segment
   * is excluded, because corruption at its end looks like a torn write.
   */
  #bitRot(): string | null {
    const machine = this.#pickVictim()
    if (!machine.isUp || !this.#operator.mayLose(machine)) return null
    machine.crash('silent', { bytes: 0 })
    const { disk } = machine
    const newest = disk.paths.findLast((path) => path.endsWith('.wal'))
    const older = disk.paths.filter((path) => path.startsWith('raft/') && path !== newest)
    if (older.length > 0) disk.flipRandomBit(this.#world.pick(older), this.#world.random)
    machine.hasDiskFault = true
    this.#restartLater(machine, 600)
    return 'bit rot'
  }

  /** A stale leader is most likely to be caught while the others commit many writes. */
  #maybeBurst(): void {
    if (this.#world.random.below(2) === 0) this.#clients.burst(2000)
  }

  #burst(): string {
    this.#clients.burst(300 + this.#world.random.below(1500))
    return 'burst of writes'
  }

  #ids(): NodeId[] {
    return this.#world.machines.map(({ id }) => id)
  }

  #shuffledIds(): NodeId[] {
    return this.#split().flat()
  }

  /** Splits the machines into two non-empty groups. */
  #split(): [NodeId[], NodeId[]] {
    const left = this.#ids()
    const side: NodeId[] = []
    const size = 1 + this.#world.random.below(left.length - 1)
    for (let at = 0; at < size; at++) {
      side.push(...left.splice(this.#world.random.below(left.length), 1))
    }
    return [side, left]
  }
}

const bothDirections = (one: NodeId, other: NodeId): Link[] => [
  [one, other],
  [other, one],
]
