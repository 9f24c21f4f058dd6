import { SeedSearch } from '../seed-search.ts'
import { type ControlOutcome, simulateControl } from './simulation.ts'
import type { DecisionKind } from '#model/traffic/state.ts'

/** A canary and a sleep need half a minute each, in which no fault may withhold figures. */
export const trafficFaultsMs = 300_000

/** Runs the control-plane simulation (leaders, agents and engines) over many seeds, and sums up. */
export class ControlSearch extends SeedSearch<ControlOutcome> {
  passes = 0
  starts = 0
  handovers = 0
  moves = 0
  backups = 0
  slowestMs = 0

  protected simulate(seed: number): Promise<ControlOutcome> {
    return simulateControl(seed)
  }

  protected count({
    passes,
    starts,
    handovers,
    moves,
    backups,
    convergedMs,
  }: ControlOutcome): void {
    this.passes += passes
    this.starts += starts
    this.moves += moves
    this.backups += backups
    this.handovers += handovers
    this.slowestMs = Math.max(this.slowestMs, convergedMs ?? 0)
  }

  protected summaryLines(): readonly string[] {
    return [
      `${this.passes} passes of ${this.elections} leaders, ${this.starts} containers started`,
      `${this.handovers} containers started on the data of an earlier one`,
      `${this.moves} containers started on a volume that had moved`,
      `${this.backups} backups of stopped volumes`,
      `converged at most ${Math.round(this.slowestMs / 1000)} s after the last fault`,
      `${this.faults.total} faults and operator actions:`,
    ]
  }
}

/** Runs the same simulation with services that have canaries, sleep and autoscaling. */
export class TrafficSearch extends ControlSearch {
  readonly decisions = new Map<DecisionKind, number>()

  protected override simulate(seed: number): Promise<ControlOutcome> {
    return simulateControl(seed, trafficFaultsMs, 'traffic')
  }

  protected override count(outcome: ControlOutcome): void {
    super.count(outcome)
    for (const [kind, count] of outcome.decisions) {
      this.decisions.set(kind, (this.decisions.get(kind) ?? 0) + count)
    }
  }

  protected override summaryLines(): readonly string[] {
    const decisions = [...this.decisions].map(([kind, count]) => `${count} ${kind}`).join(', ')
    return [`decisions: ${decisions}`, ...super.summaryLines()]
  }
}
