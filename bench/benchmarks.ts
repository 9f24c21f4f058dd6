// All benchmarks, with their defaults.
import { availableParallelism } from 'node:os'
import { measureAddress } from './address.ts'
import type { BenchOptions } from './arguments.ts'
import { measureBackup } from './backup.ts'
import { measureCommands } from './commands/measure-commands.ts'
import { measureDeploy } from './deploy.ts'
import { measureEdge } from './edge/measure-edge.ts'
import { measureFailover } from './failover.ts'
import { measureFlood } from './flood.ts'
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
import { measureRecover } from './recover.ts'
import { measureStandby } from './standby.ts'
import { measureStackCost } from './stack-cost.ts'
import { measureVolume } from './volume.ts'
import { measureWake } from './wake.ts'
import type { BenchName } from './requirements.ts'
import type { BenchRun } from './run-benchmarks.ts'

type Benchmarks = Partial<Record<BenchName, (options: BenchOptions) => ReturnType<BenchRun>>>

const bothEngines = { engines: ['io_uring', 'epoll'] } as const
const oneEngine = { engines: ['io_uring'] } as const

/** A whole run, in its order. The defaults are sized for 100 minutes on a slow machine with two cores. */
export const wholeRun = {
  edge: (options) =>
    measureEdge({
      rounds: 5,
      seconds: 1,
      warmSeconds: 4,
      threads: availableParallelism(),
      ...bothEngines,
      ...options,
    }),
  ingress: (options) =>
    measureIngress({ rounds: 3, seconds: 1, warmSeconds: 3, ...bothEngines, ...options }),
  'idle-connections': (options) =>
    measureIdleConnections({ rounds: 1, ...bothEngines, ...options }),
  traffic: (options) => measureTraffic({ rounds: 3, work: 100, ...options }),
  overlay: (options) =>
    measureOverlay({ rounds: 5, seconds: 1, warmSeconds: 2, ...oneEngine, ...options }),
  sites: (options) => measureSites({ sites: 500, rounds: 3, seconds: 300, ...options }),
  idle: (options) =>
    measureIdle({ peer: 'swarm', rounds: 15, seconds: 60, warmSeconds: 60, ...options }),
  'stack-cost': (options) => measureStackCost({ services: 20, seconds: 3, ...options }),
  recover: (options) => measureRecover({ sites: 50, ...options }),
  commands: (options) => measureCommands({ rounds: 3, services: 20, megabytes: 500, ...options }),
  stack: (options) => measureStack({ rounds: 1, ...options }),
  release: (options) => measureRelease({ rounds: 1, ...options }),
  deploy: (options) => measureDeploy({ rounds: 3, ...options }),
  'restore-point': (options) => measureRestorePoint({ rounds: 1, megabytes: 1000, ...options }),
  volume: (options) => measureVolume({ rounds: 1, megabytes: 1000, ...options }),
  scale: (options) => measureLoad({ services: 2000, ...options }),
  'scale-scheduling': async () => measureScheduling(),
} satisfies Benchmarks

/** The benchmarks that do not fit into a whole run. They run, and are published, by name. */
export const further = {
  crowdsec: (options) => measureCrowdSec({ rounds: 31, warmSeconds: 30, work: 100, ...options }),
  flood: (options) => measureFlood({ seconds: 30, ...options }),
  tap: (options) => measureTap({ rounds: 12, seconds: 3, warmSeconds: 5, ...options }),
  isolation: (options) => measureIsolation({ rounds: 7, seconds: 1, warmSeconds: 3, ...options }),
  'internal-http': (options) =>
    measureInternalHttp({ rounds: 7, seconds: 2, warmSeconds: 5, ...oneEngine, ...options }),
  link: (options) => measureLink({ seconds: 40, ...oneEngine, ...options }),
  detour: (options) =>
    measureDetour({ rounds: 5, seconds: 2, warmSeconds: 4, ...oneEngine, ...options }),
  address: (options) => measureAddress({ rounds: 7, ...options }),
  failover: measureFailover,
  'lost-node': measureLostNode,
  'silent-node': measureSilentNode,
  nodes: (options) => measureManyNodes({ seconds: 60, warmSeconds: 60, ...options }),
  'scale-change': measureChangeCost,
  'release-memory': async () => measureReleaseMemory(),
  image: (options) => measureImage({ rounds: 5, megabytes: 200, ...options }),
  wake: (options) => measureWake({ rounds: 7, ...options }),
  pause: (options) => measurePause({ rounds: 3, megabytes: 1000, ...options }),
  backup: (options) => measureBackup({ rounds: 3, megabytes: 1000, ...options }),
  standby: (options) => measureStandby({ rounds: 3, megabytes: 1000, seconds: 300, ...options }),
} satisfies Benchmarks

/** The benchmarks that judge a change against the previous release. They are never published. */
export const againstPrevious = {
  'idle-previous': (options) =>
    measureIdle({ peer: 'previous', rounds: 15, seconds: 300, warmSeconds: 60, ...options }),
  'ingress-footprint': (options) =>
    measureIngressFootprint({ rounds: 3, seconds: 30, warmSeconds: 90, work: 100, ...options }),
  push: (options) => measurePush({ rounds: 5, megabytes: 200, ...options }),
  'push-large': (options) => measurePush({ rounds: 3, megabytes: 1000, ...options }),
  'push-first': (options) => measureFirstPush({ rounds: 3, megabytes: 200, ...options }),
} satisfies Benchmarks

export const benchmarks: Required<Benchmarks> = { ...wholeRun, ...further, ...againstPrevious }
