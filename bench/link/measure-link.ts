// The delay of small requests beside a download on a slow link between two nodes: through the tunnel
// and over the overlay, against plain VXLAN. All TCP connections use CUBIC.

import { join } from 'node:path'
import type { Engine } from '#platform/io/engine.ts'
import { eventually } from '#test/support/eventually.ts'
import { LossyLan } from '#test/support/lossy-lan.ts'
import { NamespaceSockets } from '#test/support/namespace-sockets.ts'
import type { LanHost } from '#test/support/namespaces.ts'
import { endpointAt, networkOf } from '#test/support/overlay/frames.ts'
import {
  nodeAddress,
  OverlayLan,
  publishedPort,
  shellIn,
  useCubic,
  type OverlayNode,
} from '#test/support/overlay/overlay-lan.ts'
import { Sandbox } from '../ingress/sandbox.ts'
import { formatNumber, type Result } from '../result.ts'
import { measurePath, roundTripMs, type Connect, type LinkSample } from './round-trips.ts'
import { printProgress } from '../run-benchmarks.ts'

interface LinkBenchOptions {
  /** For each link. */
  readonly seconds: number
  readonly engines: readonly Engine[]
}

const port = 81
const workers = 2
const addresses = {
  overlay: ['10.60.0.2', '10.60.0.3'],
  vxlan: ['10.61.0.2', '10.61.0.3'],
} as const

export async function* measureLink({ seconds, engines }: LinkBenchOptions): AsyncIterable<Result> {
  for (const engine of engines) {
    printProgress(`${engine}, 20 ms and 1 % loss`)
    yield* compare(`${engine}, 20 ms and 1 % loss`, await measureLossy(engine, seconds))
    printProgress(`${engine}, 100 Mbit/s`)
    yield* compare(`${engine}, 100 Mbit/s`, await measureShaped(engine, seconds))
  }
}

/** Loss limits each connection by itself, so the paths run at the same time. */
async function measureLossy(engine: Engine, seconds: number): Promise<LinkSample[]> {
  const fault = { delayMs: 20, lossPercent: 1, jitterMs: 0 }
  await using lossy = await LossyLan.make('lossy', [0, 1].map(nodeAddress), fault)
  await using overlay = await OverlayLan.on(lossy.lan)
  await using resources = new AsyncDisposableStack()
  const paths = await setUp(overlay, engine, resources)
  return await Promise.all(paths.map((connect) => measurePath(connect, seconds)))
}

async function measureShaped(engine: Engine, seconds: number): Promise<LinkSample[]> {
  await using overlay = await OverlayLan.create('shaped', 2)
  await using resources = new AsyncDisposableStack()
  resources.use(overlay.shape('100mbit'))
  const paths = await setUp(overlay, engine, resources)
  const samples: LinkSample[] = []
  for (const connect of paths) samples.push(await measurePath(connect, seconds / paths.length))
  return samples
}

/** Returns the paths from the first node to a server on the second: VXLAN, tunnel and overlay. */
async function setUp(
  overlay: OverlayLan,
  engine: Engine,
  resources: AsyncDisposableStack,
): Promise<Connect[]> {
  const [a, b] = overlay.nodes as readonly [OverlayNode, OverlayNode]
  const endpoints = overlay.nodes.map(({ identity }, at) =>
    endpointAt(identity.nodeId, addresses.overlay[at] ?? ''),
  )
  const network = networkOf('bench', '10.60.0', { endpoints })
  const plain = networkOf('plain', '10.61.0', {})
  const { onNode, elsewhere } = publishedPort(port, b, `${addresses.overlay[1]}:${port}`)
  const sandbox = resources.use(new Sandbox())
  for (const [node, other] of [
    [a, b],
    [b, a],
  ] as const) {
    node.addBridge(network)
    node.addTap(network)
    node.addBridge(plain)
    node.addVxlan(plain, other)
    useCubic(node.host)
    await node.start(engine, workers)
  }
  await b.configure([network], [a], onNode)
  await a.configure([network], [b], elsewhere)
  const connectFrom = (client: LanHost, from: string, host: string): Connect => {
    const sockets = resources.use(new NamespaceSockets(client.prefix))
    return () => eventually(() => sockets.connect({ from, host, port }))
  }
  const between = (devices: typeof network, [from, to]: readonly [string, string]): Connect => {
    const client = overlay.addContainer(a, devices, from)
    const server = overlay.addContainer(b, devices, to)
    for (const host of [client, server]) {
      if (devices === plain) shellIn(host, 'ip link set eth0 mtu 1450')
      useCubic(host)
    }
    const [enter = '', ...flags] = server.prefix
    const program = join(import.meta.dirname, 'server.ts')
    sandbox.start(enter, [...flags, process.execPath, program, String(port)])
    return connectFrom(client, from, to)
  }
  const paths = [
    between(plain, addresses.vxlan),
    connectFrom(a.host, a.address, a.address),
    between(network, addresses.overlay),
  ]
  for (const connect of paths) await eventually(async () => roundTripMs(await connect()))
  return paths
}

function compare(link: string, [vxlan, ...ours]: readonly LinkSample[]): Result[] {
  if (vxlan === undefined) return []
  return ours.flatMap((sample, at) => {
    const name = `${link}, ${at === 0 ? 'tunnel' : 'overlay'}`
    const both = (key: keyof LinkSample): string =>
      `${formatNumber(sample[key])} against ${formatNumber(vxlan[key])}`
    return [
      {
        name: `${name}: a small request`,
        value: sample.worstMedianMs / vxlan.worstMedianMs,
        unit: '× VXLAN',
        target: { atMost: 2 },
        spread: `worst median ${both('worstMedianMs')} ms; p99 ${both('p99Ms')} ms`,
      },
      {
        name: `${name}: the download`,
        value: sample.downloadMbps / vxlan.downloadMbps,
        unit: '× VXLAN',
        target: { atLeast: 0.8 },
        spread: `${both('downloadMbps')} Mbit/s`,
      },
    ]
  })
}
