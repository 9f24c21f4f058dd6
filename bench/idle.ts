import { DaemonCluster, sleep, type Daemon } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { lines } from '#test/support/meshctl.ts'
import { cpuSeconds, MachineLoad, residentBytes } from '#test/support/load/process-cost.ts'
import { formatSpread, type Result } from './result.ts'

const warmUpMs = 10_000
const periodMs = 30_000

/**
 * Measures the CPU and memory of `meshd` in an idle cluster of three managers, and reports the
 * highest.
 */
export async function measureIdle(): Promise<Result[]> {
  await using cluster = new DaemonCluster()
  const daemons = await cluster.startManagers(3)
  await waitFor('all are ready', () => areReady(daemons), 30_000)
  await sleep(warmUpMs)
  const load = new MachineLoad()
  const before = daemons.map(({ pid }) => cpuSeconds(pid))
  await sleep(periodMs)
  const seconds = daemons.map(({ pid }, at) => cpuSeconds(pid) - (before[at] ?? 0))
  const percents = seconds.map((each) => (each / (periodMs / 1000)) * 100)
  const sizes = daemons.map(({ pid }) => residentBytes(pid) / 2 ** 20)
  const total = seconds.reduce((sum, each) => sum + each, 0)
  return [
    {
      name: 'an idle manager, CPU of one core',
      value: Math.max(...percents),
      unit: '%',
      target: { atMost: 2 },
      spread: `${formatSpread(percents)}; ${load.describe(total)}`,
    },
    {
      name: 'an idle manager, RSS of meshd',
      value: Math.max(...sizes),
      unit: 'MiB',
      target: { atMost: 150 },
      spread: formatSpread(sizes),
    },
  ]
}

async function areReady([first]: readonly Daemon[]): Promise<boolean> {
  if (first === undefined) return false
  const found = await lines(first, 'node', 'ls', '--format', '{{.Status}} {{.ManagerStatus}}')
  return found.length === 3 && found.every((line) => /^Ready (Leader|Reachable)/.test(line))
}
