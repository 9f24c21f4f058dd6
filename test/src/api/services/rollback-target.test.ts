import assert from 'node:assert/strict'
import { test } from 'node:test'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import type { UpdateConfig } from '#model/docker.ts'
import { serviceByName, withForcedUpdate, withStopped } from '#model/service.ts'
import { startApi } from '#test/support/api-server.ts'
import { restartService, rollBackService } from '#test/support/api-writes.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

/** A cluster whose service `web` was updated from the image `old` to `good`. The image `crash` fails. */
class UpdatedCluster extends FakeCluster {
  constructor(UpdateConfig: UpdateConfig = { Order: 'start-first', FailureAction: 'rollback' }) {
    super()
    this.failingImages.add('crash')
    this.addNode('n1')
    this.addService('web', { UpdateConfig, TaskTemplate: { ContainerSpec: { Image: 'old' } } })
    this.run(10)
    this.deploy('good', 10)
  }

  /** The images of the current and the previous spec. */
  get images(): (string | undefined)[] {
    const { Spec, PreviousSpec } = this.service('web').body
    return [Spec, PreviousSpec].map((spec) => spec?.TaskTemplate.ContainerSpec.Image)
  }

  /** Lets time pass, with a new leader every second. */
  run(seconds: number): void {
    for (let second = 0; second < seconds; second++) {
      this.leaderState = initialLeaderState
      this.converge()
      this.advance(1000)
    }
  }

  deploy(image: string, seconds = 0): void {
    this.setImage('web', image)
    this.run(seconds)
  }

  setStopped(isStopped: boolean): void {
    this.patchSpec('web', withStopped(this.service('web').body.Spec, isStopped))
    this.run(1)
  }

  restart(seconds = 0): void {
    this.apply(restartService(this, this.service('web').id))
    this.run(seconds)
  }

  rollBack(): void {
    this.apply(rollBackService(this, this.service('web').id))
  }
}

for (const [name, act] of Object.entries<(cluster: UpdatedCluster) => void>({
  'waits for its task': (cluster) => {
    cluster.pass()
    cluster.advance(60_000)
  },
  'has run for less than `monitor`': (cluster) => cluster.run(3),
  'was restarted before it worked': (cluster) => {
    cluster.run(1)
    cluster.restart(1)
  },
  'was stopped before it worked': (cluster) => {
    cluster.run(1)
    cluster.setStopped(true)
  },
})) {
  test(`an update that ${name} does not become the target`, () => {
    const deployed = new UpdatedCluster()
    const rolledBack = new UpdatedCluster()
    for (const cluster of [deployed, rolledBack]) {
      cluster.deploy('bad')
      act(cluster)
    }
    deployed.deploy('next')
    assert.deepEqual(deployed.images, ['next', 'good'])
    rolledBack.rollBack()
    assert.deepEqual(rolledBack.images, ['good', undefined])
  })
}

test('an update that is replaced before the leader sees it does not become the target', () => {
  const cluster = new UpdatedCluster()
  cluster.deploy('bad')
  cluster.deploy('next')
  assert.deepEqual(cluster.images, ['next', 'good'])
})

test('the working task outlasts two failed deploys in a row', () => {
  const cluster = new UpdatedCluster()
  const working = cluster.running
  cluster.deploy('never-listens')
  cluster.pass()
  cluster.deploy('crash', 10)
  assert.deepEqual(cluster.images, ['good', undefined])
  assert.deepEqual(cluster.running, working)
})

test('a crash loop that `continue` has completed does not become the target, also after a scale', () => {
  const cluster = new UpdatedCluster({ FailureAction: 'continue' })
  cluster.deploy('crash', 60)
  assert.equal(cluster.service('web').updateStatus?.State, 'completed')
  cluster.scale('web', 2)
  cluster.deploy('next')
  assert.deepEqual(cluster.images, ['next', 'good'])
})

test('the time after the end of a task does not count towards `monitor`', () => {
  const cluster = new UpdatedCluster({ FailureAction: 'continue' })
  cluster.deploy('bad', 2)
  cluster.failingImages.add('bad')
  cluster.report(cluster.running[0] ?? assert.fail(), 'failed')
  cluster.run(12)
  cluster.deploy('next')
  assert.deepEqual(cluster.images, ['next', 'good'])
})

test('a version that has worked becomes the target, although it crashes now', () => {
  const cluster = new UpdatedCluster()
  cluster.failingImages.add('good')
  cluster.report(cluster.running[0] ?? assert.fail(), 'failed')
  cluster.run(60)
  cluster.deploy('next')
  assert.deepEqual(cluster.images, ['next', 'good'])
})

test('a paused update becomes the target only after its tasks have recovered', () => {
  const targets = [0, 200].map((recoverySeconds) => {
    // The first slot works for longer than `monitor`, and then the second slot fails.
    const cluster = new UpdatedCluster({ Parallelism: 1, Delay: 10e9 })
    cluster.scale('web', 2)
    cluster.run(1)
    cluster.deploy('flaky', 7)
    cluster.failingImages.add('flaky')
    cluster.run(10)
    assert.equal(cluster.service('web').updateStatus?.State, 'paused')

    cluster.failingImages.clear()
    cluster.run(recoverySeconds)
    cluster.deploy('next')
    return cluster.images[1]
  })
  assert.deepEqual(targets, ['good', 'flaky'])
})

test('a scale does not make a failed rollback the target', () => {
  const cluster = new UpdatedCluster()
  cluster.failingImages.add('old')
  cluster.rollBack()
  cluster.run(10)
  cluster.scale('web', 2)
  assert.equal(cluster.service('web').updateStatus?.State, 'rollback_paused')
  assert.deepEqual(cluster.images, ['old', 'good'])
})

/** Returns a cluster whose service `web` has just been created with this image. */
function withFirstImage(Image: string): UpdatedCluster {
  const cluster = new UpdatedCluster()
  const { id, body } = cluster.service('web')
  cluster.remove('service', id)
  cluster.run(1)
  cluster.addService('web', { ...body.Spec, TaskTemplate: { ContainerSpec: { Image } } })
  return cluster
}

for (const seconds of [8, 300]) {
  test(`first versions that each crash for ${seconds} s do not become the target`, () => {
    const cluster = withFirstImage('crash')
    cluster.run(seconds)
    cluster.failingImages.add('crash2')
    cluster.deploy('crash2', seconds)
    assert.deepEqual(cluster.images, ['crash2', undefined])
    assert.equal(cluster.service('web').updateStatus?.State, 'paused')

    cluster.deploy('good', 10)
    assert.deepEqual(cluster.images, ['good', undefined])
    cluster.deploy('next')
    assert.deepEqual(cluster.images, ['next', 'good'])
  })
}

test('a scale does not make a crashing first version the target', () => {
  const cluster = withFirstImage('crash')
  cluster.run(8)
  cluster.scale('web', 2)
  assert.deepEqual(cluster.images, ['crash', undefined])
  cluster.run(8)
  cluster.deploy('good', 10)
  assert.deepEqual(cluster.images, ['good', undefined])
})

test('a scale keeps the target of a paused update whose tasks are not restarted', () => {
  const cluster = new UpdatedCluster({ Order: 'stop-first', FailureAction: 'pause' })
  const RestartPolicy = { Condition: 'none' } as const
  cluster.patchSpec('web', { TaskTemplate: { ContainerSpec: { Image: 'crash' }, RestartPolicy } })
  cluster.run(10)
  assert.deepEqual([cluster.service('web').updateStatus?.State, cluster.runnable], ['paused', []])

  cluster.scale('web', 2)
  assert.deepEqual(cluster.images, ['crash', 'good'])
})

test('a first version whose tasks are rejected, each after 3 s, does not become the target', () => {
  const cluster = withFirstImage('missing')
  for (let attempt = 0; attempt < 3; attempt++) {
    for (let pass = 0; pass < 3; pass++) cluster.pass()
    cluster.advance(3000)
    cluster.report(cluster.runnable[0] ?? assert.fail(), 'rejected')
    cluster.pass()
    cluster.advance(5000)
  }
  cluster.deploy('next')
  assert.deepEqual(cluster.images, ['next', undefined])
})

test('a first version that has not failed becomes the target at once', () => {
  const cluster = withFirstImage('good')
  cluster.run(1)
  cluster.deploy('next')
  assert.deepEqual(cluster.images, ['next', 'good'])
})

test('a first version that has worked becomes the target, although its history has only crashes', () => {
  const cluster = withFirstImage('good')
  cluster.run(1)
  cluster.advance(3_600_000)
  cluster.failingImages.add('good')
  cluster.report(cluster.running[0] ?? assert.fail(), 'failed')
  cluster.run(120)
  cluster.deploy('next')
  assert.deepEqual(cluster.images, ['next', 'good'])
})

test('a rollback keeps the virtual IPs', () => {
  const cluster = new UpdatedCluster()
  const Networks = [{ Target: cluster.addNetwork('back', '10.9.0.0/24') }]
  const deploy = (Image: string) =>
    cluster.patchSpec('web', { TaskTemplate: { ContainerSpec: { Image }, Networks } })
  deploy('good')
  cluster.run(10)
  const { VirtualIPs } = cluster.service('web').body.Endpoint
  assert.equal(VirtualIPs?.length, 1)

  deploy('crash')
  cluster.run(10)
  assert.equal(cluster.service('web').updateStatus?.State, 'rollback_completed')
  assert.deepEqual(cluster.service('web').body.Endpoint.VirtualIPs, VirtualIPs)
})

test('a rollback to a forced spec does not run a scheduled job', () => {
  const cluster = new UpdatedCluster()
  const Labels = { 'mesh.job.schedule': '@yearly' }
  const id = cluster.addService('job', { Labels, Mode: { ReplicatedJob: {} } })
  cluster.patchSpec('job', withForcedUpdate(cluster.service('job').body.Spec))
  const run = cluster.service('job').body.JobStatus?.JobIteration ?? assert.fail()

  for (let count = 0; count < 2; count++) cluster.apply(rollBackService(cluster, id))
  assert.deepEqual(cluster.service('job').body.JobStatus?.JobIteration, run)
})

test('a rollback leaves a service stopped or running as it is', () => {
  const cluster = new UpdatedCluster()
  cluster.setStopped(true)
  cluster.rollBack()
  assert.deepEqual([cluster.images, cluster.service('web').mesh.isStopped], [['old', 'good'], true])
  cluster.run(1)
  cluster.setStopped(false)
  cluster.rollBack()
  assert.deepEqual(
    [cluster.images, cluster.service('web').mesh.isStopped],
    [['good', 'old'], false],
  )
})

for (const seconds of [0, 1, 10]) {
  test(`${seconds} s after two restarts, a rollback and a deploy act as without them`, () => {
    const deployed = new UpdatedCluster()
    const rolledBack = new UpdatedCluster()
    for (const cluster of [deployed, rolledBack, deployed, rolledBack]) cluster.restart(seconds)
    deployed.deploy('next')
    assert.deepEqual(deployed.images, ['next', 'good'])
    rolledBack.rollBack()
    assert.deepEqual(rolledBack.images, ['old', 'good'])
  })
}

for (const canary of [{}, { 'mesh.canary': '10%' }]) {
  test(`a failed restart returns to the running task, with the labels ${JSON.stringify(canary)}`, () => {
    const cluster = new UpdatedCluster()
    cluster.deploy('newer', 1)
    cluster.patchSpec('web', { Labels: { 'mesh.route': 'a.test:80', ...canary } })
    cluster.run(10)
    const working = cluster.running
    cluster.failingImages.add('newer')
    cluster.restart(10)
    assert.equal(cluster.service('web').updateStatus?.State, 'rollback_completed')
    assert.deepEqual(cluster.images, ['newer', 'good'])
    assert.deepEqual(cluster.running, working)
  })
}

for (const [commands, image] of [
  [['stop', 'start', 'restart'], 'good'],
  [['update --force'], 'bad'],
] as const) {
  test(`after meshctl's ${commands.join(', ')}, a rollback returns to the ${image} image`, async () => {
    await using server = await startApi()
    const steps = ['update --image bad', ...commands, 'rollback'].map((it) => `${it} -d web`)
    for (const step of ['create -d --name web --replicas 0 -p 81:80 good', ...steps]) {
      const { code, err } = await meshctl(server.socketPath, ['service', ...step.split(' ')])
      assert.equal(code, 0, err)
    }
    const service = serviceByName(server.mesh.view().catalog, 'web')
    assert.deepEqual([service?.template.image, service?.mesh.isStopped], [`${image}:latest`, false])
  })
}
