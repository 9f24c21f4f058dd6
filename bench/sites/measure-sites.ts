// What one node costs with many sites that have each had a visitor. This checkout, the previous release
// and a Swarm with Traefik pass the windows side by side, and take turns in deploys and commands.

import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { sleep } from '#test/support/daemon.ts'
import {
  buildPreviousRelease,
  previousCommit,
  previousRelease,
} from '#test/support/package/previous-release.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from '../result.ts'
import { printProgress, printRound } from '../run-benchmarks.ts'
import {
  commands,
  deployAnew,
  deployUnchanged,
  grow,
  trickle,
  undeploy,
  watchDashboard,
} from './daily-work.ts'
import { byPart, nodeParts, totalOf, type PartFigures } from './node-meter.ts'
import { startMeshNode, startSwarmNode, type SiteNode } from './site-nodes.ts'
import type { SiteSide } from './stacks.ts'

interface SitesOptions {
  /** An even number. With `fewSites`, the run ends after the rows of that size. */
  readonly sites: number
  /** The length of each window. */
  readonly seconds: number
  /** The time in which a node with `fewSites` settles after its last deploy. */
  readonly warmSeconds: number
  /** The rounds of the two deploy rows. */
  readonly rounds: number
}

/** The size that is measured first, and that most users have. */
const fewSites = 20
const peerUnits = { swarm: '× Swarm with Traefik', previous: `of ${previousCommit}` }

type SitePeer = keyof typeof peerUnits
type SiteSides = Readonly<Record<SiteSide, SiteNode>>

/** One measurement of one node. */
interface SiteSample {
  readonly node: SiteNode
  readonly row: string
  readonly figures: PartFigures
  readonly unit: string
  readonly stallMs: number
}

/** Reports each row as a ratio to Swarm with Traefik or, where Swarm has no such work, to the previous release. */
export async function* measureSites(options: SitesOptions): AsyncIterable<Result> {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'meshd-sites-'))
  await using scope = new AsyncDisposableStack()
  const release = join(folder.path, 'release')
  printProgress('building and starting the nodes')
  await buildRelease({ directory: release })
  await buildPreviousRelease()
  const sides = {
    ours: await startMeshNode(release, join(folder.path, 'ours'), scope),
    previous: await startMeshNode(previousRelease, join(folder.path, 'previous'), scope),
    swarm: await startSwarmNode(join(folder.path, 'swarm'), scope),
  }

  yield* measureFew(sides, options)
  if (options.sites > fewSites) yield* measureMany(sides, options)
}

async function* measureFew(
  sides: SiteSides,
  { seconds, warmSeconds }: SitesOptions,
): AsyncIterable<Result> {
  const { ours, swarm } = sides
  const rows = new SiteRows(sides, fewSites, seconds)
  printProgress(`growing to ${fewSites} sites`)
  await Promise.all(
    Object.values(sides).map(async (node) => {
      await grow(node, 0, fewSites)
      await deployAnew(node)
      // A node that has been used needs more memory, and has compiled the code of these commands.
      if (node.side !== 'swarm') for (const command of Object.values(commands)) await command(node)
    }),
  )

  // The last quarter has visitors: 300 in a wait of ten minutes.
  printProgress(`settling for ${warmSeconds} s`)
  const quarterMs = (warmSeconds * 1000) / 4
  await sleep(3 * quarterMs)
  await Promise.all([ours, swarm].map((node) => trickle(node, quarterMs)))

  await rows.sideBySide('trickle', [ours, swarm], trickle)
  yield rows.compare('trickle', 'swarm', 0.85)
  rows.readMemory([ours, swarm])
  yield rows.compare('memory', 'swarm', 1.6)
  await Promise.all(Object.values(sides).map(undeploy))
}

async function* measureMany(sides: SiteSides, options: SitesOptions): AsyncIterable<Result> {
  const { ours, previous, swarm } = sides
  const { sites, seconds, rounds } = options
  const rows = new SiteRows(sides, sites, seconds)
  printProgress(`growing to ${sites} sites`)
  await Promise.all(Object.values(sides).map((node) => grow(node, fewSites, sites)))

  // The previous release deploys too, because a deploy may have its longest stall.
  for (let round = 1; round <= rounds; round++) {
    printRound(round, rounds, 'deploy')
    if (round > 1) await Promise.all([ours, previous, swarm].map(undeploy))
    await rows.inTurns('deploy', [ours, previous, swarm], deployAnew)
    await rows.inTurns('deploy-same', [ours, previous, swarm], deployUnchanged)
  }
  yield rows.compare('deploy', 'swarm', 1.3)
  yield rows.compare('deploy-same', 'swarm', 2.5)

  for (const [row, command] of Object.entries(commands)) {
    await rows.inTurns(row, [ours, previous], command)
    yield rows.compare(row, 'previous')
  }

  // The previous release has visitors too, so that both dashboards show the same history.
  await rows.sideBySide('trickle', [ours, previous, swarm], trickle)
  yield rows.compare('trickle', 'swarm', 0.7)
  await rows.sideBySide('dashboard', [ours, previous], watchDashboard)
  yield rows.compare('dashboard', 'previous', 1)
  await rows.sideBySide('quiet', [ours, swarm], (_, windowMs) => sleep(windowMs))
  yield rows.compare('quiet', 'swarm', 0.4)

  rows.readMemory([ours, swarm])
  yield rows.compare('memory', 'swarm', 1.7)
  yield rows.compareStalls(1)
}

/** Takes and compares the samples at one number of sites. */
class SiteRows {
  readonly #sides: SiteSides
  readonly #sites: number
  readonly #windowSeconds: number
  readonly #samples: SiteSample[] = []

  constructor(sides: SiteSides, sites: number, windowSeconds: number) {
    this.#sides = sides
    this.#sites = sites
    this.#windowSeconds = windowSeconds
  }

  /** Measures the CPU time of `work` on one node after another, each until it is calm again. */
  async inTurns(
    row: string,
    nodes: readonly SiteNode[],
    work: (node: SiteNode) => Promise<void>,
  ): Promise<void> {
    for (const node of nodes) {
      await node.meter.waitUntilCalm()
      const { cpuMs, stallMs } = await measureWork(node, async () => {
        await work(node)
        await node.meter.waitUntilCalm()
      })
      this.#samples.push({ node, row, figures: cpuMs, unit: 'ms', stallMs })
    }
  }

  /** Measures the CPU time per minute of all nodes in the same window. */
  async sideBySide(
    row: string,
    nodes: readonly SiteNode[],
    work: (node: SiteNode, windowMs: number) => Promise<void>,
  ): Promise<void> {
    const seconds = this.#windowSeconds
    printProgress(`${row}: measuring for ${seconds} s`)
    await Promise.all(nodes.map(({ meter }) => meter.waitUntilCalm()))

    const windows = nodes.map(async (node) => {
      const { cpuMs, stallMs } = await measureWork(node, () => work(node, seconds * 1000))
      const figures = byPart((part) => (cpuMs[part] * 60) / seconds)
      this.#samples.push({ node, row, figures, unit: 'ms a minute', stallMs })
    })
    await Promise.all(windows)
  }

  readMemory(nodes: readonly SiteNode[]): void {
    for (const node of nodes) {
      const figures = node.meter.memoryMiB()
      this.#samples.push({ node, row: 'memory', figures, unit: 'MiB', stallMs: 0 })
    }
  }

  /** Returns the ratio of the medians of a row. Without `atMost`, the row has no target. */
  compare(row: string, peer: SitePeer, atMost?: number): Result {
    const ours = this.#samplesOf('ours', row)
    const theirs = this.#samplesOf(peer, row)
    const ourMedian = medianOf(ours)
    const theirMedian = medianOf(theirs)
    const ratios = ratiosOf(totalsOf(ours), totalsOf(theirs))
    const ofRounds = ratios.length > 1 ? `; ${formatSpread(ratios)}` : ''
    return {
      name: `${row} at ${this.#sites} sites`,
      value: totalOf(ourMedian.figures) / totalOf(theirMedian.figures),
      unit: peerUnits[peer],
      ...(atMost !== undefined && { target: { atMost } }),
      spread: `${formatSample(ourMedian)} against ${formatSample(theirMedian)}${ofRounds}`,
    }
  }

  /** Compares our longest stall in any row and round with that of the previous release. */
  compareStalls(atMost: number): Result {
    const longestFirst = this.#samples.toSorted((a, b) => b.stallMs - a.stallMs)
    const ours = longestFirst.find(({ node }) => node === this.#sides.ours)
    const previous = longestFirst.find(({ node }) => node === this.#sides.previous)
    assert.ok(ours && previous)
    return {
      name: `longest stall at ${this.#sites} sites`,
      value: ours.stallMs / previous.stallMs,
      unit: peerUnits.previous,
      target: { atMost },
      spread: `${ours.stallMs} ms in ${ours.row} against ${previous.stallMs} ms in ${previous.row}`,
    }
  }

  #samplesOf(side: keyof SiteSides, row: string): SiteSample[] {
    return this.#samples.filter((sample) => sample.node === this.#sides[side] && sample.row === row)
  }
}

async function measureWork({ meter, stalls }: SiteNode, work: () => Promise<void>) {
  stalls?.reset()
  const before = meter.cpuMs()
  await work()
  const after = meter.cpuMs()
  return { cpuMs: byPart((part) => after[part] - before[part]), stallMs: stalls?.longestMs() ?? 0 }
}

const totalsOf = (samples: readonly SiteSample[]): number[] =>
  samples.map(({ figures }) => totalOf(figures))

/** Returns the sample with the median total, so that the printed parts add up. */
function medianOf(samples: readonly SiteSample[]): SiteSample {
  const totals = totalsOf(samples)
  const median = samples[totals.indexOf(quantile(totals, 0.5))]
  assert.ok(median)
  return median
}

function formatSample({ node, figures, unit, stallMs }: SiteSample): string {
  const parts = node.side === 'swarm' ? (['ingress', 'engine'] as const) : nodeParts
  const details = parts.map((part) => `${part} ${Math.round(figures[part])}`)
  if (stallMs > 0) details.push(`stall ${stallMs} ms`)
  return `${formatNumber(totalOf(figures))} ${unit} (${details.join(', ')})`
}
