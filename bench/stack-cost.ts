// What a stack costs from its first deploy to its removal: against Compose and restic, and against a stack
// of ten times the size. Each service has a small volume.
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { condaProgram } from '#test/support/conda-program.ts'
import { sleep } from '#test/support/daemon.ts'
import { busySeconds } from '#test/support/load/process-cost.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { MeasuredCluster, neverScheduled } from './commands/machines.ts'
import { formatNumber, type Result } from './result.ts'
import { printProgress } from './run-benchmarks.ts'

/** The groups of rows, for `--rows`. */
export const stackRows = ['peers', 'growth'] as const

interface StackCostOptions {
  readonly stackRows: readonly (typeof stackRows)[number][]
  /** The size of the smaller stack. */
  readonly services: number
  /** The rest before a step, and the time after it in which the computer's work still counts for it. */
  readonly seconds: number
}

/** One step in the life of a stack. Its scripts run in the folder of `compose.yaml`, and `$volumes` has the volumes. */
interface StackStep {
  readonly name: string
  readonly script: string
  /** Runs before the step on both sides, and does not count. */
  readonly before?: string
  /** Runs after the step of meshd, and does not count. */
  readonly after?: string
  /** The same step without meshd, and the limit for meshd's cost divided by its cost. */
  readonly peer?: { readonly name: string; readonly script: string; readonly atMost?: number }
  /** The limit for the cost in the larger stack divided by that in the smaller. */
  readonly maxGrowth?: number
}

/** The CPU time of the whole computer for a step, and the time until its command has returned. */
interface StepCost {
  readonly cpuSeconds: number
  readonly elapsedSeconds: number
}

const growthFactor = 10
const maxGrowth = 11

/** Deploys `compose.yaml` as the stack `shop`. */
export const deployScript = '$client stack deploy -q --resolve-image never -c compose.yaml shop'

const compose = (command: string) => ({ name: 'Compose', script: `$compose ${command}` })
const restic = { name: 'one restic run', script: 'restic -q backup $volumes' }
const setVersion = (version: number): string =>
  `sed -i 's/VERSION=.*/VERSION=${version}/' compose.yaml`
const appendRow = (row: string): string =>
  `for file in $volumes/shop_*/_data/rows; do echo ${row} >>$file; done`

const steps: readonly StackStep[] = [
  {
    name: 'a first deploy',
    script: deployScript,
    peer: { ...compose('up -d'), atMost: 1.3 },
    maxGrowth,
  },
  { name: 'a deploy without a change', script: deployScript, peer: compose('up -d') },
  // The first restore point copies every volume, and the next only what has changed.
  {
    name: 'the first change of one service',
    before: setVersion(2),
    script: deployScript,
    peer: compose('up -d'),
  },
  {
    name: 'the next change of one service',
    before: setVersion(3),
    script: deployScript,
    peer: { ...compose('up -d'), atMost: 2.3 },
    maxGrowth: 4,
  },
  {
    name: 'stack rollback --data',
    script: '$client stack rollback --data -q --yes shop',
    maxGrowth,
  },

  // A new target starts the first backups by itself, so adding it is part of the step.
  {
    name: 'a first backup',
    script: `$client backup target add store node:n1 ${neverScheduled}; $client backup run shop`,
    after: '$client backup verify',
    peer: { name: 'restic init and backup', script: `restic -q init; ${restic.script}`, atMost: 7 },
    maxGrowth,
  },
  {
    name: 'a backup in which no volume has changed',
    script: '$client backup run shop',
    peer: { ...restic, atMost: 3 },
    maxGrowth,
  },
  {
    name: 'a backup in which every volume has changed',
    before: appendRow('kept'),
    script: '$client backup run shop',
    peer: { ...restic, atMost: 10 },
    maxGrowth,
  },
  {
    name: 'a restore of the stack',
    before: appendRow('lost'),
    script: '$client volume restore shop --yes',
    after: `for file in $volumes/shop_*/_data/rows; do [ "$(grep -E 'kept|lost' $file)" = kept ]; done`,
    peer: {
      name: "Compose's stop and start, and restic restore",
      script: `$compose stop; restic -q restore latest --target / --include "$volumes/shop_*"; $compose start`,
      atMost: 2,
    },
    maxGrowth,
  },

  {
    name: 'stack stop',
    script: '$client stack stop -q shop',
    peer: { ...compose('stop'), atMost: 2 },
    maxGrowth,
  },
  {
    name: 'stack start',
    script: '$client stack start -q shop',
    peer: { ...compose('start'), atMost: 1.3 },
    maxGrowth,
  },
  {
    name: 'stack rm',
    script: '$client stack rm shop',
    peer: { ...compose('down'), atMost: 2 },
    maxGrowth,
  },
]

/**
 * Returns a stack whose services `s1`, `s2` and so on each serve a volume over HTTP.
 *
 * @param deployOf - Further keys of a service's `deploy`.
 */
export function stackOf(count: number, deployOf?: (number: number) => object): string {
  const numbers = Array.from({ length: count }, (_, at) => at + 1)
  const serviceOf = (number: number) => ({
    image: 'busybox',
    command: ['sh', '-c', 'echo row >>/data/rows; exec httpd -f -h /data'],
    stop_signal: 'SIGKILL',
    restart: 'always',
    environment: number === 1 ? ['VERSION=1'] : [],
    volumes: [`v${number}:/data`],
    deploy: { update_config: { monitor: '1s' }, ...deployOf?.(number) },
  })
  return stringify({
    services: Object.fromEntries(numbers.map((number) => [`s${number}`, serviceOf(number)])),
    volumes: Object.fromEntries(numbers.map((number) => [`v${number}`, {}])),
  })
}

/** Measures each step once for each size, on a new node. */
export async function* measureStackCost(options: StackCostOptions): AsyncIterable<Result> {
  const { stackRows: rows, services, seconds } = options
  if (rows.length === 0) return
  using folder = mkdtempDisposableSync(join(tmpdir(), 'meshd-stack-cost-'))
  await buildRelease({ directory: join(folder.path, 'release') })

  const smaller = new Map<StackStep, StepCost>()
  const size = { count: services, hasPeer: rows.includes('peers'), seconds }
  for await (const { step, ours, theirs } of runSteps(folder.path, size)) {
    smaller.set(step, ours)
    if (step.peer === undefined || theirs === undefined) continue
    const name = `${step.name}, ${services} services`
    yield compare(name, [ours, theirs], step.peer.name, step.peer.atMost)
  }
  if (!rows.includes('growth')) return

  const count = services * growthFactor
  for await (const { step, ours } of runSteps(folder.path, { count, hasPeer: false, seconds })) {
    const costs = [ours, smaller.get(step) as StepCost] as const
    yield compare(`${step.name}, ${count} services`, costs, `${services} services`, step.maxGrowth)
  }
}

/**
 * Yields the cost of each step. The peer takes its turn after meshd, on an engine of its own.
 *
 * @param dir - A scratch folder, with a release in `release`.
 */
async function* runSteps(
  dir: string,
  { count, hasPeer, seconds }: { count: number; hasPeer: boolean; seconds: number },
): AsyncIterable<{ step: StackStep; ours: StepCost; theirs: StepCost | undefined }> {
  await using scope = new AsyncDisposableStack()
  printProgress('starting the machines')
  const node = await MeasuredCluster.ofMeshd(
    join(dir, 'release'),
    join(dir, `ours${count}`),
    scope,
    1,
  )
  const engine = hasPeer ? await MeasuredCluster.ofEngine(join(dir, 'peer'), scope) : null
  writeFileSync(join(node.dir, 'compose.yaml'), stackOf(count))
  if (engine !== null) {
    writeFileSync(join(engine.dir, 'compose.yaml'), stackOf(count))
    engine.setEnv({
      compose: `${await condaProgram('docker-compose')} -p shop`,
      RESTIC_PASSWORD: 'test',
      RESTIC_REPOSITORY: join(engine.dir, 'repository'),
      RESTIC_CACHE_DIR: join(engine.dir, 'cache'),
    })
  }

  for (const step of steps) {
    printProgress(`${step.name}, ${count} services`)
    const ours = await costOf(node, step.script, seconds, step.before)
    if (step.after !== undefined) await node.run(step.after)
    await node.waitForBackups()

    const theirs =
      engine && step.peer && (await costOf(engine, step.peer.script, seconds, step.before))
    yield { step, ours, theirs: theirs ?? undefined }
  }
}

async function costOf(
  side: MeasuredCluster,
  script: string,
  settleSeconds: number,
  before = ':',
): Promise<StepCost> {
  await side.run(before)
  await sleep(settleSeconds * 1000)

  // A sum over processes would lose the time of each container that ends.
  const startSeconds = busySeconds()
  const startedMs = performance.now()
  await side.run(script)
  const elapsedSeconds = (performance.now() - startedMs) / 1000
  await sleep(settleSeconds * 1000)
  return { cpuSeconds: busySeconds() - startSeconds, elapsedSeconds }
}

function compare(
  name: string,
  costs: readonly [ours: StepCost, theirs: StepCost],
  against: string,
  atMost: number | undefined,
): Result {
  const both = (field: keyof StepCost): string =>
    costs.map((cost) => formatNumber(cost[field])).join(' against ')
  return {
    name,
    value: costs[0].cpuSeconds / costs[1].cpuSeconds,
    unit: `× ${against}`,
    ...(atMost !== undefined && { target: { atMost } }),
    spread: `${both('cpuSeconds')} s of CPU; ${both('elapsedSeconds')} s elapsed`,
  }
}
