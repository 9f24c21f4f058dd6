// Forty packaged daemons on one machine: whether they join, whether an overload ends by itself, and
// what a quiet worker costs. Only one cluster runs at a time.

import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { sleep } from '#test/support/daemon.ts'
import { ManyNodes, measureNodes, type NodeCost } from '#test/support/load/many-nodes.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { formatNumber, type Result } from './result.ts'
import { printProgress } from './run-benchmarks.ts'

interface NodesOptions {
  /** The period over which a quiet worker is measured. */
  readonly seconds: number
  /** How long the cluster is quiet before that. */
  readonly warmSeconds: number
}

const sizes = { small: 6, large: 40 }
const quiet = { maxCores: 1, seconds: 10 }
const overload = { cores: 0.2, seconds: 60 }

const figures = {
  CPU: ({ cores }: NodeCost) => [cores * 100, '% of a core'] as const,
  packets: ({ packetsPerSecond }: NodeCost) => [packetsPerSecond, 'a second'] as const,
}

export async function* measureManyNodes(options: NodesOptions): AsyncGenerator<Result> {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'meshd-nodes-'))
  printProgress('building the release')
  await buildRelease({ directory: folder.path })
  const program = join(folder.path, 'bin/meshd')

  const small = await measureSmallCluster(program, options)

  await using nodes = new ManyNodes(sizes.large, program)
  printProgress(`${sizes.large} nodes join`)
  const joinSeconds = await secondsOf(async () => {
    await nodes.growTo(sizes.large)
    await nodes.waitUntilServing()
  })
  yield {
    name: 'nodes that join without a pause, and all serve',
    value: nodes.daemons.length,
    unit: 'nodes',
    target: { atLeast: sizes.large },
    spread: `in ${formatNumber(joinSeconds)} s`,
  }
  const large = await measureQuietWorkers(nodes, options)
  const unit = `of a worker among ${sizes.small}`
  yield ratio(`a quiet worker among ${sizes.large}`, 'CPU', [large, small], unit, 1.5)
  yield ratio(`a quiet worker among ${sizes.large}`, 'packets', [large, small], unit, 2)

  printProgress('all nodes restart')
  await nodes.restartAll()
  yield await measureRecovery(nodes, 'all daemons and ingresses were killed')
  printProgress('all nodes are starved')
  nodes.cpu.limit(overload.cores)
  await sleep(overload.seconds * 1000)
  nodes.cpu.limit(null)
  yield await measureRecovery(nodes, `${overload.seconds} s on ${overload.cores} cores`)
}

async function measureSmallCluster(program: string, options: NodesOptions): Promise<NodeCost> {
  await using nodes = new ManyNodes(sizes.small, program)
  printProgress(`${sizes.small} nodes join`)
  await nodes.growTo(sizes.small)
  return await measureQuietWorkers(nodes, options)
}

async function measureQuietWorkers(nodes: ManyNodes, options: NodesOptions): Promise<NodeCost> {
  await nodes.waitUntilServing()
  await sleep(options.warmSeconds * 1000)
  return measureNodes(nodes.workers, options.seconds)
}

async function measureRecovery(nodes: ManyNodes, cause: string): Promise<Result> {
  const value = await secondsOf(() => nodes.waitUntilQuiet(quiet.maxCores, quiet.seconds))
  return { name: `quiet and serving after ${cause}`, value, unit: 's', target: { atMost: 180 } }
}

async function secondsOf(action: () => Promise<void>): Promise<number> {
  const startedMs = performance.now()
  await action()
  return (performance.now() - startedMs) / 1000
}

function ratio(
  subject: string,
  figure: keyof typeof figures,
  costs: readonly [NodeCost, NodeCost],
  unit: string,
  atMost: number,
): Result {
  const [ours, ofFigure] = figures[figure](costs[0])
  const [theirs] = figures[figure](costs[1])
  const spread = `${formatNumber(ours)} against ${formatNumber(theirs)} ${ofFigure}`
  return { name: `${subject}, ${figure}`, value: ours / theirs, unit, target: { atMost }, spread }
}
