import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ProbeStatus, ServiceSpec } from '#model/docker.ts'
import type { TaskView } from '#model/task.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

const route = { 'mesh.route': 'a.test:80' }

/** A site with two replicas on two nodes, both of which an update is replacing. */
class UpdatingSite extends FakeCluster {
  constructor(next: Partial<ServiceSpec> = {}) {
    super()
    for (const name of ['n1', 'n2']) this.addNode(name)
    this.addService('web', {
      Labels: route,
      Mode: { Replicated: { Replicas: 2 } },
      UpdateConfig: { Order: 'start-first', FailureAction: 'rollback', Parallelism: 2 },
    })
    this.converge()
    this.patchSpec('web', { TaskTemplate: { ContainerSpec: { Image: 'v2' } }, ...next })
    this.pass()
    for (const task of this.waiting) this.report(task, 'starting')
    this.pass()
  }

  get waiting(): TaskView[] {
    return this.runnable.filter(({ spec }) => spec.image === 'v2')
  }

  get asked(): TaskView[] {
    return this.tasks.filter(({ body }) => body.BaselineRequest)
  }

  /** The baselines of each new task. */
  get baselines() {
    return this.waiting.map(({ body }) => body.ProbeRequests?.[0]?.Baselines)
  }

  /** Lets all new tasks report a failed request. */
  fail(status: ProbeStatus, more: { port?: number; isOverdue?: true } = {}): void {
    const failedProbe = { port: 80, status, ...more }
    for (const task of this.waiting) this.patchRecord(task, { failedProbe, err: `got ${status}` })
    this.pass()
  }

  answer(status: ProbeStatus): void {
    const [old = assert.fail()] = this.asked
    this.patchRecord(old, { baseline: { id: old.body.BaselineRequest?.ID ?? '', status } })
    this.pass()
  }
}

test('one old task is asked once for each status, and all new tasks share its answer', () => {
  const site = new UpdatingSite()
  assert.deepEqual([site.asked, site.baselines], [[], [[], []]])

  site.fail(503)
  assert.equal(site.asked.length, 1)
  site.answer(500)
  const first = { NewStatus: 503, OldStatus: 500 }
  assert.deepEqual([site.asked, site.baselines], [[], [[first], [first]]])

  // The old task's record still has its 500, which must not excuse the next status.
  site.fail(500)
  site.pass()
  assert.deepEqual(site.baselines[0], [first])
  site.answer(200)
  site.fail(503)
  assert.deepEqual(site.asked, [])
  assert.deepEqual(site.baselines[0], [first, { NewStatus: 500, OldStatus: 200 }])
})

test('an old task is also asked if a new task does not respond', () => {
  const site = new UpdatingSite()
  site.fail('no-response')
  site.answer('no-response')
  assert.deepEqual(site.baselines[0], [{ NewStatus: 'no-response', OldStatus: 'no-response' }])
})

test('an old task is asked at its own port', () => {
  const site = new UpdatingSite({ Labels: { 'mesh.route': 'a.test:81' } })
  site.fail(404, { port: 81 })
  assert.equal(site.asked[0]?.body.BaselineRequest?.OldPort, 80)
})

test('another old task is asked if the first ends', () => {
  const site = new UpdatingSite()
  site.fail(404)
  const [first = assert.fail()] = site.asked
  site.report(first, 'failed')
  site.pass()
  assert.deepEqual(site.baselines, [[], []])
  assert.equal(site.asked.length, 1)
  assert.notEqual(site.asked[0]?.id, first.id)
})

for (const [name, silence] of Object.entries<(site: UpdatingSite) => void>({
  'no old task runs': (site) => {
    for (const task of site.running) site.report(task, 'failed')
  },
  'the old task stays silent': (site) => {
    site.fail(404)
    site.advance(70_000)
  },
})) {
  test(`the baseline has no old status if ${name}`, () => {
    const site = new UpdatingSite()
    silence(site)
    site.fail(404)
    assert.deepEqual([site.asked, site.baselines[0]], [[], [{ NewStatus: 404 }]])
  })
}

test('an overdue task fails the update, unless the service sets a deadline', () => {
  const site = new UpdatingSite()
  site.fail(404, { isOverdue: true })
  const { State, Message = '' } = site.service('web').updateStatus ?? {}
  assert.match(State ?? '', /^rollback/)
  assert.match(Message, /was refused for 60 s .*mesh\.update\.deadline.*: got 404$/)
  site.converge()
  assert.deepEqual(site.asked, [])

  const patient = new UpdatingSite({ Labels: { ...route, 'mesh.update.deadline': '5m' } })
  patient.fail(404, { isOverdue: true })
  assert.equal(patient.service('web').updateStatus?.State, 'updating')
})
