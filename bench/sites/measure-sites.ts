// What one node costs with many sites that have each had a visitor. This checkout and a Swarm with Traefik
// pass the windows side by side, and take turns in deploys.

import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { sleep } from '#test/support/daemon.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from '../result.ts'
import { printProgress, printRound } from '../run-benchmarks.ts'
import { commands, deployAnew, deployUnchanged, grow, trickle, undeploy } from './daily-work.ts'
import { byPart, nodeParts, totalOf, type PartFigures } from './node-meter.ts'
import { startMeshNode, startSwarmNode, type SiteNode } from './site-nodes.ts'

interface SitesOptions {
  /** An even number. With `fewSites`, the run has only the rows of that size. */
  readonly sites: number
  /** The length of the second window. The first is a third of that. */
  readonly seconds: number
  /** The rounds of the two deploy rows. */
  readonly rounds: number
}

/** The size that most users have. */
const fewSites = 20

/** One measurement of one node. */
interface SiteSample {
  readonly node: SiteNode
  readonly row: string
  readonly figures: PartFigures
  readonly unit: string
  readonly stallMs: number
}

/** Reports each row as a ratio to Swarm with Traefik. The nodes with few sites settle while those with many grow. */
export async function* measureSites({
  sites,
  seconds,
  rounds,
}: SitesOptions): AsyncIterable<Result> {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'meshd-sites-'))
  await using scope = new AsyncDisposableStack()
  const release = join(folder.path, 'release')
  await buildRelease({ directory: release })
  const startPair = async (count: number): Promise<SitePair> => {
    printProgress(`starting two nodes with ${count} sites`)
    const ours = await startMeshNode(release, join(folder.path, `ours${count}`), scope)
    const swarm = await startSwarmNode(join(folder.path, `swarm${count}`), scope)
    await Promise.all([ours, swarm].map((node) => grow(node, count)))
    return new SitePair(ours, swarm, count)
  }

  // A node that has been used needs more memory, and has compiled the code of these commands.
  const few = await startPair(fewSites)
  await Promise.all(few.nodes.map(deployAnew))
  for (const command of Object.values(commands)) await command(few.ours)

  const many = sites > fewSites ? await startPair(sites) : null
  if (many !== null) yield* measureWorkOf(many, rounds)

  await Promise.all([
    few.sideBySide('warm-up', seconds / 3, trickle),
    many?.sideBySide('trickle', seconds / 3, trickle),
  ])
  await Promise.all([
    few.sideBySide('trickle', seconds, trickle),
    many?.sideBySide('quiet', seconds, (_, windowMs) => sleep(windowMs)),
  ])
  yield* [few.compare('trickle', 0.85), few.compareMemory(1.6)]
  if (many === null) return
  yield* [many.compare('trickle', 0.7), many.compare('quiet', 0.4), many.compareMemory(1.7)]
  yield many.longestStall()
}

/** Measures the deploys, and runs the commands for their stalls. */
async function* measureWorkOf(pair: SitePair, rounds: number): AsyncIterable<Result> {
  for (let round = 1; round <= rounds; round++) {
    printRound(round, rounds, 'deploy')
    if (round > 1) await Promise.all(pair.nodes.map(undeploy))
    await pair.inTurns('deploy', pair.nodes, deployAnew)
    await pair.inTurns('deploy-same', pair.nodes, deployUnchanged)
  }
  yield* [pair.compare('deploy', 1.3), pair.compare('deploy-same', 2.5)]

  printProgress('commands')
  for (const [row, command] of Object.entries(commands)) {
    await pair.inTurns(row, [pair.ours], command)
  }
}

/** Both nodes with one number of sites, and their samples. */
class SitePair {
  readonly ours: SiteNode
  readonly nodes: readonly SiteNode[]
  readonly #sites: number
  readonly #samples: SiteSample[] = []

  constructor(ours: SiteNode, swarm: SiteNode, sites: number) {
    this.ours = ours
    this.nodes = [ours, swarm]
    this.#sites = sites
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

  /** Measures the CPU time per minute of both nodes in the same window. */
  async sideBySide(
    row: string,
    seconds: number,
    work: (node: SiteNode, windowMs: number) => Promise<void>,
  ): Promise<void> {
    const { nodes } = this
    printProgress(`${row} at ${this.#sites} sites, for ${seconds} s`)
    await Promise.all(nodes.map(({ meter }) => meter.waitUntilCalm()))

    const windows = nodes.map(async (node) => {
      const { cpuMs, stallMs } = await measureWork(node, () => work(node, seconds * 1000))
      const figures = byPart((part) => (cpuMs[part] * 60) / seconds / 1000)
      this.#samples.push({ node, row, figures, unit: 's a minute', stallMs })
    })
    await Promise.all(windows)
  }

  compareMemory(atMost: number): Result {
    for (const node of this.nodes) {
      const figures = node.meter.memoryMiB()
      this.#samples.push({ node, row: 'memory', figures, unit: 'MiB', stallMs: 0 })
    }
    return this.compare('memory', atMost)
  }

  /** Returns the ratio of the medians of a row. */
  compare(row: string, atMost: number): Result {
    const [ours = [], theirs = []] = this.nodes.map((node) =>
      this.#samples.filter((sample) => sample.node === node && sample.row === row),
    )
    const { figures, unit } = medianOf(ours)
    const ourTotal = totalOf(figures)
    const theirTotal = totalOf(medianOf(theirs).figures)
    const ratios = ratiosOf(totalsOf(ours), totalsOf(theirs))
    const spread = [
      `${formatNumber(ourTotal)} against ${formatNumber(theirTotal)} ${unit}`,
      nodeParts.map((part) => `${part} ${formatNumber(figures[part])}`).join(', '),
      ...(ratios.length > 1 ? [formatSpread(ratios)] : []),
    ]
    return {
      name: `${row} at ${this.#sites} sites`,
      value: ourTotal / theirTotal,
      unit: '× Swarm with Traefik',
      target: { atMost },
      spread: spread.join('; '),
    }
  }

  /** Returns the daemon's longest stall in any row and round. */
  longestStall(): Result {
    const [longest] = this.#samples.toSorted((a, b) => b.stallMs - a.stallMs)
    assert.ok(longest)
    const name = `longest stall at ${this.#sites} sites`
    return { name, value: longest.stallMs, unit: 'ms', spread: `in ${longest.row}` }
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
