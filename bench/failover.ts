import { DaemonCluster, waitUntilUp, sleep, type Daemon } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { lines } from '#test/support/meshctl.ts'
import { cpuSeconds, MachineLoad } from '#test/support/load/process-cost.ts'
import { RegisterClient } from '#test/support/linearizability/register-client.ts'
import { formatSpread, quantile, type Result } from './result.ts'
import { printRound } from './run-benchmarks.ts'

const rounds = 20
const writeTimeoutMs = 30_000
/** Time for the restarted manager to catch up before the next round. */
const rejoinMs = 1000

/** Kills the leader of three managers, and measures the time until another one accepts a write. */
export async function measureFailover(): Promise<Result[]> {
  await using cluster = new DaemonCluster()
  const daemons = await cluster.startManagers(3)
  const load = new MachineLoad()
  const samples: number[] = []
  for (let round = 0; round < rounds; round++) {
    printRound(round + 1, rounds)
    await waitFor('all three managers are ready', () => areAllManagersReady(daemons), 30_000)
    await sleep(rejoinMs)
    samples.push(await killLeader(daemons, round))
  }
  const used = daemons.reduce((sum, { pid }) => sum + cpuSeconds(pid), 0)
  return [
    {
      name: 'leader killed until another manager accepts a write, median',
      value: quantile(samples, 0.5),
      unit: 'ms',
      target: { atMost: 1000 },
      spread: `${formatSpread(samples)}; ${load.describe(used)}`,
    },
    {
      name: 'leader killed until another manager accepts a write, worst',
      value: Math.max(...samples),
      unit: 'ms',
      target: { atMost: 2000 },
    },
  ]
}

async function killLeader(daemons: readonly Daemon[], round: number): Promise<number> {
  const name = await findLeaderName(daemons)
  const leader = daemons.find(({ options }) => options.name === name)
  const survivors = daemons.filter((daemon) => daemon !== leader)
  const survivor = survivors[round % survivors.length]
  if (leader === undefined || survivor === undefined) throw new Error(`no leader: ${name}`)
  const client = new RegisterClient(survivor.socketPath)
  try {
    const killed = leader.killNode()
    const startedMs = performance.now()
    await writeUntilAccepted(client, `round-${round}`)
    const tookMs = performance.now() - startedMs
    await killed
    leader.start()
    await waitUntilUp(leader)
    return tookMs
  } finally {
    client.close()
  }
}

/** Retries a write after every failure or unknown outcome, as a client would. */
async function writeUntilAccepted(client: RegisterClient, name: string): Promise<void> {
  const deadlineMs = performance.now() + writeTimeoutMs
  for (let attempt = 0; performance.now() < deadlineMs; attempt++) {
    const { kind } = await client.create(`${name}-${attempt}`, 'x')
    if (kind === 'written') return
    await sleep(10)
  }
  throw new Error(`no write was accepted within ${writeTimeoutMs} ms`)
}

async function findLeaderName([first]: readonly Daemon[]): Promise<string> {
  if (first === undefined) return ''
  const found = await lines(first, 'node', 'ls', '--format', '{{.Hostname}} {{.ManagerStatus}}')
  return found.find((line) => line.endsWith(' Leader'))?.split(' ')[0] ?? ''
}

async function areAllManagersReady([first]: readonly Daemon[]): Promise<boolean> {
  if (first === undefined) return false
  const found = await lines(first, 'node', 'ls', '--format', '{{.Status}} {{.ManagerStatus}}')
  return found.length === 3 && found.every((line) => /^Ready (Leader|Reachable)/.test(line))
}
