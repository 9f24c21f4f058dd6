import { SeedSearch, type SeedResult } from '../seed-search.ts'
import { RaftClients } from './clients.ts'
import { RaftFaults } from './faults.ts'
import { RaftOperator } from './operator.ts'
import { configOf, RaftWorld } from './world.ts'

/** How long faults are injected for one seed, in simulated time. */
export const faultsMs: number = 4 * 60_000
/** How soon after healing every manager must serve requests. */
const progressMs = 30_000
const stepMs = 1000
const recoveryMs = 5000

/** The result of one seed of the Raft simulation. */
export interface RaftSeedResult extends SeedResult {
  readonly appliedEntries: number
  readonly reads: number
  readonly writes: number
}

/** Simulates a five-machine cluster under faults, then heals it. It stops early at a violation. */
export async function simulateRaft(
  seed: number,
  forMs: number = faultsMs,
): Promise<RaftSeedResult> {
  const world = new RaftWorld(configOf(seed))
  const clients = new RaftClients(world)
  const operator = new RaftOperator(world)
  const faults = new RaftFaults(world, { operator, clients })
  world.bootstrap()
  clients.start()
  operator.start()
  await world.clock.run(3000)
  faults.start()
  while (world.nowMs < forMs && world.violations.length === 0) await world.clock.run(stepMs)
  faults.heal()
  if (world.violations.length === 0) await checkProgress(world, { clients, operator })
  clients.stop()
  operator.stop()
  return {
    seed,
    simulatedMs: world.nowMs,
    elections: world.checker.elections,
    appliedEntries: world.checker.appliedIndex,
    reads: clients.checker.reads,
    writes: clients.checker.writes,
    faults: world.faultCounts,
    trace: world.trace.hash,
    violations: world.violations,
  }
}

/** Checks liveness after healing: every manager knows a leader and serves writes and reads. */
async function checkProgress(
  world: RaftWorld,
  { clients, operator }: { clients: RaftClients; operator: RaftOperator },
): Promise<void> {
  const managers = () => world.machines.filter((machine) => operator.isManager(machine))
  // Let pending restarts finish and the disk quota notice the freed space.
  await world.clock.run(recoveryMs)
  const hasLeader = await world.clock.runUntil(
    () => operator.isIdle && managers().every(({ consensus }) => consensus?.leader().leader),
    progressMs,
    stepMs,
  )
  if (!hasLeader) return world.report('progress', 'no leader that every manager knows')
  clients.stop()
  for (const machine of managers()) {
    let isDone = false
    clients.probe(machine).then(
      (isServed) => {
        isDone = isServed
      },
      (error: unknown) => world.report('progress', `${machine.name}: ${String(error)}`),
    )
    await world.clock.runUntil(() => isDone, progressMs, stepMs)
    if (!isDone) return world.report('progress', `${machine.name} does not serve writes and reads`)
  }
}

/** Runs the Raft simulation over consecutive seeds. */
export class RaftSearch extends SeedSearch<RaftSeedResult> {
  operations = 0

  protected simulate(seed: number): Promise<RaftSeedResult> {
    return simulateRaft(seed)
  }

  protected count({ reads, writes }: RaftSeedResult): void {
    this.operations += reads + writes
  }

  protected summaryLines(): readonly string[] {
    return [
      `${this.elections} elections, ${this.operations} client operations`,
      `${this.faults.total} faults:`,
    ]
  }
}
