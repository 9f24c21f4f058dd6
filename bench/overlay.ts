// The cost of the overlay against plain, unencrypted VXLAN between the same two bridges. The two
// take turns within each round. The CPU time is that of client, server and both ingresses, and
// includes the softirqs that run in their threads. The same testbed gives the cost of keeping the
// client's address on a published port.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import type { Engine } from '#platform/io/engine.ts'
import { defaultIngressOptions } from '#model/labels/ingress-options.ts'
import { bridgeDevice, tapDevice } from '#model/network.ts'
import { ReturnPath } from '#node/network/return-path.ts'
import type { OverlayNetwork } from '#wire/tables/network-table.ts'
import { runProgram } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { exitedChildrenSeconds } from '#test/support/load/process-cost.ts'
import type { LanHost } from '#test/support/namespaces.ts'
import { endpointAt, networkOf } from '#test/support/overlay/frames.ts'
import { OverlayLan, OverlayNode, shellIn } from '#test/support/overlay/overlay-lan.ts'
import { temporaryPaths } from './ingress/nginx.ts'
import { pathOf } from './ingress/programs.ts'
import { bytesOf } from './ingress/rows.ts'
import { Sandbox } from './ingress/sandbox.ts'
import { runWrk } from './ingress/wrk.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from './result.ts'
import * as z from 'zod'
import { printProgress, printRound } from './run-benchmarks.ts'

export interface OverlayBenchOptions {
  readonly rounds: number
  readonly seconds: number
  readonly warmSeconds: number
  readonly engines: readonly Engine[]
}

/** Two nodes with one container each. */
export interface Testbed {
  readonly overlay: OverlayLan
  readonly network: OverlayNetwork
  readonly client: LanHost
  readonly server: LanHost
  readonly nginxPid: number
}

interface Workload {
  readonly name: string
  readonly unit: string
  readonly maxRatio?: number
  /** Returns the cost in `unit`. `cpuSeconds` gives the CPU time that all parts have used since. */
  measure(testbed: Testbed, seconds: number, cpuSeconds: () => number): Promise<number>
}

const clientAddress = '10.60.0.2'
export const serverAddress = '10.60.0.3'

const smallFile = [`http://${serverAddress}:80/small`]

const workloads: readonly Workload[] = [
  {
    name: 'HTTP keep-alive, 64 connections',
    unit: 'µs of CPU per request',
    maxRatio: 2,
    measure: async (testbed, seconds, cpuSeconds) => {
      const { requests } = await runWrk(testbed.client, 64, seconds, smallFile)
      return (cpuSeconds() * 1e6) / requests
    },
  },
  {
    name: 'bulk, one TCP connection',
    unit: 'CPU seconds per GB',
    maxRatio: 4,
    measure: async (testbed, seconds, cpuSeconds) => {
      const bytes = await runIperf(testbed, serverAddress, seconds)
      return cpuSeconds() / (bytes / 1e9)
    },
  },
  {
    name: 'a lone request',
    unit: 'µs of latency',
    measure: async (testbed, seconds) =>
      (await runWrk(testbed.client, 1, seconds, smallFile)).medianUs,
  },
]

export async function* measureOverlay(options: OverlayBenchOptions): AsyncIterable<Result> {
  for (const engine of options.engines) {
    await using overlay = await OverlayLan.create('bench', 2)
    await using sandbox = new Sandbox()
    const testbed = await setUp(overlay, sandbox, engine)
    for (const workload of workloads) {
      printProgress(`${workload.name}, ${engine}`)
      yield await compare(testbed, workload, options, engine)
    }
    printProgress(`the client's address, ${engine}`)
    yield await measureClientAddress(testbed, options, engine)
  }
}

async function compare(
  testbed: Testbed,
  workload: Workload,
  { rounds, seconds, warmSeconds }: OverlayBenchOptions,
  engine: Engine,
): Promise<Result> {
  const measure = (path: 'overlay' | 'vxlan', duration: number): Promise<number> => {
    selectPath(testbed, path)
    const before = totalSeconds(testbed)
    return workload.measure(testbed, duration, () => totalSeconds(testbed) - before)
  }
  await measure('overlay', warmSeconds)
  const ours: number[] = []
  const theirs: number[] = []
  for (let round = 0; round < rounds; round++) {
    printRound(round + 1, rounds)
    ours.push(await measure('overlay', seconds))
    theirs.push(await measure('vxlan', seconds))
  }
  const ratios = ratiosOf(ours, theirs)
  const medians = [ours, theirs].map((samples) => formatNumber(quantile(samples, 0.5)))
  return {
    name: `${engine}: ${workload.name}`,
    value: quantile(ratios, 0.5),
    unit: '× VXLAN',
    ...(workload.maxRatio !== undefined && { target: { atMost: workload.maxRatio } }),
    spread: `${medians.join(' against ')} ${workload.unit}; ${formatSpread(ratios)}`,
  }
}

const totalSeconds = ({ nginxPid, overlay }: Testbed): number =>
  [nginxPid, ...overlay.nodes.map(({ pid }) => pid)].reduce(
    (sum, pid) => sum + threadsSeconds(pid),
    exitedChildrenSeconds(),
  )

const publishedPorts = { keep: 8080, hide: 8081 } as const

/** The first node is the client of two ports on the second, with one request per connection. */
async function measureClientAddress(
  testbed: Testbed,
  { rounds, seconds, warmSeconds }: OverlayBenchOptions,
  engine: Engine,
): Promise<Result> {
  const [client, node] = testbed.overlay.nodes as readonly [OverlayNode, OverlayNode]
  await publishServer(testbed, node, client)
  const measure = async (mode: keyof typeof publishedPorts, duration: number): Promise<number> => {
    const url = `http://${node.address}:${publishedPorts[mode]}`
    const seen = await runIn(client.host, ['curl', '-s', '--noproxy', '*', `${url}/peer`])
    assert.equal(seen, mode === 'keep' ? client.address : testbed.network.gateway)
    const before = totalSeconds(testbed)
    const { requests } = await runWrk(client.host, 16, duration, [
      '-H',
      'Connection: close',
      `${url}/small`,
    ])
    return ((totalSeconds(testbed) - before) * 1e6) / requests
  }
  await measure('keep', warmSeconds)
  const kept: number[] = []
  const hidden: number[] = []
  for (let round = 0; round < rounds; round++) {
    printRound(round + 1, rounds)
    kept.push(await measure('keep', seconds))
    hidden.push(await measure('hide', seconds))
  }
  const extra = kept.map((cost, round) => cost - (hidden[round] ?? Number.NaN))
  return {
    name: `${engine}: keeping the client's address`,
    value: quantile(extra, 0.5),
    unit: 'µs of CPU per connection',
    spread: `on top of ${formatNumber(quantile(hidden, 0.5))}; ${formatSpread(extra)}`,
  }
}

async function publishServer(
  { network, server }: Testbed,
  node: OverlayNode,
  peer: OverlayNode,
): Promise<void> {
  shellIn(server, `ip link set eth0 mtu 1500; ip route add default via ${network.gateway}`)
  await new ReturnPath((program, args, input) => {
    const [file = '', ...rest] = [...node.host.prefix, program, ...args]
    return Promise.resolve({
      output: execFileSync(file, rest, { input, encoding: 'utf8' }),
      error: null,
    })
  }).ensure()
  const task = { task: 'server', generation: 1 }
  const listeners = Object.entries(publishedPorts).map(([mode, port]) => ({
    protocol: 'tcp' as const,
    port,
    serviceId: 'server',
    serviceName: 'server',
    options: { ...defaultIngressOptions, hidesClientAddress: mode === 'hide' },
    endpoints: [{ ...task, node: node.identity.nodeId, targetPort: 80, preferred: true }],
  }))
  const transparent = { ports: [80], subnets: [network.subnet] }
  const localTasks = [
    { ...task, draining: false, targets: { 80: `${serverAddress}:80` }, transparent },
  ]
  await node.configure([network], [peer], { listeners, localTasks })
  for (const port of Object.values(publishedPorts)) await waitForPort(node.host, port)
}

export async function setUp(
  overlay: OverlayLan,
  sandbox: Sandbox,
  engine: Engine,
): Promise<Testbed> {
  const [a, b] = overlay.nodes
  if (a === undefined || b === undefined) throw new Error('the LAN has no two nodes')
  const network = networkOf('bench', '10.60.0', {
    endpoints: [
      endpointAt(a.identity.nodeId, clientAddress),
      endpointAt(b.identity.nodeId, serverAddress),
    ],
  })
  for (const [node, other] of [
    [a, b],
    [b, a],
  ] as const) {
    node.addBridge(network)
    node.addTap(network)
    shellIn(
      node.host,
      `ip link add vx0 up type vxlan id 1 dstport 4789 remote ${other.address} dev eth0`,
    )
    await node.start(engine, null)
    await node.configure([network], [other])
  }
  for (const host of overlay.lan.hosts.concat(overlay.lan.wire)) disableBridgeFilter(host)
  const client = overlay.addContainer(a, network, clientAddress)
  const server = overlay.addContainer(b, network, serverAddress)
  // CUBIC is the default of most distributions. BBR's pacing would follow the machine's load.
  for (const host of [client, server, a.host, b.host]) {
    shellIn(
      host,
      'ip route change $(ip route show dev eth0 | cut -d " " -f 1) dev eth0 congctl cubic',
    )
  }
  return { overlay, network, client, server, nginxPid: await startNginx(server, sandbox) }
}

/** Turns bridge filtering off, as Docker leaves it. It would add the same cost to both sides of a ratio. */
export function disableBridgeFilter(host: LanHost): void {
  shellIn(host, 'f=/proc/sys/net/bridge/bridge-nf-call-iptables; [ ! -e $f ] || echo 0 > $f')
}

/** Starts nginx on port 80, and returns its pid. */
export async function startNginx(server: LanHost, sandbox: Sandbox): Promise<number> {
  sandbox.write('small', randomBytes(bytesOf.small))
  const config = sandbox.write(
    'nginx.conf',
    `daemon off; master_process off; pid ${sandbox.folder}/nginx.pid; error_log stderr;
events { worker_connections 1024; }
http {
  access_log off; keepalive_requests 1000000000; open_file_cache max=10;
  ${temporaryPaths(sandbox, 'backend')}
  server { listen 80; root ${sandbox.folder}; location /peer { return 200 $remote_addr; } location /status { stub_status; } }
}
`,
  )
  const [enter = '', ...flags] = server.prefix
  const nginxPid = sandbox.start(enter, [
    ...flags,
    pathOf('nginx') ?? '',
    '-e',
    'stderr',
    '-c',
    config,
  ])
  await waitForPort(server, 80)
  return nginxPid
}

/** Leaves only one of the two ports in each bridge. */
export function selectPath(
  { overlay, network, client, server }: Testbed,
  path: 'overlay' | 'vxlan',
): void {
  const tap = tapDevice(network.id)
  const [used, unused, mtu] = path === 'overlay' ? [tap, 'vx0', 1500] : ['vx0', tap, 1450]
  for (const { host } of overlay.nodes) {
    shellIn(
      host,
      `ip link set ${unused} nomaster; ip link set ${used} master ${bridgeDevice(network.id)}`,
    )
  }
  for (const host of [client, server]) {
    shellIn(host, `ip link set eth0 mtu ${mtu}; ip neigh flush all`)
  }
}

const iperfReport = z.object({ end: z.object({ sum_received: z.object({ bytes: z.number() }) }) })

/** Returns the bytes that were received. */
export async function runIperf(
  { client, server }: Pick<Testbed, 'client' | 'server'>,
  address: string,
  seconds: number,
): Promise<number> {
  const receiving = runIn(server, ['iperf3', '-s', '-1'])
  await waitForPort(server, 5201)
  const report = await runIn(client, ['iperf3', '-J', '-c', address, '-t', String(seconds)])
  await receiving
  return iperfReport.parse(JSON.parse(report)).end.sum_received.bytes
}

async function runIn({ prefix }: LanHost, command: readonly string[]): Promise<string> {
  const [file = '', ...args] = [...prefix, ...command]
  const { code, stdout, stderr } = await runProgram(file, args, { timeoutMs: 90_000 })
  if (code !== 0) throw new Error(`${command[0]} failed: ${stdout}${stderr}`)
  return stdout
}

export const waitForPort = (host: LanHost, port: number): Promise<void> =>
  waitFor(`port ${port} is open`, () => shellIn(host, `ss -Hltn sport ${port}`) !== '', 20_000)

/** The CPU time of all threads of a process, at nanosecond resolution. */
export const threadsSeconds = (pid: number): number =>
  readdirSync(`/proc/${pid}/task`)
    .map((thread) => readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8'))
    .reduce((sum, stat) => sum + Number(stat.split(' ')[0]) / 1e9, 0)
