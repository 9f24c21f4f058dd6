import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import type { ServiceSpec, UpdateConfig, UpdateState } from '#model/docker.ts'
import { previousSpecOf } from '#model/service.ts'
import type { TaskView } from '#model/task.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const second = 1e9

/** Three nodes that run the service `web` with the image `v1`. */
function running(
  replicas: number,
  update: UpdateConfig = {},
  more: Partial<ServiceSpec> = {},
): FakeCluster {
  const cluster = new FakeCluster()
  for (const name of ['n1', 'n2', 'n3']) cluster.addNode(name)
  cluster.addService('web', {
    Mode: { Replicated: { Replicas: replicas } },
    UpdateConfig: { Parallelism: 1, ...update },
    TaskTemplate: { ContainerSpec: { Image: 'v1' }, RestartPolicy: { Delay: second } },
    ...more,
  })
  cluster.converge()
  return cluster
}

const state = (cluster: FakeCluster): UpdateState | undefined =>
  cluster.service('web').updateStatus?.State

const message = (cluster: FakeCluster): string => cluster.service('web').updateStatus?.Message ?? ''

const runnableOf = (cluster: FakeCluster, image: string): TaskView[] =>
  cluster.runnable.filter((task) => task.spec.image === image)

const runningOf = (cluster: FakeCluster, image: string): number =>
  cluster.running.filter((task) => task.spec.image === image).length

/** Runs passes, agents and the clock until the update has completed or paused. */
function finish(cluster: FakeCluster, limitMs = 120_000): void {
  const endMs = cluster.nowMs + limitMs
  while (cluster.nowMs < endMs) {
    cluster.converge(60)
    const now = state(cluster)
    if (now !== 'updating' && now !== 'rollback_started') return
    cluster.advance(500)
  }
  throw new Error(`still ${state(cluster)}: ${message(cluster)}`)
}

test('stop-first: updates one slot at a time, and starts the new task after the old one ended', () => {
  const cluster = running(3)
  cluster.setImage('web', 'v2')
  cluster.pass()
  assert.equal(state(cluster), 'updating')
  const [fresh, ...others] = runnableOf(cluster, 'v2')
  assert.equal(others.length, 0)
  assert.equal(fresh?.desired, 'ready', 'it is assigned and pulled, but does not start')
  assert.equal(runningOf(cluster, 'v1'), 3, 'the old task runs during the pull')
  cluster.report(fresh, 'ready')
  cluster.pass()
  assert.equal(cluster.task(fresh.id)?.desired, 'ready')
  const old = cluster.tasks.find((task) => task.stopCause === 'updated')
  assert.equal(old?.slot, fresh?.slot)
  assert.ok(old !== undefined)
  cluster.report(old, 'shutdown')
  cluster.pass()
  assert.equal(cluster.task(fresh?.id ?? '')?.desired, 'running')
  assert.equal(runnableOf(cluster, 'v1').length, 2)
  finish(cluster)
  assert.equal(state(cluster), 'completed')
  assert.equal(message(cluster), 'update completed')
  assert.equal(runningOf(cluster, 'v2'), 3)
})

test('start-first: the old task serves until the new one runs', () => {
  const cluster = running(2, { Order: 'start-first' })
  cluster.setImage('web', 'v2')
  cluster.pass()
  assert.equal(runnableOf(cluster, 'v1').length, 2)
  const [fresh] = runnableOf(cluster, 'v2')
  assert.equal(fresh?.desired, 'running')
  assert.ok(fresh !== undefined)
  cluster.report(fresh, 'running')
  cluster.pass()
  assert.deepEqual(
    runnableOf(cluster, 'v1').map((task) => task.slot),
    [1, 2].filter((slot) => slot !== fresh.slot),
  )
  finish(cluster)
  assert.equal(runningOf(cluster, 'v2'), 2)
})

for (const { parallelism, atOnce } of [
  { parallelism: 2, atOnce: 2 },
  { parallelism: 0, atOnce: 5 },
]) {
  test(`parallelism ${parallelism} replaces ${atOnce} of five at once`, () => {
    const cluster = running(5, { Parallelism: parallelism })
    cluster.setImage('web', 'v2')
    cluster.pass()
    assert.equal(runnableOf(cluster, 'v2').length, atOnce)
  })
}

for (const Order of ['stop-first', 'start-first'] as const) {
  test(`${Order}: a parallel update ends evenly spread, whenever it supersedes another`, () => {
    for (let seed = 0; seed < 96; seed++) {
      const cluster = new FakeCluster(seed)
      const random = new SeededRandom(seed)
      const nodes = ['n1', 'n2', 'n3'].map((name) => cluster.addNode(name))
      const Replicas = 3 + random.below(2)
      const Preferences = random.below(2) ? [{ Spread: { SpreadDescriptor: 'node.labels.z' } }] : []
      for (const z of ['n1', 'n2', 'n3']) cluster.setLabels(z, { z })
      cluster.addService('web', {
        Mode: { Replicated: { Replicas } },
        UpdateConfig: { Order, Parallelism: 1 },
        TaskTemplate: { ContainerSpec: { Image: 'v1' }, Placement: { Preferences } },
      })
      cluster.converge()
      cluster.setImage('web', 'v2')
      for (let steps = random.below(4); steps > 0; steps--) {
        cluster.runAgents()
        cluster.pass()
      }
      cluster.patchSpec('web', { UpdateConfig: { Order, Parallelism: 2 * random.below(2) } })
      cluster.setImage('web', 'v3')
      finish(cluster)
      const counts = nodes.map(
        (id) => runnableOf(cluster, 'v3').filter(({ node }) => node === id).length,
      )
      assert.deepEqual(
        counts.toSorted((a, b) => a - b),
        [1, 1, Replicas - 2],
        `seed ${seed}`,
      )
    }
  })
}

test('waits for the delay between slots, and for the monitor period at the end', () => {
  const cluster = running(2, { Delay: 10 * second, Monitor: 3 * second })
  cluster.setImage('web', 'v2')
  cluster.converge()
  assert.equal(runningOf(cluster, 'v2'), 1)
  assert.equal(runnableOf(cluster, 'v1').length, 1)
  assert.equal(cluster.lastPass?.requeueAtMs, cluster.nowMs + 10_000)
  cluster.advance(9_999)
  cluster.converge()
  assert.equal(runnableOf(cluster, 'v1').length, 1)
  cluster.advance(1)
  cluster.converge()
  assert.equal(runningOf(cluster, 'v2'), 2)
  cluster.advance(9_999)
  cluster.converge()
  assert.equal(state(cluster), 'updating')
  cluster.advance(1)
  cluster.converge()
  assert.equal(state(cluster), 'completed')
  assert.ok(cluster.service('web').updateStatus?.CompletedAt !== undefined)
})

test("pauses with Swarm's message if a task ends within the monitor period", () => {
  const cluster = running(3)
  cluster.failingImages.add('v2')
  cluster.setImage('web', 'v2')
  finish(cluster)
  assert.equal(state(cluster), 'paused')
  assert.match(
    message(cluster),
    /^update paused due to failure or early termination of task \w{25}$/,
  )
  assert.equal(runningOf(cluster, 'v1'), 2, 'the others were left alone')
  cluster.advance(600_000)
  cluster.converge()
  assert.equal(runningOf(cluster, 'v1'), 2)
})

test('a task that fails after the monitor period does not fail the update', () => {
  const cluster = running(2, { Delay: 20 * second, Monitor: second })
  cluster.setImage('web', 'v2')
  cluster.converge()
  const [fresh] = runnableOf(cluster, 'v2')
  assert.ok(fresh !== undefined)
  cluster.advance(1500)
  cluster.report(fresh, 'failed')
  finish(cluster)
  assert.equal(state(cluster), 'completed')
})

test('rolls a failed update back, and drops the previous spec', () => {
  const cluster = running(3, { FailureAction: 'rollback' })
  cluster.failingImages.add('v2')
  cluster.setImage('web', 'v2')
  finish(cluster)
  assert.equal(state(cluster), 'rollback_completed')
  assert.match(
    message(cluster),
    /^rollback completed: update rolled back due to failure or early t/,
  )
  assert.equal(runningOf(cluster, 'v1'), 3)
  assert.equal(cluster.runnable.length, 3)
  assert.equal(cluster.service('web').body.PreviousSpec, undefined)
})

test('an engine restart that stops a new task delays the update and does not fail it', () => {
  const cluster = running(3, { FailureAction: 'rollback', Delay: 4 * second })
  cluster.setImage('web', 'v2')
  cluster.converge()
  const [fresh] = runnableOf(cluster, 'v2')
  assert.ok(fresh !== undefined)
  cluster.report(fresh, 'failed', 'the engine has stopped', 'interrupted')
  cluster.converge()
  assert.equal(runningOf(cluster, 'v1'), 2)
  finish(cluster)
  assert.equal(state(cluster), 'completed')
  assert.equal(runningOf(cluster, 'v2'), 3)
})

test('a rollback that fails pauses and is never rolled back', () => {
  const cluster = running(3, { FailureAction: 'rollback' })
  cluster.failingImages.add('v1').add('v2')
  cluster.setImage('web', 'v2')
  finish(cluster)
  assert.equal(state(cluster), 'rollback_paused')
  assert.match(message(cluster), /^rollback paused due to failure or early termination of task/)
})

test('a rolled-back update stays so when the task that it left running ends', () => {
  const cluster = running(1, { Order: 'start-first', FailureAction: 'rollback' })
  const [old = assert.fail()] = cluster.running
  cluster.failingImages.add('v2')
  cluster.setImage('web', 'v2')
  finish(cluster)
  assert.deepEqual([state(cluster), cluster.running], ['rollback_completed', [old]])

  cluster.setMember(['n1', 'n2', 'n3'].find((it) => idOf(it) === old.node) ?? '', 'dead')
  for (let step = 0; step < 3; step++) {
    cluster.converge()
    assert.equal(state(cluster), 'rollback_completed')
    cluster.advance(15_000)
  }
  assert.notEqual(cluster.runnable[0]?.node, old.node)
})

test('the failure action continue completes the update despite failures', () => {
  const cluster = running(3, { FailureAction: 'continue' })
  cluster.failingImages.add('v2')
  cluster.setImage('web', 'v2')
  finish(cluster)
  assert.equal(state(cluster), 'completed')
  assert.equal(runnableOf(cluster, 'v1').length, 0)
})

test('a tolerated share of failures does not stop an update', () => {
  for (const { ratio, ends } of [
    { ratio: 0.25, ends: 'completed' },
    { ratio: 0.2, ends: 'paused' },
  ] as const) {
    const cluster = running(4, { MaxFailureRatio: ratio, Monitor: second })
    cluster.setImage('web', 'v2')
    cluster.converge()
    const [fresh] = runnableOf(cluster, 'v2')
    assert.ok(fresh !== undefined)
    cluster.report(fresh, 'failed')
    finish(cluster)
    assert.equal(state(cluster), ends, `ratio ${ratio}`)
  }
})

test('pauses once the failed slots exceed the maximum failure ratio', () => {
  const cluster = running(4, { MaxFailureRatio: 0.3, Parallelism: 1 })
  cluster.failingImages.add('v2')
  cluster.setImage('web', 'v2')
  finish(cluster)
  assert.equal(state(cluster), 'paused')
  const failed = cluster.tasks.filter((task) => task.body.IsUpdate === true && task.hasEnded)
  assert.equal(failed.length, 2)
})

const unschedulable: Partial<ServiceSpec> = {
  TaskTemplate: {
    ContainerSpec: { Image: 'v2' },
    Resources: { Reservations: { MemoryBytes: 2 ** 50 } },
  },
}

for (const order of ['stop-first', 'start-first'] as const) {
  test(`an update that makes no progress is rolled back after its deadline, ${order}`, () => {
    const cluster = running(2, { FailureAction: 'rollback', Order: order })
    cluster.patchSpec('web', { ...unschedulable, Labels: { 'mesh.update.deadline': '30s' } })
    cluster.converge()
    assert.equal(cluster.lastPass?.requeueAtMs, cluster.nowMs + 30_000)
    cluster.advance(29_999)
    cluster.converge()
    assert.equal(state(cluster), 'updating')
    cluster.advance(1)
    cluster.pass()
    assert.match(state(cluster) ?? '', /^rollback_/)
    assert.match(message(cluster), /did not run in time: no suitable node \(insufficient memory/)
    finish(cluster)
    assert.equal(state(cluster), 'rollback_completed')
    assert.equal(runningOf(cluster, 'v1'), 2)
  })
}

test('without a label the deadline is ten minutes', () => {
  const cluster = running(1)
  cluster.patchSpec('web', unschedulable)
  cluster.converge()
  cluster.advance(599_999)
  cluster.converge()
  assert.equal(state(cluster), 'updating')
  cluster.advance(1)
  cluster.converge()
  assert.equal(state(cluster), 'paused')
})

test('a new update replaces a paused one and continues from the mixed state', () => {
  const cluster = running(3)
  cluster.failingImages.add('v2')
  cluster.setImage('web', 'v2')
  finish(cluster)
  assert.equal(state(cluster), 'paused')
  cluster.setImage('web', 'v3')
  finish(cluster)
  assert.equal(state(cluster), 'completed')
  assert.equal(runningOf(cluster, 'v3'), 3)
  assert.equal(cluster.runnable.length, 3)
})

test('reverting the spec keeps the tasks that were not replaced yet', () => {
  const cluster = running(3, { Delay: second })
  const kept = new Set(cluster.running.map((task) => task.id))
  cluster.setImage('web', 'v2')
  cluster.converge()
  cluster.setImage('web', 'v1')
  finish(cluster)
  assert.equal(cluster.running.filter((task) => kept.has(task.id)).length, 2)
})

const harmless: readonly (readonly [string, Partial<ServiceSpec>])[] = [
  ['replicas', { Mode: { Replicated: { Replicas: 4 } } }],
  ['labels', { Labels: { a: 'b' } }],
  ['the update settings', { UpdateConfig: { Parallelism: 7 } }],
  [
    'a published port for an open target',
    { EndpointSpec: { Ports: [port(8080, 80), port(9090, 80)] } },
  ],
  ['fewer ports', { EndpointSpec: { Ports: [] } }],
  ['a constraint that holds', template({ Placement: { Constraints: ['node.role==worker'] } })],
  ['the restart policy', template({ RestartPolicy: { Condition: 'none' } })],
  ['the tag that docker adds', { TaskTemplate: { ContainerSpec: { Image: 'v1:latest' } } }],
  ['explicit defaults', template({ Resources: { Limits: {} }, ForceUpdate: 0 })],
]

function port(published: number, target: number): { PublishedPort: number; TargetPort: number } {
  return { PublishedPort: published, TargetPort: target }
}

function template(more: Partial<ServiceSpec['TaskTemplate']>): Partial<ServiceSpec> {
  return { TaskTemplate: { ContainerSpec: { Image: 'v1' }, ...more } }
}

for (const [what, change] of harmless) {
  test(`changing ${what} restarts nothing`, () => {
    const cluster = running(3, {}, { EndpointSpec: { Ports: [port(8080, 80)] } })
    const before = cluster.running.map((task) => task.id)
    cluster.patchSpec('web', change)
    cluster.converge()
    for (const id of before) assert.equal(cluster.task(id)?.desired, 'running')
    assert.equal(state(cluster), undefined)
    assert.deepEqual(cluster.pass().changes, [])
  })
}

const replacing: readonly (readonly [string, Partial<ServiceSpec>])[] = [
  ['ForceUpdate', template({ ForceUpdate: 1 })],
  ['a limit', template({ Resources: { Limits: { NanoCPUs: 1e9 } } })],
  ['a new target port', { EndpointSpec: { Ports: [port(8080, 80), port(8081, 81)] } }],
  ['an empty label', { TaskTemplate: { ContainerSpec: { Image: 'v1', Labels: { a: '' } } } }],
  ['an empty argument', { TaskTemplate: { ContainerSpec: { Image: 'v1', Args: [''] } } }],
]

for (const [what, change] of replacing) {
  test(`changing ${what} replaces every task`, () => {
    const cluster = running(2, {}, { EndpointSpec: { Ports: [port(8080, 80)] } })
    const before = cluster.running.map((task) => task.id)
    cluster.patchSpec('web', change)
    finish(cluster)
    assert.equal(state(cluster), 'completed')
    for (const id of before) assert.notEqual(cluster.task(id)?.desired, 'running')
  })
}

test('a constraint that some nodes do not satisfy moves their tasks one by one', () => {
  const cluster = running(3)
  cluster.setLabels('n1', { zone: 'a' })
  cluster.converge()
  cluster.patchSpec('web', template({ Placement: { Constraints: ['node.labels.zone==a'] } }))
  cluster.pass()
  cluster.runAgents()
  cluster.pass()
  assert.equal(cluster.tasks.filter((task) => task.stopCause === 'updated').length, 1)
  finish(cluster)
  assert.ok(cluster.running.every((task) => task.node === idOf('n1')))
})

test('a start-first successor does not count against the maximum replicas per node', () => {
  const cluster = running(3, { Order: 'start-first' }, template({ Placement: { MaxReplicas: 1 } }))
  cluster.patchSpec('web', {
    TaskTemplate: { ContainerSpec: { Image: 'v2' }, Placement: { MaxReplicas: 1 } },
  })
  finish(cluster)
  assert.equal(runningOf(cluster, 'v2'), 3)
  assert.equal(new Set(cluster.running.map((task) => task.node)).size, 3)
})

for (const order of ['stop-first', 'start-first'] as const) {
  test(`a global service is updated node by node, ${order}`, () => {
    const cluster = running(0, { Order: order }, { Mode: { Global: {} } })
    assert.equal(cluster.running.length, 3)
    cluster.setImage('web', 'v2')
    cluster.pass()
    assert.equal(runnableOf(cluster, 'v2').length, 1)
    cluster.report(runnableOf(cluster, 'v2')[0] ?? assert.fail(), 'ready')
    cluster.pass()
    assert.equal(runnableOf(cluster, 'v1').length, order === 'stop-first' ? 2 : 3)
    finish(cluster)
    assert.equal(state(cluster), 'completed')
    assert.equal(runningOf(cluster, 'v2'), 3)
    assert.equal(new Set(cluster.running.map((task) => task.node)).size, 3)
  })
}

test('updates a global service whose nodes have no capacity for a second task', () => {
  const Resources = { Reservations: { MemoryBytes: 5 * 2 ** 30 } }
  const cluster = running(0, {}, { Mode: { Global: {} }, ...template({ Resources }) })
  cluster.patchSpec('web', { TaskTemplate: { ContainerSpec: { Image: 'v2' }, Resources } })
  finish(cluster)
  assert.equal(runningOf(cluster, 'v2'), 3)
})

test('a paused node keeps its task of a global service until it is active again', () => {
  const cluster = running(0, {}, { Mode: { Global: {} } })
  cluster.setAvailability('n2', 'pause')
  cluster.setImage('web', 'v2')
  finish(cluster)
  assert.equal(state(cluster), 'completed')
  assert.deepEqual(
    runnableOf(cluster, 'v1').map((task) => task.node),
    [idOf('n2')],
  )
  cluster.setAvailability('n2', 'active')
  finish(cluster)
  assert.equal(runningOf(cluster, 'v2'), 3)
})

test('a drain moves as many tasks at a time as the update parallelism allows', () => {
  const cluster = running(6, { Parallelism: 2, Order: 'start-first' })
  cluster.setAvailability('n1', 'drain')
  cluster.pass()
  assert.equal(cluster.runnable.length, 8)
  cluster.converge()
  assert.equal(cluster.runnable.length, 6)
  assert.ok(cluster.running.every((task) => task.node !== idOf('n1')))
})

test('a task whose node lost the label is rejected and replaced where it fits', () => {
  const cluster = running(1, {}, template({ Placement: { Constraints: ['node.labels.zone==a'] } }))
  const [waiting] = cluster.runnable
  assert.equal(waiting?.state, 'pending')
  cluster.setLabels('n1', { zone: 'a' })
  cluster.converge()
  assert.equal(cluster.running[0]?.node, idOf('n1'), 'placed as soon as it fits')
  cluster.setLabels('n1', {})
  cluster.setLabels('n2', { zone: 'a' })
  cluster.converge()
  assert.equal(cluster.running[0]?.node, idOf('n2'))
  const rejected = cluster.tasks.find((task) => task.node === idOf('n1'))
  assert.equal(rejected?.state, 'rejected')
  assert.equal(rejected?.body.Status.Err, 'assigned node no longer meets constraints')
})

/** A service whose tasks have failed and are not restarted. */
function createFailedService(
  update: UpdateConfig = {},
  mode: 'replicated' | 'global' = 'replicated',
) {
  const cluster = new FakeCluster()
  for (const name of ['n1', 'n2']) cluster.addNode(name)
  cluster.failingImages.add('v1')
  cluster.addService('web', {
    Mode: mode === 'global' ? { Global: {} } : { Replicated: { Replicas: 2 } },
    UpdateConfig: { Parallelism: 0, Monitor: second, ...update },
    TaskTemplate: { ContainerSpec: { Image: 'v1' }, RestartPolicy: { Condition: 'none' } },
  })
  cluster.converge()
  assert.equal(cluster.runnable.length, 0)
  return cluster
}

for (const mode of ['replicated', 'global'] as const) {
  test(`a fix for a permanently failed ${mode} service runs as a normal update`, () => {
    const cluster = createFailedService({}, mode)
    cluster.setImage('web', 'v2')
    // The monitor period starts with the new tasks, however long ago the old ones failed.
    cluster.advance(3_600_000)
    cluster.converge()
    assert.equal(state(cluster), 'updating')
    assert.equal(cluster.running.length, 2)
    cluster.advance(1_000)
    cluster.converge()
    assert.equal(state(cluster), 'completed')
  })

  test(`a broken fix for a permanently failed ${mode} service pauses the update`, () => {
    const cluster = createFailedService({}, mode)
    cluster.failingImages.add('v2')
    cluster.setImage('web', 'v2')
    cluster.converge()
    assert.equal(state(cluster), 'paused')
  })
}

test('a failed rollback pauses, also if its failure action is rollback', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  const UpdateConfig = { FailureAction: 'rollback' } as const
  const RollbackConfig = { FailureAction: 'rollback' } as const
  cluster.addService('web', { UpdateConfig, RollbackConfig })
  cluster.converge()
  cluster.failingImages.add('nginx').add('broken')
  cluster.setImage('web', 'broken')
  for (let step = 0; step < 30; step++) {
    cluster.advance(1000)
    cluster.converge()
  }
  const { updateStatus, template } = cluster.service('web')
  assert.deepEqual([updateStatus?.State, template.image], ['rollback_paused', 'nginx'])
})

const rollsBack: UpdateConfig = {
  Parallelism: 1,
  FailureAction: 'rollback',
  Monitor: 60 * second,
  Order: 'start-first',
}
const published = (PublishedPort: number, TargetPort = 80) => ({ PublishedPort, TargetPort })

function failNewTask(cluster: FakeCluster): void {
  const task = runnableOf(cluster, 'v2').find(({ body }) => body.IsUpdate)
  assert.ok(task !== undefined)
  cluster.report(task, 'failed')
  finish(cluster)
}

test('writes that replace no task keep the update, and its rollback keeps what they changed', () => {
  const cluster = running(1, rollsBack, {
    Labels: { a: '1' },
    EndpointSpec: { Ports: [published(81)] },
  })
  const TaskTemplate = { ContainerSpec: { Image: 'v2' } }
  const Ports = [published(81), published(82)]
  cluster.patchSpec('web', { TaskTemplate, Labels: { a: '2' }, EndpointSpec: { Ports } })
  // The leader has not seen the update yet.
  cluster.patchSpec('web', {})
  cluster.converge()
  const { UpdateStatus, PreviousSpec } = cluster.service('web').body
  cluster.scale('web', 2)
  cluster.patchSpec('web', { Labels: { a: '2', b: '3' } })
  cluster.patchSpec('web', { EndpointSpec: { Ports: [...Ports, published(83)] } })
  cluster.converge()
  const { body } = cluster.service('web')
  assert.deepEqual([body.UpdateStatus, body.PreviousSpec], [UpdateStatus, PreviousSpec])
  failNewTask(cluster)
  const { Labels, EndpointSpec } = cluster.service('web').body.Spec
  assert.deepEqual(
    [state(cluster), runningOf(cluster, 'v1'), Labels, EndpointSpec?.Ports],
    ['rollback_completed', 2, { a: '1', b: '3' }, [published(81), published(83)]],
  )
})

test('a rollback does not open the only port again, if it was removed during the update', () => {
  const cluster = running(1, rollsBack, { EndpointSpec: { Ports: [published(81)] } })
  cluster.setImage('web', 'v2')
  cluster.converge()
  cluster.patchSpec('web', { EndpointSpec: { Ports: [] } })
  failNewTask(cluster)
  assert.deepEqual([state(cluster), cluster.service('web').ports], ['rollback_completed', []])
})

test('a scale keeps a rollback going, and a write that replaces tasks ends it', () => {
  const cluster = running(1, { ...rollsBack, Order: 'stop-first' })
  cluster.failingImages.add('v2')
  cluster.setImage('web', 'v2')
  cluster.converge()
  cluster.scale('web', 3)
  cluster.converge()
  assert.deepEqual([state(cluster), runningOf(cluster, 'v1')], ['rollback_started', 3])
  cluster.setImage('web', 'v3')
  const { PreviousSpec, UpdateStatus, Amendment } = cluster.service('web').body
  assert.equal(PreviousSpec?.TaskTemplate.ContainerSpec.Image, 'v1')
  assert.deepEqual([UpdateStatus, Amendment], [undefined, undefined])
})

test('a paused update stays paused after a scale, and an unchanged spec resumes it', () => {
  const cluster = running(3)
  cluster.setImage('web', 'v2')
  cluster.pass()
  failNewTask(cluster)
  cluster.scale('web', 4)
  finish(cluster)
  assert.deepEqual([state(cluster), runningOf(cluster, 'v1')], ['paused', 3])
  cluster.patchSpec('web', {})
  finish(cluster)
  assert.deepEqual([state(cluster), runningOf(cluster, 'v2')], ['completed', 4])
  assert.equal(cluster.service('web').body.PreviousSpec?.TaskTemplate.ContainerSpec.Image, 'v1')
})

test('a paused update stays paused after a new port, and a rollback keeps that port', () => {
  const cluster = running(3, {}, { EndpointSpec: { Ports: [published(81)] } })
  cluster.setImage('web', 'v2')
  cluster.pass()
  failNewTask(cluster)
  const Ports = [published(81), published(82)]
  cluster.patchSpec('web', { EndpointSpec: { Ports } })
  assert.equal(state(cluster), 'paused')
  assert.deepEqual(previousSpecOf(cluster.service('web').body)?.EndpointSpec?.Ports, Ports)
})

test('a paused update that is scaled to zero goes on with its next tasks', () => {
  const cluster = running(3)
  cluster.setImage('web', 'v2')
  cluster.pass()
  failNewTask(cluster)
  cluster.scale('web', 0)
  cluster.converge()
  assert.equal(state(cluster), 'updating')

  cluster.scale('web', 3)
  finish(cluster)
  assert.deepEqual([state(cluster), runningOf(cluster, 'v2')], ['completed', 3])
})

test('a scale ends a paused update once its tasks have recovered', () => {
  const cluster = running(1)
  cluster.setImage('web', 'v2')
  cluster.converge()
  failNewTask(cluster)
  const states = [1000, 60_000].map((ms, at) => {
    cluster.advance(ms)
    cluster.converge()
    cluster.scale('web', 2 + at)
    cluster.converge()
    return state(cluster)
  })
  assert.deepEqual(states, ['paused', undefined])
})

for (const Mode of [{ Replicated: { Replicas: 2 } }, { Global: {} }]) {
  test(`an update goes on after a stop and a start: ${Object.keys(Mode).join()}`, () => {
    const cluster = running(2, rollsBack, { Mode })
    cluster.setImage('web', 'v2')
    for (const Labels of [{}, { 'mesh.stopped': 'true' }, {}]) {
      cluster.patchSpec('web', { Labels })
      cluster.converge()
      assert.equal(state(cluster), 'updating')
    }
    failNewTask(cluster)
    assert.deepEqual([state(cluster), runningOf(cluster, 'v2')], ['rollback_completed', 0])
  })
}

const onePerNode = {
  TaskTemplate: { ContainerSpec: { Image: 'v1' }, Placement: { MaxReplicas: 1 } },
}

function loseFirstNode(cluster: FakeCluster): FakeCluster {
  cluster.setMember('n1', 'dead')
  cluster.converge()
  cluster.advance(15_000)
  cluster.converge()
  return cluster
}

for (const [name, spec] of Object.entries<Partial<ServiceSpec>>({
  'one replica per node': onePerNode,
  'start-first': { ...onePerNode, UpdateConfig: { ...rollsBack, Order: 'start-first' } },
  global: { Mode: { Global: {} } },
  'tasks that wait for their node': { Labels: { 'mesh.reschedule': 'none' } },
})) {
  test(`an update goes on without a lost node, which follows when it returns: ${name}`, () => {
    const cluster = loseFirstNode(running(3, rollsBack, spec))
    cluster.setImage('web', 'v2')
    finish(cluster)
    assert.deepEqual([state(cluster), runningOf(cluster, 'v2')], ['completed', 2])
    cluster.advance(3_600_000)
    cluster.setMember('n1', 'alive')
    finish(cluster)
    assert.deepEqual([state(cluster), runningOf(cluster, 'v2')], ['completed', 3])
    assert.equal(cluster.runnable.length, 3)
  })

  test(`a node that returns late in a slow update does not fail it: ${name}`, () => {
    const UpdateConfig = { ...spec.UpdateConfig, Delay: 3600 * second }
    const cluster = loseFirstNode(running(3, {}, { ...spec, UpdateConfig }))
    cluster.setImage('web', 'v2')
    cluster.converge()
    cluster.advance(1_800_000)
    cluster.setMember('n1', 'alive')
    cluster.converge()
    assert.equal(state(cluster), 'updating')
  })
}

test('beside a lost node, a spec that fits nowhere still fails', () => {
  const cluster = loseFirstNode(running(3, {}, onePerNode))
  const before = runningOf(cluster, 'v1')
  const Resources = { Reservations: { MemoryBytes: 2 ** 50 } }
  cluster.patchSpec('web', { TaskTemplate: { ContainerSpec: { Image: 'v2' }, Resources } })
  for (const ms of [0, 1000, 600_000]) {
    cluster.advance(ms)
    cluster.converge()
  }
  assert.deepEqual([state(cluster), runningOf(cluster, 'v1')], ['paused', before])
})

test('an update is not complete while no slot has a node', () => {
  const Placement = { Constraints: ['node.hostname==n1'] }
  const cluster = running(1, {}, { TaskTemplate: { ContainerSpec: { Image: 'v1' }, Placement } })
  loseFirstNode(cluster).setImage('web', 'v2')
  assert.throws(() => finish(cluster, 30_000), /still updating/)
})

test('a canary uses the slots that have a node', () => {
  const cluster = running(3, {}, { ...onePerNode, Labels: { 'mesh.canary': '100%' } })
  loseFirstNode(cluster).setImage('web', 'v2')
  cluster.converge()
  cluster.advance(600_000)
  cluster.converge()
  assert.deepEqual([state(cluster), runningOf(cluster, 'v2')], ['updating', 2])
})
