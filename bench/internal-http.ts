// The cost of a request between services on two nodes (`mesh.http`), against two HAProxies with mutual
// TLS as sidecars. Only the CPU time of the proxies counts. The sidecars' packets travel in plain VXLAN.

import { setTimeout as sleep } from 'node:timers/promises'
import type { Engine } from '#platform/io/engine.ts'
import { limitedOptions } from '#model/labels/limits.ts'
import { internalHttpPort } from '#model/network.ts'
import { nftScript } from '#node/network/nft-script.ts'
import { overlayRules } from '#node/network/overlay-rules.ts'
import { internalUpstreamKey } from '#wire/tables/route-table.ts'
import type { LanHost } from '#test/support/namespaces.ts'
import { OverlayLan, shellIn, type OverlayNode } from '#test/support/overlay/overlay-lan.ts'
import { createMutualTls, haproxyDefaults } from './ingress/haproxy.ts'
import { peerPrograms } from './ingress/programs.ts'
import { Sandbox } from './ingress/sandbox.ts'
import { runWrk } from './ingress/wrk.ts'
import { selectPath, serverAddress, setUp, threadsSeconds, waitForPort } from './overlay.ts'
import type { OverlayBenchOptions, Testbed } from './overlay.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from './result.ts'
import { printRound } from './run-benchmarks.ts'

/** Two proxies between the client and the server of a testbed. */
interface ProxyPair {
  readonly client: LanHost
  readonly server: LanHost
  readonly url: string
  readonly pids: readonly number[]
}

const vip = '10.60.0.100'
/** The start of each run, which does not count: HAProxy makes a TLS handshake for each new client. */
const settleSeconds = 3

export async function* measureInternalHttp(options: OverlayBenchOptions): AsyncIterable<Result> {
  for (const engine of options.engines) yield await compare(engine, options)
}

async function compare(
  engine: Engine,
  { rounds, seconds, warmSeconds }: OverlayBenchOptions,
): Promise<Result> {
  // The sidecars have a testbed of their own, so that they do not pay for meshd's kernel rules.
  await using scope = new AsyncDisposableStack()
  const start = async (label: string, startPair: typeof startSidecars): Promise<ProxyPair> => {
    const overlay = scope.use(await OverlayLan.create(label, 2))
    const sandbox = scope.use(new Sandbox())
    const pair = await startPair(await setUp(overlay, sandbox, engine), sandbox)
    await costOf(pair, warmSeconds)
    return pair
  }
  const ingresses = await start('mesh', useIngresses)
  const sidecars = await start('side', startSidecars)

  const ours: number[] = []
  const theirs: number[] = []
  for (let round = 0; round < rounds; round++) {
    printRound(round + 1, rounds)
    ours.push(await costOf(ingresses, seconds))
    theirs.push(await costOf(sidecars, seconds))
  }

  const ratios = ratiosOf(ours, theirs)
  const medians = [ours, theirs].map((samples) => formatNumber(quantile(samples, 0.5)))
  return {
    name: `${engine}: an internal request between nodes, 64 connections`,
    value: quantile(ratios, 0.5),
    unit: '× two HAProxies',
    ...(engine === 'io_uring' && { target: { atMost: 0.7 } }),
    spread: `${medians.join(' against ')} µs of CPU per request; ${formatSpread(ratios)}`,
  }
}

/** Returns the proxies' CPU time for one request, in microseconds. */
async function costOf({ client, server, url, pids }: ProxyPair, seconds: number): Promise<number> {
  const sampleAt = async (second: number) => {
    await sleep(second * 1000)
    const status = shellIn(server, "curl -s --noproxy '*' 127.0.0.1/status")
    const requests = Number(/\d+ \d+ (\d+)/.exec(status)?.[1])
    return { requests, cpuSeconds: pids.reduce((sum, pid) => sum + threadsSeconds(pid), 0) }
  }
  const [first, last] = await Promise.all([
    sampleAt(settleSeconds),
    sampleAt(settleSeconds + seconds),
    runWrk(client, 64, settleSeconds + seconds + 1, [url]),
  ])
  return ((last.cpuSeconds - first.cpuSeconds) * 1e6) / (last.requests - first.requests)
}

/** Gives both nodes the tables and the kernel rules of a server with `mesh.http=80`. */
async function useIngresses(testbed: Testbed, sandbox: Sandbox): Promise<ProxyPair> {
  const { overlay, client, server } = testbed
  const [near, far] = overlay.nodes as readonly [OverlayNode, OverlayNode]
  const network = {
    ...testbed.network,
    endpoints: testbed.network.endpoints.map((it) => ({
      ...it,
      serviceId: it.address === serverAddress ? 'api' : 'app',
    })),
    services: [
      { id: 'api', name: 'api', aliases: [], vip, httpPorts: [80] },
      { id: 'app', name: 'app', aliases: [] },
    ],
  }
  const task = { task: 'server', generation: 1 }
  const port = {
    serviceId: 'api',
    serviceName: 'api',
    protocol: 'tcp',
    port: 80,
    scheme: 'http',
  } as const
  const upstream = {
    ...port,
    key: internalUpstreamKey(port),
    isInternal: true,
    options: limitedOptions({ protocol: 'http' }),
    endpoints: [{ ...task, node: far.identity.nodeId, targetPort: 80, preferred: true }],
  }
  const localTasks = [{ ...task, draining: false, targets: { 80: `${serverAddress}:80` } }]
  await near.configure([network], [far], {
    listeners: [],
    localTasks: [],
    edgeUpstreams: [upstream],
  })
  await far.configure([network], [near], { listeners: [], localTasks })

  for (const { host, identity } of overlay.nodes) {
    const rules = overlayRules({
      self: identity.nodeId,
      networks: [network],
      members: [],
      nameServers: [],
    })
    shellIn(host, `nft -f ${sandbox.write('rules.nft', nftScript({}, rules))}`)
  }
  shellIn(client, `ip route add ${vip} via ${network.gateway} congctl cubic`)
  await waitForPort(near.host, internalHttpPort)
  return { client, server, url: `http://${vip}/small`, pids: [near.pid, far.pid] }
}

/** Starts an HAProxy in the network namespace of the client, and another in that of the server. */
async function startSidecars(testbed: Testbed, sandbox: Sandbox): Promise<ProxyPair> {
  const { overlay, client, server } = testbed
  const tls = await createMutualTls(sandbox)
  selectPath(testbed, 'vxlan')
  for (const node of overlay.nodes) await node.kill()

  const start = async (host: LanHost, lines: readonly string[]): Promise<number> => {
    const settings = [haproxyDefaults, 'listen sidecar', 'mode http', ...lines, ''].join('\n')
    const haproxy = [peerPrograms.haproxy, '-db', '-q', '-f', sandbox.write(host.name, settings)]
    const pid = sandbox.start('env', [...host.prefix, ...haproxy])
    await waitForPort(host, 8080)
    return pid
  }
  const pids = [
    await start(server, [`bind :8080 ssl ${tls.server}`, 'server task 127.0.0.1:80']),
    await start(client, [
      'bind :8080',
      'option forwardfor',
      `server far ${serverAddress}:8080 ssl ${tls.client}`,
    ]),
  ]
  return { client, server, url: 'http://127.0.0.1:8080/small', pids }
}
