/**
 * Runs benchmarks in sequence: `npm run bench [-- name …]`, all of them by default. It exits with 1
 * if a result misses its target, and with 2 if a benchmark did not run. `--help` lists the names and options.
 */
import { availableParallelism } from 'node:os'
import { measureAddress } from './address.ts'
import { parseArguments, usage, type BenchArguments, type BenchOptions } from './arguments.ts'
import { measureBackup } from './backup.ts'
import { measureCommands } from './commands/measure-commands.ts'
import { measureDeploy } from './deploy.ts'
import { measureEdge } from './edge/measure-edge.ts'
import { measureFailover } from './failover.ts'
import { measureFlood } from './flood.ts'
import { measureFootprint } from './footprint.ts'
import { measureIdleConnections } from './idle-connections.ts'
import { measureIdle } from './idle.ts'
import { measureFirstPush, measurePush } from './image-push.ts'
import { measureImage } from './image.ts'
import { measureIngress } from './ingress.ts'
import { measureInternalHttp } from './internal-http.ts'
import { measureIsolation } from './isolation.ts'
import { measureDetour } from './link/measure-detour.ts'
import { measureLink } from './link/measure-link.ts'
import { measureLostNode, measureSilentNode } from './lost-node.ts'
import { measureManyNodes } from './nodes.ts'
import { measureOverlay } from './overlay.ts'
import { measurePause } from './pause.ts'
import { measureChangeCost, measureLoad } from './scale/measure-scale.ts'
import { measureScheduling } from './scale/scheduling.ts'
import { measureSites } from './sites/measure-sites.ts'
import { measureStack } from './stack.ts'
import { measureRelease } from './release.ts'
import { measureReleaseMemory } from './release-memory.ts'
import { measureTap } from './tap.ts'
import { measureCrowdSec } from './traffic/measure-crowdsec.ts'
import { measureIngressFootprint } from './traffic/measure-ingress-footprint.ts'
import { measureTraffic } from './traffic/measure-traffic.ts'
import { measureRestorePoint } from './restore-point.ts'
import { measureBackupCost, measureStandby } from './backup-cost.ts'
import { measureStackCost } from './stack-cost.ts'
import { measureVolume } from './volume.ts'
import { measureWake } from './wake.ts'
import { explainMissing, installRequirements, type BenchName } from './requirements.ts'
import { exitCodes, runBenchmarks, type BenchRun } from './run-benchmarks.ts'

const benchmarks: Readonly<Record<BenchName, (options: BenchOptions) => ReturnType<BenchRun>>> = {
  idle: (options) => measureIdle({ rounds: 15, seconds: 300, warmSeconds: 60, ...options }),
  sites: (options) =>
    measureSites({ sites: 500, rounds: 3, seconds: 300, warmSeconds: 600, ...options }),
  footprint: (options) =>
    measureFootprint({ rounds: 15, seconds: 30, warmSeconds: 45, ...options }),
  nodes: (options) => measureManyNodes({ seconds: 60, warmSeconds: 60, ...options }),
  failover: measureFailover,
  'lost-node': measureLostNode,
  'silent-node': measureSilentNode,
  address: (options) => measureAddress({ rounds: 7, ...options }),
  ingress: (options) => measureIngress({ rounds: 7, seconds: 2, warmSeconds: 10, ...options }),
  edge: (options) =>
    measureEdge({
      rounds: 5,
      seconds: 2,
      warmSeconds: 8,
      threads: availableParallelism(),
      ...options,
    }),
  traffic: (options) => measureTraffic({ rounds: 5, work: 100, ...options }),
  crowdsec: (options) => measureCrowdSec({ rounds: 15, warmSeconds: 30, work: 100, ...options }),
  'ingress-footprint': (options) =>
    measureIngressFootprint({ rounds: 3, seconds: 30, warmSeconds: 90, work: 100, ...options }),
  tap: (options) => measureTap({ rounds: 12, seconds: 3, warmSeconds: 5, ...options }),
  'idle-connections': (options) => measureIdleConnections({ rounds: 7, ...options }),
  overlay: (options) => measureOverlay({ rounds: 5, seconds: 2, warmSeconds: 2, ...options }),
  isolation: (options) => measureIsolation({ rounds: 7, seconds: 1, warmSeconds: 3, ...options }),
  'internal-http': (options) =>
    measureInternalHttp({ rounds: 7, seconds: 2, warmSeconds: 5, ...options }),
  link: (options) => measureLink({ seconds: 40, ...options }),
  detour: (options) => measureDetour({ rounds: 5, seconds: 2, warmSeconds: 4, ...options }),
  scale: (options) => measureLoad({ services: 2000, ...options }),
  // In this order, or the passes would pay for collecting the 100,000 tasks of `scale-change`.
  'scale-scheduling': () => measureScheduling(),
  'scale-change': measureChangeCost,
  stack: (options) => measureStack({ rounds: 5, ...options }),
  release: (options) => measureRelease({ rounds: 3, ...options }),
  'release-memory': async () => measureReleaseMemory(),
  deploy: (options) => measureDeploy({ rounds: 7, ...options }),
  image: (options) => measureImage({ rounds: 5, megabytes: 200, ...options }),
  push: (options) => measurePush({ rounds: 5, megabytes: 200, ...options }),
  'push-large': (options) => measurePush({ rounds: 3, megabytes: 1000, ...options }),
  'push-first': (options) => measureFirstPush({ rounds: 3, megabytes: 200, ...options }),
  'stack-cost': (options) => measureStackCost({ rounds: 3, services: 200, ...options }),
  'restore-point': (options) => measureRestorePoint({ rounds: 3, megabytes: 1000, ...options }),
  pause: (options) => measurePause({ rounds: 3, megabytes: 1000, ...options }),
  volume: (options) => measureVolume({ rounds: 1, megabytes: 1000, ...options }),
  backup: (options) => measureBackup({ rounds: 3, megabytes: 1000, ...options }),
  'backup-cost': (options) => measureBackupCost({ rounds: 3, ...options }),
  standby: (options) => measureStandby({ rounds: 3, megabytes: 1000, seconds: 300, ...options }),
  commands: (options) => measureCommands({ rounds: 5, services: 20, megabytes: 500, ...options }),
  flood: (options) => measureFlood({ seconds: 30, ...options }),
  wake: (options) => measureWake({ rounds: 7, ...options }),
}

const allNames = Object.keys(benchmarks) as BenchName[]
const args = process.argv.slice(2)
if (args.includes('--help')) console.log(usage(allNames))
else if (args.includes('--install')) installRequirements()
else process.exit(await runChosen(readArguments()))

function runChosen({ names, ...options }: BenchArguments): Promise<number> {
  const chosen = allNames.filter(
    (name) =>
      names.length === 0 ||
      names.includes(name) ||
      (name.startsWith('scale-') && names.includes('scale')),
  )
  const measurements = new Map(chosen.map((name) => [name, () => benchmarks[name](options)]))
  return runBenchmarks(measurements, explainMissing(chosen, options), console.log)
}

function readArguments(): BenchArguments {
  try {
    return parseArguments(args, allNames)
  } catch (error) {
    console.error(`${error instanceof Error ? error.message : String(error)}\n${usage(allNames)}`)
    process.exit(exitCodes.notRun)
  }
}
