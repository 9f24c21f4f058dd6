// What the ingress costs while it is quiet, and the memory that it keeps after heavy traffic.
import { sleep } from '#test/support/daemon.ts'
import { anonymousBytes } from '#test/support/load/process-cost.ts'
import { previousCommit } from '#test/support/package/previous-release.ts'
import { Sandbox } from '../ingress/sandbox.ts'
import type { Result } from '../result.ts'
import { printProgress, printRound } from '../run-benchmarks.ts'
import { cpuCostOf } from './cpu-cost.ts'
import { compareRounds } from './report.ts'
import type { TrafficRequest } from './responses.ts'
import { startSite } from './site.ts'
import { smallRequest, TrafficClient } from './traffic-client.ts'
import { startBothReleases } from './traffic-proxies.ts'
import { restartProxy, withConnections } from './workloads.ts'

interface IngressFootprintOptions {
  readonly rounds: number
  /** The length of the quiet window. */
  readonly seconds: number
  /** The rest before the quiet window, in which a new ingress collects its heaps. */
  readonly warmSeconds: number
  /** The load, in percent of the usual amount. */
  readonly work: number
}

const download: TrafficRequest = { site: 'www', file: 'big' }
const script: TrafficRequest = { site: 'www', file: 'app.js' }

/** No figure may be worse than that of the previous release. The margin is for noise. */
const target = { atMost: 1.1 }

const rows = {
  quiet: { name: 'CPU of a quiet ingress', unit: 'µs a second' },
  memory: { name: 'memory after full load and downloads', unit: 'MiB' },
  crowd: { name: 'CPU for 200 downloads at once', unit: 'µs per download' },
}

/** A node, with its sample of each row in each round. */
type MeasuredRelease = { readonly client: TrafficClient } & Record<keyof typeof rows, number[]>

/** Compares this checkout's ingress with the previous release's. Each round begins with new processes. */
export async function measureIngressFootprint(options: IngressFootprintOptions): Promise<Result[]> {
  await using sandbox = new Sandbox()
  printProgress('starting the nodes')
  const content = startSite(sandbox)
  const sides = (await startBothReleases(sandbox)).map((proxy): MeasuredRelease => {
    return {
      client: new TrafficClient(proxy, content, options.work),
      quiet: [],
      memory: [],
      crowd: [],
    }
  })

  for (let round = 1; round <= options.rounds; round++) {
    printRound(round, options.rounds)
    await Promise.all(sides.map(({ client }) => restartProxy(client)))
    await sleep(options.warmSeconds * 1000)
    await Promise.all(
      sides.map(async ({ client, quiet }) => quiet.push(await quietCost(client, options.seconds))),
    )

    for (const { client, memory, crowd } of round % 2 === 0 ? sides.toReversed() : sides) {
      memory.push(await memoryAfterLoadMiB(client))
      crowd.push(await crowdCost(client))
    }
  }

  return Object.entries(rows).map(([id, { name, unit }]) => {
    const [ours = [], previous = []] = sides.map((side) => side[id as keyof typeof rows])
    const comparison = compareRounds(ours, previous, unit)
    return { name, ...comparison, unit: `of ${previousCommit}`, target }
  })
}

/** Returns the CPU microseconds a second with four open, silent connections. */
const quietCost = (client: TrafficClient, seconds: number): Promise<number> =>
  withConnections(client, 4, async (sockets) => {
    const cost = await cpuCostOf(client.proxy.dataPlanePids(), seconds, () => sleep(seconds * 1000))
    if (sockets.some(({ closed }) => closed)) {
      throw new Error(`${client.proxy.name} closed an idle connection; lower --seconds`)
    }
    return cost.value
  })

async function memoryAfterLoadMiB(client: TrafficClient): Promise<number> {
  for (const flags of ['--h1 -c16', '--h1 -c400', '-c8 -m8']) {
    await client.load(smallRequest, client.scaled(50_000), flags)
  }
  for (const flags of ['--h1 -c2', '-c2']) await client.load(download, client.scaled(40), flags)

  return client.proxy.dataPlanePids().reduce((sum, pid) => sum + anonymousBytes(pid), 0) / 2 ** 20
}

/** Returns the CPU microseconds for a download while there are more downloads than receive buffers. */
async function crowdCost(client: TrafficClient): Promise<number> {
  const count = 200 * client.scaled(20)
  const work = (): Promise<number> => client.load(script, count, '--h1 -c200')
  return (await cpuCostOf(client.proxy.dataPlanePids(), count, work)).value
}
