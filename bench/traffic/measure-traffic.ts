import { setTimeout as sleep } from 'node:timers/promises'
import { Sandbox } from '../ingress/sandbox.ts'
import type { Result } from '../result.ts'
import { printProgress, printRound } from '../run-benchmarks.ts'
import { resultsOf } from './report.ts'
import { startSite } from './site.ts'
import { TrafficClient } from './traffic-client.ts'
import { startTrafficHaproxy } from './traffic-haproxy.ts'
import { startCheckout, startTraefik, writeCertificate } from './traffic-proxies.ts'
import type { TrafficRow } from './traffic-rows.ts'
import type { TrafficSample, TrafficWorkload } from './workloads.ts'

export interface TrafficBenchOptions {
  readonly rounds: number
  /** The work of a round, in percent of the usual amount. */
  readonly work: number
  readonly trafficRows: readonly TrafficRow[]
}

/** A proxy is warm when V8's compiler and collector threads take at most this share of its time. */
const warmV8Share = 0.05
const maxWarmUpRounds = 8
const stepTimeoutMs = 240_000

/**
 * Measures the traffic of real sites in meshd and in each row's peer, interleaved in the same run.
 *
 * @throws Error if a request fails or a response is wrong.
 */
export async function* measureTraffic(options: TrafficBenchOptions): AsyncIterable<Result> {
  if (options.trafficRows.length === 0) return
  await using sandbox = new Sandbox()
  printProgress('starting the proxies')
  const content = startSite(sandbox)
  const certificate = writeCertificate(sandbox)
  const meshd = await startCheckout(sandbox, certificate)
  const peers = {
    Traefik: [await startTraefik(sandbox, certificate)],
    HAProxy: [startTrafficHaproxy(sandbox, certificate)],
    none: [],
  }

  for (const row of options.trafficRows) {
    const proxies = [meshd, ...peers[row.peer ?? 'Traefik']]
    const clients = proxies.map((proxy) => new TrafficClient(proxy, content, options.work))
    const rounds = Math.min(options.rounds, row.workload.maxRounds ?? Infinity)
    printRound(0, rounds, row.id)
    const prepareOne = (client: TrafficClient) => runStep(client, () => prepare(row, client))
    if (row.workload.isConcurrent) await Promise.all(clients.map(prepareOne))
    else for (const client of clients) await prepareOne(client)

    const [ours = [], theirs = []] = await measureRounds(row, clients, rounds)
    yield* resultsOf(row, ours, theirs)
  }
}

async function prepare({ needsTask, workload }: TrafficRow, client: TrafficClient): Promise<void> {
  if (needsTask) await client.proxy.startLoginTask?.()
  await client.waitForSite(needsTask ? 'task-login' : 'www')
  await workload.prepare?.(client)
  if (workload.needsWarmUp) await warmUp(workload, client)
}

async function warmUp(workload: TrafficWorkload, client: TrafficClient): Promise<void> {
  for (let round = 0; round < maxWarmUpRounds; round++) {
    const { v8Share = 0 } = await workload.measure(client)
    if (v8Share <= warmV8Share) return
  }
}

/** Returns the samples of each client. */
async function measureRounds(
  { id, workload }: TrafficRow,
  clients: readonly TrafficClient[],
  rounds: number,
): Promise<TrafficSample[][]> {
  const samples = new Map(clients.map((client) => [client, [] as TrafficSample[]]))
  const measure = async (client: TrafficClient): Promise<void> => {
    samples.get(client)?.push(await runStep(client, () => workload.measure(client)))
  }

  for (let round = 1; round <= rounds; round++) {
    printRound(round, rounds, id)
    await Promise.all(clients.map(async (client) => workload.reset?.(client)))

    // The order alternates, so that neither proxy always comes first.
    const ordered = round % 2 === 0 ? clients.toReversed() : clients
    if (workload.isConcurrent) await Promise.all(ordered.map(measure))
    else for (const client of ordered) await measure(client)
  }
  return [...samples.values()]
}

/** Runs a step with a timeout, and names the proxy if the step fails. */
async function runStep<T>({ proxy }: TrafficClient, step: () => Promise<T>): Promise<T> {
  const timeout = sleep(stepTimeoutMs, null, { ref: false }).then(() => {
    throw new Error(`timed out after ${stepTimeoutMs} ms`)
  })
  try {
    return await Promise.race([step(), timeout])
  } catch (cause) {
    throw new Error(`${proxy.name} did not do the work of the row`, { cause })
  }
}
