// The CPU time to create, assign and commit many tasks.
import { SeededRandom } from '#mesh/base/random.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { typedBody } from '#model/catalog-object.ts'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { Reconciler } from '#manager/orchestrator/reconcile.ts'
import { LargeCluster, threadCpuMs } from '#test/sim/control/large-cluster.ts'
import { formatNumber, quantile, type Result } from '../result.ts'

const size = { nodes: 1000, services: 640, replicas: 100 }
const maxCpuMs = 90_000

/** Schedules 64,000 tasks on 1,000 nodes. */
export function measureScheduling(): Result[] {
  const cluster = new LargeCluster(size)
  const reconciler = new Reconciler()
  const random = new SeededRandom(1)
  const passMs: number[] = []
  const wanted = size.services * size.replicas
  const startMs = threadCpuMs()
  let tasks = 0
  for (let nowMs = Date.now(); tasks < wanted && threadCpuMs() - startMs < maxCpuMs; nowMs += 10) {
    const beforeMs = threadCpuMs()
    const input = { view: cluster.view, nowMs, random, state: initialLeaderState }
    const { changes, hasMoreWork } = reconciler.pass(input)
    passMs.push(threadCpuMs() - beforeMs)
    if (changes.length === 0 && !hasMoreWork) break
    if (cluster.commit(changes, nowMs).kind === 'refused') throw new Error('a pass was refused')
    tasks += changes.filter(createsAssignedTask).length
  }
  if (tasks !== wanted) throw new Error(`only ${tasks} tasks were assigned`)

  const name = `schedule ${tasks} tasks on ${size.nodes} nodes`
  return [
    { name, value: threadCpuMs() - startMs, unit: 'ms of CPU' },
    {
      name: `${name}, longest pass`,
      value: quantile(passMs, 1),
      unit: 'ms of CPU',
      spread: `median ${formatNumber(quantile(passMs, 0.5))}`,
    },
  ]
}

const createsAssignedTask = (change: Change): boolean =>
  change.kind === 'create' && typedBody('task', change.object).NodeID !== undefined
