import type { Clock } from '#mesh/base/clock.ts'
import { DisruptionTable, type Disruption } from '#model/traffic/disruption.ts'

/** A service gets at most one row a second, and only while its tasks drain. */
const maxRows = 4096

/** Keeps the latest disruptions that this node's ingress has reported, so that a deploy can ask for its own. */
export class RecentDisruptions {
  readonly #clock: Clock
  readonly #rows: { readonly atMs: number; readonly row: Disruption }[] = []

  constructor(clock: Clock) {
    this.#clock = clock
  }

  add(rows: readonly Disruption[]): void {
    const atMs = this.#clock.monotonicMs()
    for (const row of rows) this.#rows.push({ atMs, row })
    if (this.#rows.length > maxRows) this.#rows.splice(0, this.#rows.length - maxRows)
  }

  /** Returns the sums of the last `periodMs`, by service. */
  within(periodMs: number): Disruption[] {
    const sinceMs = this.#clock.monotonicMs() - periodMs
    const table = new DisruptionTable()
    for (const { atMs, row } of this.#rows) if (atMs >= sinceMs) table.add(row)
    return table.rows
  }
}
