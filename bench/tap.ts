// What `meshctl tap` adds to the CPU time of an HTTPS request, in the ingress and the daemon together.
// Loads with and without a tap take turns on one node within each round.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { get, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { DaemonCluster, runProgram, sleep, type Daemon } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { readBackendCounters, startBackend } from './ingress/nginx.ts'
import { Sandbox } from './ingress/sandbox.ts'
import { runWrk } from './ingress/wrk.ts'
import { threadsSeconds, type OverlayBenchOptions } from './overlay.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from './result.ts'
import { printProgress, printRound } from './run-benchmarks.ts'

type TapBenchOptions = Omit<OverlayBenchOptions, 'engines'>

const variants = [
  { name: 'a tap that matches few', query: 'client=127.0.0.0/8&path=/echo', atMost: 1.1 },
  { name: 'a tap that matches all', query: '', atMost: 1.3 },
] as const

/** The start and the end of each run do not count, because the connections open and close then. */
const marginMs = 200
const httpsPort = 18443
const thisHost = { prefix: [] }

const urlOf = ({ address }: Daemon, path = '/small?page=2&sort=newest'): string =>
  `https://${address}:${httpsPort}${path}`

/** Reports the CPU time of a request with a tap as a ratio to that without one. */
export async function measureTap(options: TapBenchOptions): Promise<Result[]> {
  const { rounds, seconds, warmSeconds } = options
  await using sandbox = new Sandbox()
  await using cluster = new DaemonCluster()
  printProgress('building and starting the node')
  const backend = startBackend(sandbox)
  const release = join(sandbox.folder, 'release')
  await buildRelease({ directory: release })
  const node = await startEdge(cluster, release, backend, sandbox)

  const baseline = { query: null, costs: [] as number[] }
  const rows = variants.map((variant) => ({ ...variant, costs: [] as number[] }))
  const turns = [baseline, ...rows]
  // Each turn runs other code, which V8 must have compiled before it is measured.
  for (const { query } of turns) await costWithTap(node, query, backend, warmSeconds)
  for (let round = 0; round < rounds; round++) {
    printRound(round + 1, rounds)
    for (const turn of round % 2 === 0 ? turns : turns.toReversed()) {
      turn.costs.push(await costWithTap(node, turn.query, backend, seconds))
    }
  }

  return rows.map(({ name, atMost, costs }) => {
    const ratios = ratiosOf(costs, baseline.costs)
    const medians = [costs, baseline.costs].map((it) => formatNumber(quantile(it, 0.5)))
    return {
      name: `an HTTPS request with ${name}`,
      value: quantile(ratios, 0.5),
      unit: '× that without a tap',
      target: { atMost },
      spread: `${medians.join(' against ')} µs of CPU per request; ${formatSpread(ratios)}`,
    }
  })
}

/** Starts a node of the build in `root`, with one HTTPS route to the backend. */
async function startEdge(
  cluster: DaemonCluster,
  root: string,
  backend: string,
  sandbox: Sandbox,
): Promise<Daemon> {
  const flags = process.getuid?.() === 0 ? ['--ingress-user', 'root'] : []
  const node = await cluster.startNode('manager', { program: join(root, 'bin/meshd'), flags })
  sandbox.onCleanup(() => void (node.isRunning && node.killNode()))

  const http = {
    routers: { site: { rule: `Host(\`${node.address}\`)`, service: 'site', tls: {} } },
    services: { site: { loadBalancer: { servers: [{ url: `http://${backend}` }] } } },
  }
  const edge = (...args: string[]) =>
    succeeded(
      runProgram(join(root, 'bin/meshctl'), ['-H', `unix://${node.socketPath}`, 'edge', ...args]),
    )
  await edge('update', '--entrypoint-add', `web=18480,websecure=${httpsPort}`)
  await edge('enable')
  await edge('apply', sandbox.write(`${node.address}.yml`, JSON.stringify({ http })))
  await eventually(() => succeeded(curl('--fail', urlOf(node))), 30_000, 200)
  return node
}

const curl = (...args: string[]) => runProgram('curl', ['-sSk', '--noproxy', '*', ...args])

/** Like `costOf`, with a tap open unless `query` is null. It fails if the tap shows no live request. */
async function costWithTap(
  node: Daemon,
  query: string | null,
  backend: string,
  seconds: number,
): Promise<number> {
  if (query === null) return costOf(node, backend, seconds)
  const request = get({ socketPath: node.socketPath, path: `/mesh/tap?${query}`, agent: false })
  const [stream] = (await once(request, 'response')) as [IncomingMessage]
  let hasRequests = false
  stream.on('data', (chunk: Buffer) => (hasRequests ||= chunk.includes('"IsEarlier":false')))
  await once(stream, 'data')

  await curl(urlOf(node, '/echo'))
  const cost = await costOf(node, backend, seconds)
  stream.destroy()
  assert.ok(hasRequests, 'the tap showed no request')
  return cost
}

/** Returns the CPU time of the daemon and its ingress for one request at full load, in microseconds. */
async function costOf(node: Daemon, backend: string, seconds: number): Promise<number> {
  const children = readFileSync(`/proc/${node.pid}/task/${node.pid}/children`, 'utf8').match(/\d+/g)
  assert.ok(children !== null, 'the daemon has no ingress')
  const pids = [node.pid, ...children.map(Number)]
  const sampleAt = async (delayMs: number) => {
    await sleep(delayMs)
    const { requests } = await readBackendCounters(backend)
    return { requests, cpuSeconds: pids.reduce((sum, pid) => sum + threadsSeconds(pid), 0) }
  }

  const [first, last] = await Promise.all([
    sampleAt(marginMs),
    sampleAt(seconds * 1000 - marginMs),
    runWrk(thisHost, 64, seconds, [urlOf(node)]),
  ])
  return ((last.cpuSeconds - first.cpuSeconds) * 1e6) / (last.requests - first.requests)
}
