/**
 * Runs benchmarks in sequence: `npm run bench [-- name …]`, all of them by default. It exits with 1
 * if a result misses its target. `--help` lists the names and options.
 */
import { availableParallelism, loadavg } from 'node:os'
import { measureAddress } from './address.ts'
import { parseArguments, usage, type BenchArguments } from './arguments.ts'
import { measureBackup } from './backup.ts'
import { measureEdge } from './edge/measure-edge.ts'
import { measureFailover } from './failover.ts'
import { measureFootprint } from './footprint.ts'
import { formatResult, isMissed, type Result } from './result.ts'
import { measureGrowth } from './growth.ts'
import { measureIdleConnections } from './idle-connections.ts'
import { measureIdle } from './idle.ts'
import { measureImage } from './image.ts'
import { measureIngress } from './ingress.ts'
import { missingPrograms } from './ingress/programs.ts'
import { measureDetour } from './link/measure-detour.ts'
import { measureLink } from './link/measure-link.ts'
import { measureLostDaemon, measureLostNode, measureSilentNode } from './lost-node.ts'
import { measureOpenLoop } from './open-loop.ts'
import { measureOverlay } from './overlay.ts'
import { measureProposals } from './proposals.ts'
import { measureChangeCost, measureLoad } from './scale/measure-scale.ts'
import { measureScheduling } from './scale/scheduling.ts'
import { measureStack } from './stack.ts'
import { measureVolume } from './volume.ts'
import { measureWake } from './wake.ts'

type BenchOptions = Omit<BenchArguments, 'names'>

const benchmarks: Readonly<Record<string, (options: BenchOptions) => Promise<Result[]>>> = {
  proposals: measureProposals,
  idle: (options) => measureIdle({ rounds: 15, seconds: 300, warmSeconds: 60, ...options }),
  footprint: (options) =>
    measureFootprint({ rounds: 15, seconds: 30, warmSeconds: 45, ...options }),
  failover: measureFailover,
  'lost-node': measureLostNode,
  'silent-node': measureSilentNode,
  'lost-daemon': measureLostDaemon,
  address: (options) => measureAddress({ rounds: 7, ...options }),
  ingress: (options) =>
    measureIngress({ rounds: 7, seconds: 2, warmSeconds: 10, ...options, morePorts: [] }),
  edge: (options) =>
    measureEdge({
      rounds: 5,
      seconds: 2,
      warmSeconds: 8,
      threads: availableParallelism(),
      ...options,
    }),
  growth: (options) => measureGrowth({ rounds: 7, seconds: 1, warmSeconds: 5, ...options }),
  'open-loop': (options) => measureOpenLoop({ rounds: 7, seconds: 2, warmSeconds: 5, ...options }),
  'idle-connections': (options) => measureIdleConnections({ rounds: 7, ...options }),
  overlay: (options) => measureOverlay({ rounds: 5, seconds: 2, warmSeconds: 2, ...options }),
  link: (options) => measureLink({ seconds: 40, ...options }),
  detour: (options) => measureDetour({ rounds: 5, seconds: 2, warmSeconds: 4, ...options }),
  scale: (options) => measureLoad({ services: 2000, ...options }),
  // In this order, or the passes would pay for collecting the 100,000 tasks of `scale-change`.
  'scale-scheduling': () => measureScheduling(),
  'scale-change': measureChangeCost,
  stack: (options) => measureStack({ rounds: 5, ...options }),
  image: (options) => measureImage({ rounds: 5, megabytes: 200, ...options }),
  volume: (options) => measureVolume({ rounds: 1, megabytes: 1000, ...options }),
  backup: (options) => measureBackup({ rounds: 3, megabytes: 1000, ...options }),
  wake: (options) => measureWake({ rounds: 7, ...options }),
}

const { names, ...options } = readArguments()
const missed: Result[] = []
for (const [name, measure] of Object.entries(benchmarks)) {
  const isPartOfScale = name.startsWith('scale-') && names.includes('scale')
  if (names.length > 0 && !names.includes(name) && !isPartOfScale) continue
  const load = loadavg().map((each) => each.toFixed(1))
  console.log(`${name} (load average before: ${load.join(' ')})`)
  const { notes, canRun } = missingPrograms(name)
  for (const note of notes) console.log(`  ${note}`)
  if (!canRun) continue
  for (const result of await measure(options)) {
    console.log(`  ${formatResult(result)}`)
    if (isMissed(result)) missed.push(result)
  }
}
if (missed.length > 0) {
  console.log(`missed:\n${missed.map((result) => `  ${formatResult(result)}`).join('\n')}`)
}
process.exit(missed.length > 0 ? 1 : 0)

function readArguments(): BenchArguments {
  const args = process.argv.slice(2)
  const all = Object.keys(benchmarks)
  if (args.includes('--help')) {
    console.log(usage(all))
    process.exit(0)
  }
  try {
    return parseArguments(args, all)
  } catch (error) {
    console.error(`${error instanceof Error ? error.message : String(error)}\n${usage(all)}`)
    process.exit(2)
  }
}
