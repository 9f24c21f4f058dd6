import { unreachable } from '#mesh/base/assert.ts'
import { shuffled } from '#mesh/base/random.ts'
import type { ControlMachine } from './machine.ts'
import type { FaultyEngine } from './faulty-engine.ts'
import type { ControlWorld } from './world.ts'

/** Faults that affect one machine until it is repaired. Repeated entries are more likely. */
const machineFaults = [
  'crash',
  'crash',
  'power',
  'engine down',
  'engine hangs',
  'registry silent',
  'memory shrinks',
  'disk full',
] as const

/** Faults that are instantaneous or that affect the cluster as a whole. */
const clusterFaults = [
  'partition',
  'partition',
  'link cut',
  'leader replaced',
  'leader replaced',
  'responses lost',
  'container dies',
  'container dies',
  'container removed',
] as const

/** Most machines stay healthy, so that the cluster can keep making progress. */
const maxFaultyMachines = 2
const calmMs = 40_000

/** Injects random faults, and repairs each after a random time. */
export class FaultInjector {
  readonly #world: ControlWorld
  readonly #repairs = new Map<ControlMachine, () => void>()
  #isStopped = false

  constructor(world: ControlWorld) {
    this.#world = world
  }

  start(): void {
    const { clock, random } = this.#world
    // Traffic control decides little while the figures of a node are missing, and few releases succeed.
    const isCalm = this.#world.workload !== 'tasks' && random.below(15) === 0
    clock.after((isCalm ? calmMs : 500) + random.below(4000), () => {
      if (this.#isStopped) return
      this.#injectRandom()
      this.start()
    })
  }

  heal(): void {
    this.#isStopped = true
    for (const repair of this.#repairs.values()) repair()
    this.#repairs.clear()
    const { raft, connectivity } = this.#world
    raft.lossPercent = 0
    this.#world.copyFailurePercent = 0
    connectivity.mendLink()
    connectivity.heal()
  }

  #injectRandom(): void {
    const { random } = this.#world
    if (random.below(2) === 0) this.#injectMachineFault(this.#world.pick(machineFaults))
    else this.#injectClusterFault(this.#world.pick(clusterFaults))
  }

  #injectClusterFault(kind: (typeof clusterFaults)[number]): void {
    const { raft, random, clock, eventCounts } = this.#world
    eventCounts.count(kind)
    switch (kind) {
      case 'partition':
        return this.#partition()
      case 'link cut':
        return this.#cutLink()
      case 'leader replaced':
        return raft.replaceLeader()
      case 'responses lost':
        raft.lossPercent = 30
        return void clock.after(5000 + random.below(10_000), () => (raft.lossPercent = 0))
      case 'container dies':
        return this.#hitContainer(({ engine }, id) => engine.exit(id, random.below(2)))
      case 'container removed':
        return this.#hitContainer(({ engine }, id) => engine.removeByHand(id))
      default:
        return unreachable(kind)
    }
  }

  #partition(): void {
    const { connectivity, machines, random, clock } = this.#world
    if (!connectivity.isFullyConnected) return
    const size = 1 + random.below(2)
    connectivity.partition(
      shuffled(machines, random)
        .slice(0, size)
        .map(({ id }) => id),
    )
    clock.after(300 + random.below(25_000), () => connectivity.heal())
  }

  #cutLink(): void {
    const { connectivity, random, clock } = this.#world
    const [from, to] = shuffled(connectivity.nodes, random)
    if (connectivity.hasCut || from === undefined || to === undefined) return
    connectivity.cutLink({
      from,
      to,
      isBothWays: random.below(2) === 0,
      hasDetour: random.below(4) > 0,
    })
    clock.after(300 + random.below(40_000), () => connectivity.mendLink())
  }

  #hitContainer(hit: (machine: ControlMachine, id: string) => void): void {
    const machine = this.#world.pick(this.#world.machines)
    const victim = machine.engine.running[0]
    if (victim !== undefined) hit(machine, victim.id)
  }

  #injectMachineFault(kind: (typeof machineFaults)[number]): void {
    const { machines, random, clock, eventCounts } = this.#world
    const healthy = machines.filter((machine) => !this.#repairs.has(machine))
    if (this.#repairs.size >= maxFaultyMachines) return
    eventCounts.count(kind)
    const machine = this.#world.pick(healthy)
    const undo = applyFault(machine, kind)
    const repair = (): void => {
      if (this.#repairs.get(machine) !== repair) return
      this.#repairs.delete(machine)
      undo()
    }
    this.#repairs.set(machine, repair)
    clock.after(200 + random.below(20_000), repair)
  }
}

/** A daemon reads its engine's resources when it reconnects, so the change needs a restart. */
function restartWith(engine: FaultyEngine, memoryBytes: number): void {
  engine.resources.memoryBytes = memoryBytes
  engine.restart()
}

/** Applies a fault to a machine, and returns the function that repairs it. */
function applyFault(machine: ControlMachine, kind: (typeof machineFaults)[number]): () => void {
  const { engine } = machine
  switch (kind) {
    case 'crash':
      machine.crash()
      return () => machine.start()
    case 'power':
      machine.losePower()
      return () => machine.start()
    case 'engine down':
      engine.setFault('down')
      return () => engine.setFault('none')
    case 'engine hangs':
      engine.setFault('hanging')
      return () => engine.setFault('none')
    case 'registry silent':
      engine.isRegistrySilent = true
      return () => (engine.isRegistrySilent = false)
    case 'disk full':
      machine.setDiskFault({ kind: 'full', path: '/data' })
      return () => machine.setDiskFault(null)
    case 'memory shrinks':
      restartWith(engine, 1.5e9)
      return () => restartWith(engine, 4e9)
    default:
      return unreachable(kind)
  }
}
