// The CPU time to create, assign and commit many tasks, against that of an earlier commit.
import { execFileSync } from 'node:child_process'
import { symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { SeededRandom, type Random } from '#mesh/base/random.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { typedBody } from '#model/catalog-object.ts'
import type { ClusterView } from '#model/observed.ts'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { Reconciler } from '#manager/orchestrator/reconcile.ts'
import { productRoot } from '#platform/runtime/paths.ts'
import { LargeCluster, threadCpuMs, type ClusterSize } from '#test/sim/control/large-cluster.ts'
import { Sandbox } from '../ingress/sandbox.ts'
import { formatNumber, quantile, type Result } from '../result.ts'
import { printProgress } from '../run-benchmarks.ts'
import { baselineCommit } from '../requirements.ts'

/** The baseline is stopped after this much CPU time, and the ratio is then a lower bound. */
const maxCpuMs = 90_000

interface PassInput {
  readonly view: ClusterView
  readonly nowMs: number
  readonly random: Random
}

type Pass = (input: PassInput) => {
  readonly changes: readonly Change[]
  readonly hasMoreWork?: boolean
}

/** Schedules 64,000 tasks on 1,000 nodes. Both versions commit to the current catalog. */
export async function* measureScheduling(
  size: ClusterSize = { nodes: 1000, services: 640, replicas: 100 },
): AsyncIterable<Result> {
  const reconciler = new Reconciler()
  const ours = schedule(size, (input) => reconciler.pass({ ...input, state: initialLeaderState }))
  if (ours.tasks !== size.services * size.replicas) {
    throw new Error(`only ${ours.tasks} tasks were assigned`)
  }
  const name = `schedule ${ours.tasks} tasks on ${size.nodes} nodes`
  yield* [
    { name, value: ours.cpuMs, unit: 'ms of CPU' },
    {
      name: `${name}, longest pass`,
      value: quantile(ours.passMs, 1),
      unit: 'ms of CPU',
      spread: `median ${formatNumber(quantile(ours.passMs, 0.5))}`,
    },
  ]
  await using sandbox = new Sandbox()
  const baseline = await loadBaseline(sandbox.folder)
  printProgress(`scheduling with ${baselineCommit}`)
  const theirs = schedule(size, baseline)
  const spread = `${baselineCommit} assigned ${theirs.tasks} in ${formatNumber(theirs.cpuMs)} ms`
  const value = theirs.cpuMs / ours.cpuMs
  yield { name, value, unit: '× faster', target: { atLeast: 40 }, spread }
}

function schedule(
  size: ClusterSize,
  pass: Pass,
): { tasks: number; cpuMs: number; passMs: number[] } {
  const cluster = new LargeCluster(size)
  const random = new SeededRandom(1)
  const passMs: number[] = []
  const wanted = size.services * size.replicas
  const startMs = threadCpuMs()
  let tasks = 0
  for (let nowMs = Date.now(); tasks < wanted && threadCpuMs() - startMs < maxCpuMs; nowMs += 10) {
    const beforeMs = threadCpuMs()
    const { changes, hasMoreWork = false } = pass({ view: cluster.view, nowMs, random })
    passMs.push(threadCpuMs() - beforeMs)
    if (changes.length === 0 && !hasMoreWork) break
    if (cluster.commit(changes, nowMs).kind === 'refused') throw new Error('a pass was refused')
    tasks += changes.filter(createsAssignedTask).length
  }
  return { tasks, cpuMs: threadCpuMs() - startMs, passMs }
}

const createsAssignedTask = (change: Change): boolean =>
  change.kind === 'create' && typedBody('task', change.object).NodeID !== undefined

async function loadBaseline(folder: string): Promise<Pass> {
  const archive = join(folder, 'baseline.tar')
  execFileSync('git', ['archive', '-o', archive, baselineCommit, 'mesh', 'src', 'package.json'], {
    cwd: productRoot,
  })
  execFileSync('tar', ['-xf', archive, '-C', folder])
  symlinkSync(join(productRoot, 'node_modules'), join(folder, 'node_modules'))
  const { emptyMemory: memory } = (await import(join(folder, 'src/orchestrator/memory.ts'))) as {
    emptyMemory: object
  }
  const { reconcile } = (await import(join(folder, 'src/orchestrator/reconcile.ts'))) as {
    reconcile: (input: PassInput & { memory: object }) => ReturnType<Pass>
  }
  return (input) => reconcile({ ...input, memory })
}
