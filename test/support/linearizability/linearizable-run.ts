import { SeededRandom } from '#mesh/base/random.ts'
import { DaemonCluster, type Daemon } from '../daemon.ts'
import { checkLinearizable, type LinearizabilityResult } from './linearizability.ts'
import { Nemesis, type FaultKind } from './nemesis.ts'
import { RegisterClient } from './register-client.ts'
import { RegisterWorkload } from './register-workload.ts'

/** The size, seed and fault kinds of a run. */
export interface LinearizableRun {
  readonly seed: number
  readonly operations: number
  /** The run lasts at least this long, so that enough faults are injected. */
  readonly minMs: number
  readonly limitMs: number
  readonly kinds: readonly FaultKind[]
}

/** The statistics of a run and the checker's result. */
export interface LinearizableReport {
  readonly operations: number
  readonly unknown: number
  readonly durationMs: number
  readonly checkerMs: number
  readonly faults: Readonly<Record<FaultKind, number>>
  readonly result: LinearizabilityResult
}

const clients = 24
const checkerLimitMs = 60_000

/** Runs register clients against three real managers under faults, and checks the history. */
export async function runLinearizable(options: LinearizableRun): Promise<LinearizableReport> {
  const { seed, kinds } = options
  await using cluster = new DaemonCluster()
  const daemons = await cluster.startManagers(3)
  const registers = new Map<Daemon, RegisterClient>(
    daemons.map((daemon) => [daemon, new RegisterClient(daemon.socketPath)]),
  )
  const random = new SeededRandom(seed)
  const workload = new RegisterWorkload({ daemons: [...registers.values()], clients, random })
  const isActive = (daemon: Daemon): Promise<boolean> =>
    registers.get(daemon)?.isActive() ?? Promise.resolve(false)
  const nemesis = new Nemesis({ daemons, isActive, kinds, random: new SeededRandom(seed + 1) })

  const startedMs = performance.now()
  const injecting = nemesis.run()
  const working = workload.run(options).finally(() => nemesis.stop())
  await Promise.allSettled([working, injecting])
  const durationMs = performance.now() - startedMs
  for (const register of registers.values()) register.close()
  await Promise.all([working, injecting])

  const checkingMs = performance.now()
  const result = checkLinearizable(workload.history, { limitMs: checkerLimitMs })
  return {
    operations: workload.history.length,
    unknown: workload.unknownCount,
    durationMs,
    checkerMs: performance.now() - checkingMs,
    faults: nemesis.counts,
    result,
  }
}

/** Formats a report as one line. */
export function describeRun(report: LinearizableReport, seed: number): string {
  const { operations, unknown, durationMs, checkerMs, faults } = report
  const faultCounts = Object.entries(faults).map(([kind, count]) => `${count} ${kind}`)
  return [
    `seed ${seed}: ${operations} operations in ${(durationMs / 1000).toFixed(1)} s`,
    `${unknown} of unknown outcome`,
    `faults: ${faultCounts.join(', ')}`,
    `checked in ${checkerMs.toFixed(0)} ms`,
  ].join('; ')
}
