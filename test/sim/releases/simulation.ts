// One run of the control-plane simulation with stacks: operators and faults, then quiet, then a deploy that must work.
import { edgeObject } from '#model/cluster/edge.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { activeReleasesOf, releasesOf } from '#model/releases/release.ts'
import { servicesOf, type ServiceView } from '#model/service.ts'
import { tasksOf, tasksOfService } from '#model/task.ts'
import { describeTask } from '../control/checker.ts'
import { FaultInjector } from '../control/fault-injector.ts'
import { findTaskDivergence } from '../control/simulation.ts'
import { ControlWorld } from '../control/world.ts'
import { EventCounts, SeedSearch, type SeedResult } from '../seed-search.ts'
import { describe, ReleaseChecker } from './checker.ts'
import { StackOperator } from './operator.ts'

/** The duration of the fault phase. */
const faultsMs = 200_000
/** Time for the commands that have begun, and for writes that are committed late. */
const commandMs = 20_000
/** Longest time for a release without faults. It may wait for the deadlines of several services in turn. */
const maxReleaseMs = 30 * 60_000
const maxConvergenceMs = 180_000
const stepMs = 1000

/** The result of one seed. */
export interface StackSimulationOutcome extends SeedResult {
  /** How many deploys and rollbacks have ended in each state. */
  readonly ends: EventCounts
}

/** Simulates one seed. It stops early at the first violation. */
export async function simulateReleases(
  seed: number,
  forMs: number = faultsMs,
  world: ControlWorld = new ControlWorld(seed, 'releases'),
): Promise<StackSimulationOutcome> {
  const checker = new ReleaseChecker(world)
  const edge = edgeObject({ ...defaultEdgeSettings, Enabled: true })
  world.log.append({
    request: 'edge',
    atMs: world.clock.nowMs(),
    changes: [{ kind: 'create', object: edge }],
  })

  const stacks = seed % 5 === 0 ? ['shop', 'blog'] : ['shop']
  const operators = stacks.map(
    (stack, at) => new StackOperator(world, checker, stack, 10_000 * (at + 1)),
  )
  const faults = new FaultInjector(world)
  for (const operator of operators) operator.start()
  await world.clock.run(15_000)
  faults.start()
  while (world.nowMs < forMs && world.violations.length === 0) await world.clock.run(stepMs)

  faults.heal()
  for (const operator of operators) operator.stop()
  await awaitReleases(world)
  await repair(world, operators)

  const { nowMs: simulatedMs, raft, eventCounts, trace, violations } = world
  return {
    seed,
    simulatedMs,
    elections: raft.elections,
    faults: eventCounts,
    trace: trace.hash,
    violations,
    ends: checker.ends,
  }
}

/** Runs until `find` returns null, and reports what it returns after `limitMs`. */
async function awaitNone(
  world: ControlWorld,
  rule: string,
  limitMs: number,
  find: () => string | null,
): Promise<void> {
  const untilMs = world.nowMs + limitMs
  while (world.violations.length === 0) {
    const found = find()
    if (found === null) return
    if (world.nowMs >= untilMs) return world.report(rule, found)
    await world.clock.run(stepMs)
  }
}

async function awaitReleases(world: ControlWorld): Promise<void> {
  if (world.violations.length === 0) await world.clock.run(commandMs)
  await awaitNone(world, 'every release ends', maxReleaseMs, () => {
    const [active] = activeReleasesOf(world.log.catalog)
    return active === undefined ? null : describe(active)
  })
}

/** Whatever state a stack is in, files that work must then succeed and run. */
async function repair(world: ControlWorld, operators: readonly StackOperator[]): Promise<void> {
  if (world.violations.length > 0) return
  const { index } = world.log
  for (const operator of operators) operator.repair()
  await awaitReleases(world)

  for (const { stack } of world.violations.length === 0 ? operators : []) {
    const [newest] = releasesOf(world.log.catalog, stack)
    // Files that change nothing make no release, so the newest may be one that went back to them.
    const isRepaired =
      newest?.State === 'succeeded' || (newest?.State === 'went back' && newest.Index < index)
    if (!isRepaired) world.report('repair', describe(newest))
  }
  await awaitNone(world, 'convergence', maxConvergenceMs, () => findDivergence(world))
}

function findDivergence(world: ControlWorld): string | null {
  const { catalog } = world.log
  const isConverged = ({ id, mode, template, body }: ServiceView): boolean => {
    const runnable = tasksOfService(catalog, id).filter(({ isRunnable }) => isRunnable)
    if (body.Deploy !== undefined) return false
    if (mode.kind !== 'replicated') return true
    const isCurrent = runnable.every(
      ({ state, spec }) => state === 'running' && spec.image === template.image,
    )
    return isCurrent && runnable.length === mode.replicas
  }

  const service = servicesOf(catalog).find((it) => !isConverged(it))
  if (service === undefined) return findTaskDivergence(world, tasksOf(catalog))
  const tasks = tasksOfService(catalog, service.id).map(describeTask).join('; ')
  return `${service.name} ${JSON.stringify([service.body.Deploy, service.updateStatus])}: ${tasks}`
}

/** Runs the simulation of releases over many seeds, and sums up. */
export class ReleaseSearch extends SeedSearch<StackSimulationOutcome> {
  readonly ends = new EventCounts()

  protected simulate(seed: number): Promise<StackSimulationOutcome> {
    return simulateReleases(seed)
  }

  protected count({ ends }: StackSimulationOutcome): void {
    this.ends.add(ends)
  }

  protected summaryLines(): readonly string[] {
    const ends = this.ends.entries().map(([end, count]) => `${count} ${end}`)
    return [
      `releases: ${ends.join(', ')}`,
      `${this.elections} leaders, ${this.faults.total} faults and commands:`,
    ]
  }
}
