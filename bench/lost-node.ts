import { DaemonCluster, waitUntilUp, sleep, type Daemon } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { get } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'
import { formatSpread, type Result } from './result.ts'
import { printRound } from './run-benchmarks.ts'

const rounds = 20
const port = 18_046
const periodMs = 20
/** A slower request is assumed to have been sent to the failed node first. */
const slowRequestMs = 200

interface TimedRequest {
  readonly startMs: number
  readonly durationMs: number
  readonly isOk: boolean
}

interface NodeFailure {
  readonly name: string
  readonly maxMs: number
  readonly inject: (node: Daemon) => void
  readonly restore: (node: Daemon) => Promise<void> | void
}

export const measureLostNode = (): Promise<Result[]> =>
  measureNodeFailure({
    name: 'a killed node',
    maxMs: 1000,
    inject: (node) => void node.killNode(),
    restore: (node) => {
      node.start()
      return waitUntilUp(node)
    },
  })

export const measureSilentNode = (): Promise<Result[]> =>
  measureNodeFailure({
    name: 'a silent node',
    maxMs: 2500,
    inject: ({ pid }) => void process.kill(-pid, 'SIGSTOP'),
    restore: ({ pid }) => void process.kill(-pid, 'SIGCONT'),
  })

/** Measures how long the other nodes keep sending requests to the tasks of a failed node. */
async function measureNodeFailure({
  name,
  maxMs,
  inject,
  restore,
}: NodeFailure): Promise<Result[]> {
  await using cluster = new DaemonCluster()
  const manager = await cluster.startNode('manager')
  const workers = [await cluster.startNode('worker'), await cluster.startNode('worker')]
  const samples: number[] = []
  while (samples.length < rounds) {
    printRound(samples.length + 1, rounds)
    // Tasks that are killed again and again would wait up to a minute for their restart.
    await createWeb(manager)
    await waitForAllTasks(manager)
    const victim = workers[samples.length % 2] as Daemon
    const others = cluster.daemons.filter((daemon) => daemon !== victim)
    const requests = await sendRequestsAfter(others, maxMs + 1000, () => inject(victim))
    samples.push(lastLateMs(requests))
    await restore(victim)
    await ok(manager, 'service', 'rm', 'web')
  }
  const result = { name: `${name} stays in the routes, worst`, value: Math.max(...samples) }
  return [{ ...result, unit: 'ms', target: { atMost: maxMs }, spread: formatSpread(samples) }]
}

async function createWeb(manager: Daemon): Promise<void> {
  const args = ['service', 'create', '--name', 'web', '--publish', `${port}:80`]
  const { code, stderr } = await manager.meshctl(...args, '--mode', 'global', 'meshd/whoami')
  if (code !== 0) throw new Error(stderr)
}

/** Waits until the task of every node receives requests. */
async function waitForAllTasks(manager: Daemon): Promise<void> {
  await waitFor('the tasks of all nodes respond', async () => {
    const responses = await Promise.all(
      Array.from({ length: 20 }, () => get(`http://${manager.address}:${port}/`)),
    )
    return new Set(responses.map(({ fields }) => fields['node'])).size === 3
  })
}

async function sendRequest({ address }: Daemon): Promise<TimedRequest> {
  const startMs = performance.now()
  const status = await get(`http://${address}:${port}/`).then(
    (response) => response.status,
    () => 0,
  )
  return { startMs, durationMs: performance.now() - startMs, isOk: status === 200 }
}

async function sendRequestsAfter(
  nodes: readonly Daemon[],
  runMs: number,
  action: () => void,
): Promise<TimedRequest[]> {
  action()
  const startedMs = performance.now()
  const requests: Promise<TimedRequest>[] = []
  while (performance.now() - startedMs < runMs) {
    for (const node of nodes) requests.push(sendRequest(node))
    await sleep(periodMs)
  }
  const done = await Promise.all(requests)
  return done.map((request) => ({ ...request, startMs: request.startMs - startedMs }))
}

/** Returns the start time of the last request that failed or was slow. */
function lastLateMs(requests: readonly TimedRequest[]): number {
  const late = requests.filter(({ durationMs, isOk }) => !isOk || durationMs > slowRequestMs)
  return Math.round(Math.max(0, ...late.map(({ startMs }) => startMs)))
}
