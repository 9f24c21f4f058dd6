// The CPU time of an ordinary stack's first deploy, change of one service and removal, against Compose. Each service has a small volume.
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { sleep } from '#test/support/daemon.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { busySeconds } from '#test/support/load/process-cost.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { stackOf } from './commands/large-stack.ts'
import { MeasuredCluster } from './commands/machines.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from './result.ts'
import { printProgress, printRound } from './run-benchmarks.ts'

interface StackCostOptions {
  readonly rounds: number
  /** The size of the larger stack. */
  readonly services: number
}

const smallStack = 20

/** The time after a deploy in which the machine's work still counts for it. */
const settleSeconds = 3

const median = (samples: readonly number[]): number => quantile(samples, 0.5)

export async function* measureStackCost({
  rounds,
  services,
}: StackCostOptions): AsyncIterable<Result> {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'meshd-stack-cost-'))
  await using scope = new AsyncDisposableStack()
  const dir = folder.path
  printProgress('building and starting the nodes')
  await buildRelease({ directory: join(dir, 'release') })
  const ours = await MeasuredCluster.ofMeshd(join(dir, 'release'), join(dir, 'ours'), scope, 1)
  const peer = await MeasuredCluster.ofEngine(join(dir, 'peer'), scope)

  const file = join(dir, 'compose.yaml')
  const composeLine = `${await condaProgram('docker-compose')} -p shop -f ${file}`
  const commands = {
    deploy: [
      `$client stack deploy -q --resolve-image never -c ${file} shop`,
      `${composeLine} up -d`,
    ],
    remove: ['$client stack rm shop', `${composeLine} down`],
  }
  let version = 0
  const secondsOf = async (
    side: MeasuredCluster,
    count: number,
    verb: keyof typeof commands = 'deploy',
  ): Promise<number> => {
    writeFileSync(file, stackOf(count, ++version))
    const command = commands[verb][side === ours ? 0 : 1]

    // A sum over processes would lose the time of each container that ends.
    const before = busySeconds()
    await side.run(`${command}; sleep ${settleSeconds}`)
    return busySeconds() - before
  }

  const compareOnce = async (
    name: string,
    verb: keyof typeof commands,
    atMost: number,
  ): Promise<Result> => {
    const ourSeconds = await secondsOf(ours, smallStack, verb)
    const theirSeconds = await secondsOf(peer, smallStack, verb)
    return {
      name: `CPU time of ${name} of ${smallStack} services`,
      value: ourSeconds / theirSeconds,
      unit: '× Compose',
      target: { atMost },
      spread: `${formatNumber(ourSeconds)} against ${formatNumber(theirSeconds)} s`,
    }
  }

  /** Changes a stack, and returns the seconds of each side in each round. The first makes the first copies. */
  const sample = async (count: number, sides: readonly MeasuredCluster[]): Promise<number[][]> => {
    await sleep(settleSeconds * 1000)

    const samples = sides.map((): number[] => [])
    for (let round = 1; round <= rounds; round++) {
      printRound(round, rounds)
      for (const [at, side] of sides.entries()) samples[at]?.push(await secondsOf(side, count))
    }
    return samples
  }

  yield await compareOnce('a first deploy', 'deploy', 1.2)
  const [small = [], compose = []] = await sample(smallStack, [ours, peer])
  const ratios = ratiosOf(small, compose)
  yield {
    name: `CPU time of a deploy that changes one of ${smallStack} services`,
    value: median(ratios),
    unit: '× Compose',
    target: { atMost: 2.3 },
    spread: `${formatNumber(median(small))} against ${formatNumber(median(compose))} s; ${formatSpread(ratios)}`,
  }
  yield await compareOnce('the removal', 'remove', 2)
  if (services <= smallStack) return

  printProgress(`deploying ${services} services`)
  await secondsOf(ours, services)
  const [large = []] = await sample(services, [ours])
  yield {
    name: `the change of one of ${services} services`,
    value: median(large) / median(small),
    unit: `× ${smallStack} services`,
    target: { atMost: 4 },
    spread: `seconds: ${formatSpread(large)}`,
  }
}
