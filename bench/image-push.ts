// The time of `meshctl image push` after a change of 1 MB, against the previous release. Both push the
// same images from one engine, each to a node of its own release.

import { dirname, join } from 'node:path'
import { DaemonCluster, type Daemon } from '#test/support/daemon.ts'
import type { EngineKind } from '#test/support/docker/lan-engine.ts'
import { BuildMachine } from '#test/support/images/build-machine.ts'
import {
  buildPreviousRelease,
  previousDaemon,
  previousVersion,
} from '#test/support/package/previous-release.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { Sandbox } from './ingress/sandbox.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from './result.ts'
import { printProgress, printRound } from './run-benchmarks.ts'

interface PushBenchOptions {
  readonly rounds: number
  readonly megabytes: number
}

/** The seconds of each round: first of this tree, and then of the previous release. */
type PushTimes = readonly (readonly number[])[]

/** No push may be slower than in the previous release. The margin is for noise. */
const target = { atMost: 1.1 }

const stores = { classic: 'current', containerd: 'current-containerd' } as const

/** Measures the pushes from an engine that is kept, and has built the base image itself. */
export function measurePush(options: PushBenchOptions): AsyncIterable<Result> {
  return withEachStore(options, async function* (store, machine, daemons) {
    const name = `1 MB changed in ${options.megabytes} MB, ${store} store`
    // In this push, the classic store compresses the base.
    yield resultOf(`the second push, ${name}`, await timePushes(machine, daemons, 1))

    const times = await timePushes(machine, daemons, options.rounds)
    yield { ...resultOf(`a later push, ${name}`, times), target }
  })
}

/** Measures the first push from a new engine that has pulled the base image, as in a CI job. */
export function measureFirstPush(options: PushBenchOptions): AsyncIterable<Result> {
  return withEachStore(options, async function* (store, machine, daemons) {
    await machine.run('docker', 'push', machine.base)
    const times = await timePushes(machine, daemons, options.rounds, () => machine.renewEngine())
    const name = `a new engine's first push, pulled base of ${options.megabytes} MB, ${store} store`
    yield { ...resultOf(name, times), target }
  })
}

/** Calls `measure` for each image store, once both nodes have the machine's base image. */
async function* withEachStore(
  { megabytes }: PushBenchOptions,
  measure: (store: string, machine: BuildMachine, daemons: Daemon[]) => AsyncIterable<Result>,
): AsyncIterable<Result> {
  await using sandbox = new Sandbox()
  printProgress('building the releases')
  const directory = join(sandbox.folder, 'release')
  await buildRelease({ directory })
  await buildPreviousRelease()

  for (const [store, kind] of Object.entries<EngineKind>(stores)) {
    await using scope = new AsyncDisposableStack()
    const machine = scope.use(new BuildMachine(kind))
    await machine.start()
    const daemons: Daemon[] = []
    for (const program of [join(directory, 'bin/meshd'), previousDaemon]) {
      daemons.push(await scope.use(new DaemonCluster()).startNode('manager', { program }))
    }

    printProgress(`building the base image in the ${store} store`)
    await machine.build(machine.base, 'busybox', megabytes)
    yield resultOf(
      `a push to an empty cluster, ${store} store`,
      await timePushes(machine, daemons, 1),
    )
    yield* measure(store, machine, daemons)
  }
}

/** In each round, builds an image with a new layer, and pushes the image to each node. */
async function timePushes(
  machine: BuildMachine,
  daemons: readonly Daemon[],
  rounds: number,
  beforeBuild?: () => Promise<void>,
): Promise<PushTimes> {
  const times = daemons.map((): number[] => [])
  for (let round = 1; round <= rounds; round++) {
    if (rounds > 1) printRound(round, rounds)
    await beforeBuild?.()
    await machine.build('app', machine.base, 1)

    for (const [at, { program, socketPath }] of daemons.entries()) {
      const meshctl = join(dirname(program), 'meshctl')
      // Otherwise a side would wait for the writes of the build, or of the other side.
      await machine.run('sync', '--file-system', machine.dir)
      const startedMs = performance.now()
      await machine.run(meshctl, '-H', `unix://${socketPath}`, 'image', 'push', 'app')
      times[at]?.push((performance.now() - startedMs) / 1000)
    }
  }
  return times
}

function resultOf(name: string, [ours = [], theirs = []]: PushTimes): Result {
  const ratios = ratiosOf(ours, theirs)
  const medians = [ours, theirs].map((all) => formatNumber(quantile(all, 0.5)))
  const spread = `${medians.join(' against ')} s; ${formatSpread(ratios)}`
  return { name, value: quantile(ratios, 0.5), unit: `of ${previousVersion}`, spread }
}
