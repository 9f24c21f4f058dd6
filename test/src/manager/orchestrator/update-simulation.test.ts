import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom, type Random } from '#mesh/base/random.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { nodeById } from '#model/node.ts'
import { isPresent, presenceOf } from '#model/observed.ts'
import type { TaskView } from '#model/task.ts'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const names = ['n1', 'n2', 'n3', 'n4']
const images = ['v1', 'v2', 'v3', 'broken']
/** The number of tasks that each service may have above its replica count. */
const surge = { web: 2, db: 0, agent: 1 }
const second = 1e9

const constrained = (image: string): ServiceSpec['TaskTemplate'] => ({
  ContainerSpec: { Image: image },
  RestartPolicy: { Delay: second },
  Placement: { Constraints: ['node.labels.zone!=c'] },
})

/** Four nodes with a start-first, a stop-first and a global service. */
function startCluster(seed: number): FakeCluster {
  const cluster = new FakeCluster(seed)
  cluster.failingImages.add('broken')
  for (const name of names) cluster.addNode(name)
  const TaskTemplate = constrained('v1')
  cluster.addService('web', {
    TaskTemplate,
    Mode: { Replicated: { Replicas: 5 } },
    UpdateConfig: { Order: 'start-first', Parallelism: 2, FailureAction: 'rollback' },
    RollbackConfig: { Order: 'start-first', Parallelism: 2 },
  })
  cluster.addService('db', {
    TaskTemplate,
    Mode: { Replicated: { Replicas: 3 } },
    UpdateConfig: { Order: 'stop-first', Parallelism: 1, Delay: 2 * second, MaxFailureRatio: 0.4 },
  })
  cluster.addService('agent', {
    TaskTemplate,
    Mode: { Global: {} },
    UpdateConfig: { Order: 'start-first', Parallelism: 1, FailureAction: 'continue' },
  })
  cluster.converge()
  return cluster
}

const describeTask = ({
  serviceName,
  slot,
  node,
  spec,
  state,
  desired,
  stopCause,
  body,
}: TaskView): string =>
  `${serviceName}.${slot} ${spec.image} on ${node ?? 'none'}: ${state}/${desired} ${stopCause ?? ''} ${body.IsUpdate ?? ''} ${body.NotBefore ?? ''}`

const oneOf = <T>(random: Random, items: readonly T[]): T => items[random.below(items.length)] as T

/** Applies one random event. At most one node is down at a time. */
function applyRandomEvent(cluster: FakeCluster, random: Random): void {
  const name = oneOf(random, names)
  const away = names.some((one) => !isPresent(presenceOf(cluster.view.observed, idOf(one))))
  const service = oneOf(random, ['web', 'db', 'agent'])
  switch (random.below(9)) {
    case 0:
      return away ? cluster.setMember(name, 'alive') : killNode(cluster, name)
    case 1:
      for (const one of names) cluster.setMember(one, 'alive')
      return
    case 2:
    case 3:
      return cluster.patchSpec(service, { TaskTemplate: constrained(oneOf(random, images)) })
    case 4:
      return cluster.setAvailability(name, oneOf(random, ['active', 'drain', 'active', 'pause']))
    case 5:
      return cluster.setLabels(name, { zone: oneOf(random, ['a', 'b', 'c']) })
    case 6:
      return failOne(cluster, random)
    case 7:
      cluster.leaderState = initialLeaderState
      return
    default:
      return cluster.advance(random.below(30_000))
  }
}

function failOne(cluster: FakeCluster, random: Random): void {
  const task = cluster.running[random.below(Math.max(1, cluster.running.length))]
  if (task?.node && cluster.members.get(task.node)?.state === 'alive') {
    cluster.report(task, 'failed')
  }
}

/** Whether a task runs according to its node. Tasks of a node that was down are not counted. */
const isActuallyRunning = (cluster: FakeCluster, task: TaskView): boolean =>
  cluster.records.get(task.id)?.record.state === 'running' && !cutOff.has(task.id)

/** Tasks whose node was down while they ran. */
const cutOff = new Set<string>()

function killNode(cluster: FakeCluster, name: string): void {
  for (const task of cluster.tasks) if (task.node === idOf(name)) cutOff.add(task.id)
  cluster.setMember(name, 'dead')
}

/** Checks the surge limits, one running task per stop-first slot, and the constraints. */
function assertInvariants(cluster: FakeCluster, where: string): void {
  for (const [name, max] of Object.entries(surge)) {
    // A stop-first successor does not start before its predecessor has ended: they count as one.
    const replaced = new Set(cluster.runnable.map((task) => task.body.StartsAfter))
    const runnable = cluster.runnable.filter(
      (task) => task.serviceName === name && !replaced.has(task.id) && !task.body.IsLost,
    )
    const { mode } = cluster.service(name)
    const desired = mode.kind === 'replicated' ? mode.replicas : names.length
    assert.ok(
      runnable.length <= desired + max,
      `${name} has ${runnable.length} tasks, ${where}\n${runnable.map(describeTask).join('\n')}\n${JSON.stringify(cluster.service(name).updateStatus)}`,
    )
  }
  const slots = new Set<number>()
  for (const task of cluster.tasks.filter(({ serviceName }) => serviceName === 'db')) {
    if (!isActuallyRunning(cluster, task)) continue
    assert.ok(!slots.has(task.slot), `two tasks run in db.${task.slot}, ${where}`)
    slots.add(task.slot)
  }
  for (const task of cluster.runnable) {
    const node = nodeById(cluster.catalog, task.node ?? '')
    if (node?.availability !== 'active') continue
    assert.notEqual(node.labels['zone'], 'c', `${task.serviceName} does not fit, ${where}`)
  }
}

test('keeps the surge and slot limits under updates, drains, failures and leader changes', () => {
  for (let seed = 1; seed <= 60; seed++) {
    const random = new SeededRandom(seed)
    const cluster = startCluster(seed)
    for (let step = 0; step < 60; step++) {
      applyRandomEvent(cluster, random)
      cluster.pass()
      assertInvariants(cluster, `seed ${seed}, step ${step}`)
      const before = cluster.tasks.map(describeTask).join('\n')
      const again = cluster.pass().changes.length
      assert.equal(
        again,
        0,
        `seed ${seed}, step ${step}:\n${before}\n→\n${cluster.tasks.map(describeTask).join('\n')}`,
      )
      if (random.below(3) > 0) cluster.runAgents()
      assertInvariants(cluster, `seed ${seed}, after step ${step}`)
    }
    healAndUpdate(cluster)
    assertConverged(cluster, seed)
  }
})

/** Heals all nodes, updates every service to a working image, and lets the updates finish. */
function healAndUpdate(cluster: FakeCluster): void {
  for (const name of names) {
    cluster.setMember(name, 'alive')
    cluster.setAvailability(name, 'active')
    cluster.setLabels(name, { zone: 'a' })
  }
  for (const name of Object.keys(surge)) {
    cluster.patchSpec(name, { TaskTemplate: constrained('v4') })
  }
  for (let round = 0; round < 60; round++) {
    cluster.converge(100)
    assertInvariants(cluster, 'after healing')
    cluster.advance(5_000)
  }
  cluster.converge(100)
}

function assertConverged(cluster: FakeCluster, seed: number): void {
  for (const name of Object.keys(surge)) {
    const { mode, updateStatus } = cluster.service(name)
    const tasks = cluster.running.filter((task) => task.serviceName === name)
    const desired = mode.kind === 'replicated' ? mode.replicas : names.length
    assert.equal(tasks.length, desired, `${name}, seed ${seed}`)
    assert.ok(
      tasks.every((task) => task.spec.image === 'v4'),
      `${name}, seed ${seed}`,
    )
    // A service that had no task left to replace has no update status.
    assert.equal(updateStatus?.State ?? 'completed', 'completed', `${name}, seed ${seed}`)
  }
  assert.equal(cluster.runnable.length, cluster.running.length, `seed ${seed}`)
}
