import { SeedSearch } from '../seed-search.ts'
import { type ControlOutcome, simulateControl } from './simulation.ts'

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
