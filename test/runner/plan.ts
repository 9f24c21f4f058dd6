/**
 * Decides which test files run, at what size and how many at a time. The folder sets the tier:
 *
 * | command             | folders                                             | needs        |
 * | ------------------- | --------------------------------------------------- | ------------ |
 * | `npm test`          | all but the three below, without `slowTests`        | nothing      |
 * | `npm test -- --ci`  | also `integration`, `e2e`, and a part of `long`     | root, Docker |
 * | `npm run test:long` | `long`; randomized tests at their full size         | root, Docker |
 *
 * A plan is a list of stages that run in order. The lanes of a stage run at the same time.
 */
import { globSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { probeRing } from '#platform/kernel/uring/ring-probe.ts'
import { filesOfRotation, maxPartSeconds } from './rotation.ts'
import { recordedSeconds } from './times.ts'

export const root = join(import.meta.dirname, '../..')

type Env = Readonly<Record<string, string>>

/** One test process. */
export interface Job {
  readonly name: string
  /** Paths relative to the root of the checkout. */
  readonly files: readonly string[]
  readonly env: Env
  /** A slower job is named in the report; it does not fail. */
  readonly budgetSeconds: number
  readonly testTimeoutMs: number
  /** CPU-bound and independent of real time, so it yields to the tests that have timeouts. */
  readonly isLowPriority: boolean
  /** If the run is older than this, the job is left out, and the report says so. */
  readonly latestStartSeconds?: number
}

export interface TestLane {
  readonly jobs: readonly Job[]
  readonly concurrency: number
}

type Plan = readonly (readonly TestLane[])[]
type Filter = (file: string) => boolean

const budgetSeconds = { unit: 5, compute: 90, integration: 45, e2e: 90, long: 900 }
type Kind = keyof typeof budgetSeconds
/**
 * Two minutes for the other kinds. A low-priority job may get little CPU for minutes, and a scenario
 * shares its cluster with five others.
 */
const testTimeoutMs: Partial<Record<Kind, number>> = {
  compute: 300_000,
  e2e: 400_000,
  long: 6 * 3_600_000,
}

/** A long test that hangs in CI must be reported before CI itself is stopped. */
const rotationTestTimeoutMs = 400_000

/** The rotation starts near minute 10. A run that is this late needs the rest of CI's 30 minutes for the other tests. */
const rotationLatestStartSeconds = 15 * 60

/** Tests of pure code. They have no hooks and no global state, so one process runs them all. */
const pureTests =
  /^test\/(mesh\/(base|raft|membership|catalog|discovery|wire)|src\/(model(?!\/(edge|diagnosis))|wire|manager\/(orchestrator|allocator|scheduler|alerts|homes|transfers)|node\/(task|routing)|ingress\/balancing))\//

function kindOf(file: string): Kind {
  const [, folder] = file.split('/')
  if (folder === 'long' || folder === 'e2e' || folder === 'integration') return folder
  if (folder === 'smoke') return 'e2e'
  return folder === 'sim' || folder === 'fuzz' || pureTests.test(file) ? 'compute' : 'unit'
}

/** Whether a test may use the programs of the machine. The others get only `basicPrograms`. */
export const needsHost = (file: string): boolean => /^test\/(?:integration|e2e|long)\//.test(file)

/** Every test file, relative to `root`. */
export const allFiles = globSync('test/**/*.test.ts', { cwd: root }).toSorted()

function jobOf(file: string, env: Env = {}, kind = kindOf(file)): Job {
  return {
    name: file,
    files: [file],
    env,
    budgetSeconds: budgetSeconds[kind],
    testTimeoutMs: testTimeoutMs[kind] ?? 120_000,
    isLowPriority: kind === 'compute',
  }
}

/** Whether `file` imports `target`, directly or through other files of `test/`. */
function imports(file: string, target: string): boolean {
  const reached = new Set([file])
  for (const path of reached) {
    const text = readFileSync(join(root, path), 'utf8')
    for (const [, specifier = ''] of text.matchAll(/from '((?:\.|#test\/)[^']+\.ts)'/g)) {
      const imported = specifier.startsWith('#')
        ? specifier.slice(1)
        : join(dirname(path), specifier)
      if (imported.startsWith('test/')) reached.add(imported)
    }
  }
  return reached.has(target)
}

/** Adds a run on Node's sockets for a job whose tests use the ingress's configurable engine. */
function onBothEngines(job: Job): Job[] {
  if (probeRing() !== null || !imports(job.name, 'test/support/io/test-loop.ts')) return [job]
  const env = { ...job.env, MESHD_INGRESS_ENGINE: 'node' }
  return [job, { ...job, name: `${job.name} (node)`, env }]
}

/** These files cost much and depend little on the engine, so their second run is in the long tier. */
const slowOnBothEngines = [
  'test/integration/ingress/ingress-supervisor.test.ts',
  'test/integration/ingress/worker-threads.test.ts',
  'test/smoke/cluster.test.ts',
  'test/integration/ingress/http-allocations.test.ts',
]

const onEnginesOfCi = (job: Job): Job[] =>
  slowOnBothEngines.includes(job.name) ? [job] : onBothEngines(job)

/** These tests measure or limit the memory, the file descriptors or the signals of their process. */
const needsOwnProcess =
  /^test\/src\/platform\/|\/(resource-exhaustion|slow-clients|udp\/flow|process-engine-leak)\.test\.ts$/
const topLevelAwait = /^(const .* = \[?|for )?await /m
const maxBatchFiles = 25

/** The code of these folders takes longer to load than most of their test files take to run. */
const isBatched = (file: string): boolean =>
  /^test\/(mesh|src)\//.test(file) &&
  !needsOwnProcess.test(file) &&
  !topLevelAwait.test(readFileSync(join(root, file), 'utf8'))

/** Merges the jobs of a folder that can share a process; see `batch.ts`. */
function inBatches(jobs: readonly Job[]): Job[] {
  const groups = Map.groupBy(jobs, ({ name, files: [file = ''] }) =>
    isBatched(file) ? file.split('/', 3).join('/') + name.slice(file.length) : name,
  )
  return [...groups].flatMap(([name, group]) =>
    group.flatMap((job, index) => {
      if (index % maxBatchFiles !== 0) return []
      const files = group.slice(index, index + maxBatchFiles).flatMap((member) => member.files)
      if (files.length === 1) return [job]
      const part = `${name}, files ${index + 1} to ${index + files.length}`
      return [{ ...job, name: part, files, budgetSeconds: job.budgetSeconds * files.length }]
    }),
  )
}

function computeLane(files: readonly string[], env: Env): TestLane {
  const pure = files.filter((file) => pureTests.test(file))
  const others = files.filter((file) => kindOf(file) === 'compute' && !pureTests.test(file))
  const shared = pure
    .slice(0, 1)
    .map((file) => ({ ...jobOf(file), name: 'pure code', files: pure }))
  return { jobs: [...shared, ...others.map((file) => jobOf(file, env))], concurrency: 1 }
}

const jobsOf = (files: readonly string[], kind: Kind): Job[] =>
  files.filter((file) => kindOf(file) === kind).map((file) => jobOf(file))

/**
 * Tests that need nothing of the machine, but take too long for `npm test`. CI runs them, with the same
 * `PATH`. Each entry is the start of a path below `test/`.
 */
export const slowTests: readonly string[] = Object.entries({
  fuzz: [''],
  sim: [''],
  'mesh/node/consensus': ['consensus.test', 'disk-quota', 'election-backoff', 'removed-check'],
  'mesh/storage': ['wal-torn-writes'],
  runner: ['rotation'],
  'mesh/transport/control': ['join-client'],
  'src/api': [
    'auth/roles',
    'images/images',
    'networks/networks',
    'recovery/',
    'secrets/data-objects',
    'server/gateway',
    'server/streaming',
    'stats/stats',
    'task-sessions/',
    'volumes/volumes',
  ],
  'src/clients/meshctl': ['access', 'image', 'stack'],
  'src/ingress': [
    'dead-task',
    'detour/detours',
    'drain',
    'early-responses',
    'entry-point/',
    'limits/tcp-memory',
    'metrics',
    'middleware/authentication',
    'middleware/buffering',
    'middleware/compress',
    'resource-exhaustion',
    'slow-clients',
    'tcp',
    'timeouts',
    'tunnel/',
    'two-nodes',
    'udp/',
  ],
  'src/ingress/http': [
    'access-log',
    'canary-outcomes',
    'chaos',
    'client-affinity',
    'failing-tasks',
    'h1/conformance',
    'h1/tolerant-responses',
    'h2/',
    'sleep',
    'two-nodes',
  ],
  'src/ingress/router': ['dynamic-file', 'open-connection'],
  'src/manager': [
    'acme/certificate-manager',
    'notify/',
    'orchestrator/incremental',
    'orchestrator/reconcile',
    'orchestrator/update-simulation',
    'traffic/canary',
    'traffic/hostile-reports',
    'traffic/rebalance',
  ],
  'src/model/edge': ['label-cases'],
  'src/node': ['images/', 'state/incremental'],
  'src/platform/io': ['chaos', 'node/node-loop', 'uring/ring-loop'],
  support: ['linearizability/'],
  'tools/packaging': ['bundle'],
}).flatMap(([folder, names]) => names.map((name) => `${folder}/${name}`))

const isSlow = (file: string): boolean => slowTests.some((path) => file.startsWith(`test/${path}`))

/** All simulations and fuzzers are slow tests, so that a new file does not lengthen `npm test`. It runs these. */
const samples = ['test/sim/raft.test.ts', 'test/sim/planted.test.ts', 'test/fuzz/http.test.ts']

/** `npm test`: unit tests, a short simulation and fuzzing, and one cluster of three nodes. */
export function defaultPlan(): Plan {
  const files = allFiles.filter(
    (file) => samples.includes(file) || !(needsHost(file) || isSlow(file)),
  )
  const jobs = [...jobsOf(files, 'e2e'), ...inBatches(jobsOf(files, 'unit'))]
  // The low-priority jobs end last, and then have both cores.
  const compute = { ...computeLane(files, { MESH_SIM_CPU_SECONDS: '2' }), concurrency: 2 }
  return [[{ jobs, concurrency: 3 }, compute]]
}

/**
 * Each of these takes both cores: a suite runs six scenarios at a time on three engines, and an upgrade
 * up to four processes on each node. Beside other clusters, a container needs many seconds to start and
 * requests time out, so only low-priority jobs run with them.
 */
const needsBothCores = ({ name }: Job): boolean =>
  /^test\/e2e\/(?:engines|networks|stacks|lifecycle\/upgrade)\.test\.ts$/.test(name)

/** A slow job that starts last would run alone at the end. */
const slowestFirst = (jobs: readonly Job[]): Job[] =>
  jobs.toSorted((a, b) => (recordedSeconds[b.name] ?? 0) - (recordedSeconds[a.name] ?? 0))

/** Long files that run only in the whole long tier, such as every night, with the reason. */
export const notInRotation: Readonly<Record<string, string>> = {
  'test/long/backup/recovery.test.ts': 'it takes several minutes',
  'test/long/backup/gaps.test.ts': 'it needs a cluster of its own, and takes minutes',
  'test/long/backup/runs.test.ts': 'it takes more than three minutes',
  'test/long/backup/versions.test.ts': 'it needs three Debian suites, and takes minutes',
  'test/long/clients/clients.test.ts': 'it needs Ansible and Terraform, and takes minutes',
  'test/long/dashboard/browser.test.ts': 'it measures CPU time',
  'test/long/doctor/hosts.test.ts': 'it waits for the doctor for several minutes',
  'test/long/edge/bans.test.ts': 'it downloads fail2ban and CrowdSec',
  'test/long/edge/edge-nodes.test.ts': 'it needs a cluster of its own',
  'test/long/traffic/canary.test.ts': 'it needs a cluster of its own',
  'test/long/traffic/scaling.test.ts': 'it needs a cluster of its own',
  'test/long/swarm/beside.test.ts': 'it starts 45 containers, and takes over a minute',
  'test/long/engines.test.ts': 'its long scenarios rotate one by one',
  'test/long/exec-memory.test.ts': 'it needs valgrind, and takes minutes',
  'test/long/hosts/paths.test.ts': 'it takes more than three minutes',
  'test/long/scale/active-view.test.ts': 'it needs a cluster of twelve nodes',
  'test/long/hosts/example-stack.test.ts': 'it builds Debian systems, and takes minutes',
  'test/long/guides/home-and-cloud.test.ts': 'it needs a cluster of its own, and takes minutes',
  'test/long/guides/migration.test.ts': 'it builds Debian systems, and takes minutes',
  'test/long/guides/tutorial.test.ts': 'it builds Debian systems, and takes minutes',
  'test/long/hosts/confinement.test.ts': 'it needs an emulator, and takes minutes',
  'test/long/hosts/host-services.test.ts': 'it builds Debian systems, and takes minutes',
  'test/long/hosts/kernels.test.ts': 'it needs an emulator, and takes minutes',
  'test/long/hosts/node-add.test.ts': 'it builds Debian systems, and takes minutes',
  'test/long/hosts/upgrade.test.ts': 'it builds Debian systems, and takes minutes',
  'test/long/images/processes.test.ts': 'it writes 4 GiB, and needs both cores',
  'test/long/ingress/growth.test.ts': 'it needs a spare core',
  'test/long/lifecycle/disk-faults.test.ts': 'it needs loop devices, and takes three minutes',
  'test/long/lifecycle/disk-space.test.ts': 'it needs loop devices, and takes minutes',
  'test/long/lifecycle/floating-address.test.ts': 'it measures outages, and takes three minutes',
  'test/long/lifecycle/slow-manager.test.ts': 'it stalls disks, and takes four minutes',
  'test/long/lifecycle/upgrade-from-previous.test.ts': 'it needs the npm registry',
  'test/long/loop-latency.test.ts': 'it measures latency',
  'test/long/notify/processes.test.ts': 'it waits for alerts for five minutes',
  'test/long/memory/deploy-rounds.test.ts': 'it needs both cores, and takes minutes',
  'test/long/outages.test.ts': 'it waits through outages for three minutes',
  'test/long/package/release.test.ts': 'it needs the npm registry and an emulator',
  'test/long/planted-bugs.test.ts': 'it takes four minutes',
  'test/long/scale/leader.test.ts': 'it needs both cores',
  'test/long/starvation.test.ts': 'it needs both cores',
  'test/long/suites/networks.test.ts': 'its long scenarios rotate one by one',
  'test/long/suites/stacks.test.ts': 'its long scenarios rotate one by one',
  'test/long/swarm.test.ts': 'it takes five minutes',
  'test/long/swarm/api.test.ts': 'it compares with the exact answers of Engine 28',
  'test/long/volumes/interruptions.test.ts': 'it needs loop devices, and takes 25 minutes',
  'test/long/volumes/postgres-moves.test.ts': 'it needs loop devices, and takes minutes',
  'test/long/volumes/postgres-outages.test.ts': 'it needs loop devices, and takes minutes',
  'test/long/volumes/postgres-restores.test.ts': 'it needs loop devices, and takes minutes',
}

const longJobsOf = (files: readonly string[], env: Env): Job[] =>
  files.flatMap((file) => onBothEngines(jobOf(file, env, 'long')))

const longFiles = allFiles.filter((file) => kindOf(file) === 'long')

/** The jobs of the long tier that take part in the rotation. */
export const rotatingJobs = (): Job[] =>
  longJobsOf(
    [...longFiles, ...slowOnBothEngines].filter((file) => !(file in notInRotation)),
    {},
  )
    // CI always has the first run of the files that are slow on both engines.
    .filter(({ name }) => !slowOnBothEngines.includes(name))
    .map((job) => ({
      ...job,
      testTimeoutMs: rotationTestTimeoutMs,
      latestStartSeconds: rotationLatestStartSeconds,
    }))

/** Returns the jobs of the long tier that CI adds in a rotation. */
export function rotationJobs(rotation: number): Job[] {
  const jobs = rotatingJobs()
  const seconds = new Map(jobs.map(({ name }) => [name, recordedSeconds[name] ?? maxPartSeconds]))
  const names = filesOfRotation(seconds, rotation)
  return jobs.filter(({ name }) => names.includes(name))
}

/**
 * `npm test -- --ci`: everything but the `long` folder, on both ingress engines.
 *
 * @param rotation - Selects a part of the long tier; see `rotation.ts`. Null adds none.
 */
export function ciPlan(isSelected: Filter, rotation: number | null): Plan {
  const files = allFiles.filter(isSelected)
  const env = rotation === null ? {} : { MESH_ROTATION: String(rotation) }
  const scenarios = jobsOf(files, 'e2e').flatMap((job) => onEnginesOfCi({ ...job, env }))
  const shorter = (kind: Kind): Job[] => inBatches(jobsOf(files, kind).flatMap(onEnginesOfCi))
  const rotating = rotation === null ? [] : rotationJobs(rotation)
  const long = rotating.filter((job) => job.files.every(isSelected))
  const others = scenarios.filter((job) => !needsBothCores(job))
  return [
    [
      { jobs: scenarios.filter(needsBothCores), concurrency: 1 },
      computeLane(files, { MESH_SIM_CPU_SECONDS: '15' }),
    ],
    [
      { jobs: [...slowestFirst(others), ...shorter('unit')], concurrency: 2 },
      { jobs: [...long, ...slowestFirst(shorter('integration'))], concurrency: 1 },
    ],
  ]
}

const fuzzFiles = allFiles.filter((file) => file.startsWith('test/fuzz/'))

/** `npm run test:long`. Tests of the `long` folder measure the machine, so each runs alone. */
export function longPlan(seed: string, isSelected: Filter): Plan {
  const env = {
    MESH_SEED: seed,
    MESH_SIM_CPU_SECONDS: '120',
    MESH_SIM_CONTROL_SEEDS: '30',
    MESH_SIM_HOSTILE_SEEDS: '100',
    MESH_SIM_ADDRESS_SEEDS: '300',
    MESH_FUZZ_INPUTS: '100000',
  }
  const jobs = (files: readonly string[]): Job[] => longJobsOf(files.filter(isSelected), env)
  const simulations = ['raft', 'control', 'hostile'].map((name) => `test/sim/${name}.test.ts`)
  const computed = [...simulations, ...fuzzFiles]
  const alone = [...longFiles, ...slowOnBothEngines]
  return [[{ jobs: jobs(computed), concurrency: 2 }], [{ jobs: jobs(alone), concurrency: 1 }]]
}

/** By name: the files of a soak test, and the settings that make them run for up to an hour. */
const soaks: Readonly<Record<string, readonly [files: readonly string[], env: Env]>> = {
  linearizable: [['test/long/linearizable.test.ts'], { MESH_LINEARIZABLE_OPERATIONS: '100000' }],
  membership: [
    ['test/long/membership-stress.test.ts'],
    { MESH_STRESS_NODES: '50', MESH_STRESS_SECONDS: '300' },
  ],
  churn: [['test/long/membership-stress.test.ts'], { MESH_STRESS_SECONDS: '3600' }],
  lossy: [['test/long/lossy-link.test.ts'], { MESH_LOSSY_SECONDS: '1800' }],
  drain: [['test/long/drain.test.ts'], { MESH_DRAIN_REQUESTS: '200000' }],
  fuzz: [fuzzFiles, { MESH_FUZZ_INPUTS: '10000000' }],
  ring: [
    ['test/src/platform/io/chaos.test.ts', 'test/long/ring-soak.test.ts'],
    { MESH_RING_CLIENTS: '300000', MESH_RING_SECONDS: '600' },
  ],
  deploys: [
    ['test/long/memory/deploy-rounds.test.ts'],
    { MESH_DEPLOY_ROUNDS: '1000', MESH_DEPLOY_REST_SECONDS: '130' },
  ],
  containers: [
    [
      'test/long/docker-leak.test.ts',
      'test/src/node/containers/process/process-engine-leak.test.ts',
    ],
    { MESH_LEAK_ROUNDS: '1000' },
  ],
}

/**
 * `npm run test:long -- --soak NAME`; the name `all` selects every soak test.
 *
 * @throws Error if a name is unknown.
 */
export function soakPlan(names: readonly string[], seed: string): Plan {
  const known = Object.keys(soaks)
  const jobs = (names.includes('all') ? known : names).flatMap((name) => {
    const soak = soaks[name]
    if (soak === undefined) throw new Error(`no soak test ${name}; try all, ${known.join(', ')}`)
    const [files, env] = soak
    return files.map((file) => jobOf(file, { ...env, MESH_SEED: seed }, 'long'))
  })
  return [[{ jobs, concurrency: 1 }]]
}
