import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dependsOnLabel } from '#model/dependencies.ts'
import { readSet } from '#model/releases/rollback-target.ts'
import { comparedMembersOf } from '#model/service-deploy.ts'
import { failedStartMessage } from '#model/task.ts'
import { colocatedLabel } from '#model/volumes/mounts.ts'
import { volumesNamed } from '#model/volumes/volume.ts'
import { volumeMount } from '../homes/home-cluster.ts'
import { after, Labels, Shop } from './shop.ts'

/** A shop with a worker, which writes to the uploads too unless it gets other mounts. */
function shopWithWorker(mounts = [volumeMount('uploads', { Target: '/work' })]): Shop {
  const shop = new Shop()
  shop.deploy('worker', { on: 'a', mounts, Labels })
  shop.wait(10_000)
  return shop
}

/** A shop with a job that has run once, and writes to the uploads. */
function shopWithJob(): Shop {
  const shop = new Shop()
  const ContainerSpec = { Image: 'db', Mounts: [volumeMount('uploads', { Target: '/job' })] }
  const TaskTemplate = { ContainerSpec, RestartPolicy: { Condition: 'none' } } as const
  shop.addService('migrate', { Mode: { ReplicatedJob: {} }, Labels, TaskTemplate })
  shop.converge()
  endJob(shop, 'complete')
  return shop
}

function endJob(shop: Shop, state: 'complete' | 'failed'): void {
  shop.report(shop.tasksOf('migrate').at(-1) ?? assert.fail(), state)
  shop.converge()
}

const afterJob = { web: { ...after('migrate'), StopsBefore: ['migrate'] } }
const former = ['db db', 'web db', 'worker db']

for (const failing of ['web', 'worker']) {
  test(`the whole deploy goes back if ${failing} fails, and the data has not changed`, () => {
    const shop = shopWithWorker()
    shop.startRelease({ web: 'v2', worker: 'v2', [failing]: 'bad' })
    shop.converge()
    shop.answer()
    shop.wait(10_000)
    assert.deepEqual(shop.started, former)
    assert.deepEqual(shop.states, { web: 'returned', worker: 'returned', [failing]: 'failed' })
    assert.equal(shop.point.Phase, 'ready', 'no data was replaced')
  })
}

test('a worker on the same data is judged before the former site writes again', () => {
  const shop = shopWithWorker()
  shop.startRelease({ web: 'bad', worker: 'v2' })
  shop.converge()
  shop.answerOnce()
  assert.deepEqual(shop.started, ['db db'])
  assert.deepEqual(
    comparedMembersOf(shop.catalog).map(({ body }) => body.Deploy.Comparison?.IsFinal),
    [true, true],
  )
})

for (const [digest, obstacle] of [
  ['other', /uploads has changed/],
  [null, /cannot tell/],
] as const) {
  test(`no old code starts, and nothing goes back, if the comparison gives ${digest}`, () => {
    const shop = shopWithWorker([])
    shop.startRelease({ web: 'bad', worker: 'v2' })
    shop.converge()
    shop.answer({ web: digest })
    shop.wait(3_600_000)
    assert.deepEqual(shop.states, { web: 'paused', worker: 'completed' })
    assert.match(shop.service('web').body.Deploy?.Obstacle ?? '', obstacle)
    assert.deepEqual(shop.started, ['db db', 'worker v2'])
  })
}

test('a paused site gets no task while its visitors wait for an answer, and then tries again', () => {
  const shop = new Shop()
  shop.startRelease({ web: 'bad' })
  shop.converge()
  shop.answer({ web: 'other' })
  shop.failingImages.clear()
  shop.wait(29_000)
  assert.deepEqual(shop.started, ['db db'])
  shop.wait(6000)
  assert.deepEqual(shop.started, ['db db', 'web bad'])
})

test('a home that does not answer leaves the failed service paused', () => {
  const shop = new Shop()
  shop.startRelease({ web: 'bad' })
  shop.wait(5 * 60_000)
  assert.deepEqual([shop.states, shop.started], [{ web: 'paused' }, ['db db']])
})

test('a write between the first comparison and the stop is found by the final one', () => {
  const shop = shopWithWorker([])
  shop.startRelease({ db: 'v2', worker: 'bad' })
  shop.converge()
  shop.answerOnce()
  shop.answer({ db: 'other' })
  shop.wait(10_000)
  assert.deepEqual(shop.started, ['db v2', 'web db', 'worker db'])
})

test('a database whose data has changed keeps its new version, and its task', () => {
  const shop = shopWithWorker([])
  shop.startRelease({ db: 'v2', worker: 'bad' })
  shop.converge()
  const task = shop.tasksOf('db').at(-1)
  shop.answer({ db: 'other' })
  assert.deepEqual(shop.states, { db: 'stays', worker: 'failed' })
  assert.deepEqual(
    shop
      .tasksOf('db')
      .filter((it) => it.isRunnable)
      .map((it) => it.id),
    [task?.id],
  )
})

test('what the former version wrote after the restore point is no change', () => {
  const shop = shopWithWorker([])
  shop.startRelease({ worker: 'v2', web: 'bad' }, { terms: { web: after('worker') } })
  shop.wait(10_000)
  assert.deepEqual(shop.started, ['db db', 'worker v2'], 'the new task waits for the digest')

  shop.answer({ web: 'uploaded' })
  shop.wait(10_000)
  assert.deepEqual(shop.started, former)
})

test('a service that the deploy has created is stopped, and one whose turn has not come stays as it is', () => {
  const shop = shopWithWorker([])
  const mailer = { Name: 'mailer', Labels, TaskTemplate: { ContainerSpec: { Image: 'v2' } } }
  const { specVersion } = shop.service('worker')
  shop.startRelease({ web: 'bad', mailer, worker: 'v2' }, { terms: { worker: after('web') } })
  shop.converge()
  shop.answer()
  shop.wait(10_000)
  assert.deepEqual([shop.started, shop.service('mailer').mesh.isStopped], [former, true])
  assert.equal(shop.service('worker').specVersion, specVersion)

  shop.startRelease({ mailer: 'v3' })
  assert.equal(shop.service('mailer').template.image, 'v3')
  assert.equal(shop.service('mailer').body.PreviousSpec, undefined)
})

test("a file's failure_action wins, for the service that fails and for the others", () => {
  const paused = shopWithWorker([])
  paused.startRelease(
    { web: 'v2', worker: 'bad' },
    { terms: { worker: { HasFailureAction: true } } },
  )
  paused.wait(10_000)
  assert.deepEqual(paused.states, { web: 'completed', worker: 'paused' })

  const other = shopWithWorker([])
  other.startRelease({ web: 'v2', worker: 'bad' }, { terms: { web: { HasFailureAction: true } } })
  other.wait(10_000)
  assert.deepEqual(other.started, ['db db', 'web v2', 'worker db'])
})

test("another client's update keeps Swarm's rules", () => {
  const shop = shopWithWorker([])
  shop.startRelease({ web: 'v2', worker: 'v2' })
  shop.wait(10_000)
  shop.setImage('worker', 'bad')
  shop.wait(10_000)
  assert.equal(shop.service('worker').updateStatus?.State, 'paused')
  assert.deepEqual([shop.newest.State, shop.service('web').template.image], ['succeeded', 'v2'])
})

test('a script that has run to its end is not run again by a rollback', () => {
  const shop = shopWithWorker([])
  const TaskTemplate = {
    ContainerSpec: { Image: 'db' },
    RestartPolicy: { Condition: 'on-failure' },
  } as const
  shop.addService('import', { Labels, TaskTemplate })
  shop.converge()
  shop.report(shop.tasksOf('import')[0] ?? assert.fail(), 'complete')
  shop.converge()

  shop.startRelease({ import: 'v2', worker: 'bad' })
  shop.wait(10_000)
  assert.deepEqual([shop.states['import'], shop.service('import').template.image], ['stays', 'v2'])
})

const scriptOf = (Image: string) =>
  ({
    Name: 'import',
    Labels,
    TaskTemplate: { ContainerSpec: { Image }, RestartPolicy: { Condition: 'none' } },
  }) as const

for (const isNew of [true, false]) {
  test(`the deploy goes back if ${isNew ? 'a new' : 'an updated'} script fails, which is not run again`, () => {
    const shop = shopWithWorker([])
    if (!isNew) {
      shop.addService('import', scriptOf('db'))
      shop.converge()
      shop.report(shop.tasksOf('import')[0] ?? assert.fail(), 'complete')
    }
    shop.startRelease({ worker: 'v2', import: scriptOf('bad') })
    shop.wait(10_000)
    assert.deepEqual(
      [shop.started, shop.states],
      [former, { worker: 'returned', import: isNew ? 'returned' : 'failed' }],
    )
    assert.equal(shop.tasks.filter((it) => it.serviceName === 'import').length, isNew ? 1 : 2)
  })
}

test('a second failed deploy starts no old code, and every target is still the last whole version', () => {
  const shop = shopWithWorker([])
  shop.startRelease({ web: 'bad', worker: 'v2' })
  shop.wait(6000)
  shop.answer({ web: 'other' })
  const first = shop.point.Id
  shop.startRelease({ web: 'bad2', worker: 'v3' })
  shop.wait(6000)
  const { Comparison } = shop.service('web').body.Deploy ?? {}
  assert.equal(Comparison?.RestorePoint, first, 'the data is compared with that of the old code')
  shop.answer({ web: 'other' })
  assert.match(shop.service('web').body.Deploy?.Obstacle ?? '', /uploads has changed/)

  const before = readSet(shop.catalog, shop.newest, 'Before')
  for (const name of ['web', 'worker']) {
    assert.equal(before.get(name)?.Spec.TaskTemplate.ContainerSpec.Image, 'db')
  }
})

test('a single replica stops before the job on its volume, and starts after it', () => {
  const shop = shopWithJob()
  shop.release({ web: 'v2', migrate: 'v2' }, { terms: afterJob })
  shop.wait(30_000)
  assert.deepEqual(shop.started, ['db db', 'web db'], 'it serves during the first copy')

  shop.finish('copying')
  assert.deepEqual(shop.started, ['db db'], 'the copy is finished after its last write')
  shop.finish('finishing')
  shop.wait(3_600_000)
  assert.deepEqual(shop.started, ['db db', 'migrate v2'])

  endJob(shop, 'complete')
  shop.wait(10_000)
  assert.deepEqual(shop.started, ['db db', 'web v2'])
  assert.deepEqual(shop.states, { web: 'completed', migrate: 'completed' })
})

test('a site stops before its database, and starts after it', () => {
  const shop = new Shop()
  shop.release({ web: 'v2', db: 'v2' }, { terms: { web: { ...after('db'), StopsBefore: ['db'] } } })
  shop.reportPhase('copying')
  for (let pass = 0; pass < 5; pass++) shop.pass()
  assert.deepEqual(shop.started, ['db db'], 'the database serves while the site drains')

  shop.converge()
  shop.finish('finishing')
  assert.deepEqual(shop.started, ['db v2'])
  shop.wait(6000)
  assert.deepEqual(shop.started, ['db v2', 'web v2'])
})

test('a replica whose job finds no node goes back without a stop', () => {
  const shop = shopWithJob()
  const { id } = shop.site
  const job = shop.specWith('migrate', 'v2')
  const Placement = { Constraints: ['node.hostname==none'] }
  const migrate = { ...job, TaskTemplate: { ...job.TaskTemplate, Placement } }
  shop.release({ web: 'v2', migrate }, { terms: afterJob })
  shop.finish('copying')
  shop.wait(60_000)
  assert.deepEqual(
    shop
      .tasksOf('web')
      .filter((it) => it.isRunnable)
      .map((it) => it.id),
    [id],
  )
  assert.equal(shop.service('web').template.image, 'db')
})

for (const [digest, started] of [
  ['', ['db db', 'web db']],
  ['other', ['db db']],
] as const) {
  test(`after a failed job, the replica ${digest ? 'gets neither version on changed data' : 'returns'}`, () => {
    const shop = shopWithJob()
    shop.startRelease({ web: 'v2', migrate: 'v2' }, { terms: afterJob })
    shop.converge()
    endJob(shop, 'failed')
    shop.answer({ web: digest })
    shop.wait(3_600_000)
    assert.deepEqual(shop.started, started)
  })
}

test('a job that has completed does not run again when the replica beside it fails', () => {
  const shop = shopWithJob()
  shop.startRelease({ web: 'bad', migrate: 'v2' }, { terms: afterJob })
  shop.converge()
  endJob(shop, 'complete')
  shop.answer()
  shop.wait(10_000)
  assert.deepEqual(
    [shop.started, shop.states],
    [['db db', 'web db'], { web: 'failed', migrate: 'returned' }],
  )
  assert.equal(shop.tasks.filter((it) => it.serviceName === 'migrate').length, 2)
})

test('the remedy for a paused replica does not set off the rollback of the others', () => {
  const shop = shopWithJob()
  shop.deploy('worker', { mounts: [], Labels })
  shop.wait(10_000)
  shop.startRelease({ web: 'v2', migrate: 'v2', worker: 'v2' }, { terms: afterJob })
  shop.wait(10_000)
  endJob(shop, 'failed')
  shop.answer({ web: 'other' })

  shop.setImage('web', 'v3')
  shop.wait(10_000)
  assert.deepEqual(shop.started, ['db db', 'web v3', 'worker v2'])
})

test('no former version starts beside its job if another service fails meanwhile', () => {
  const shop = shopWithJob()
  shop.deploy('worker', { mounts: [], Labels })
  shop.wait(10_000)
  shop.startRelease({ web: 'v2', migrate: 'v2', worker: 'bad' }, { terms: afterJob })
  shop.wait(10_000)
  shop.answer()
  assert.deepEqual(shop.started, ['db db', 'migrate v2', 'worker db'])
})

test('a rollback starts a service after the one that it depends on', () => {
  const shop = shopWithWorker([])
  shop.deploy('api', { mounts: [], Labels: { ...Labels, [dependsOnLabel]: 'worker' } })
  shop.wait(10_000)
  shop.startRelease({ web: 'bad', worker: 'v2', api: 'v2' })
  shop.converge()
  shop.slowImages.add('db')
  shop.answer()
  shop.wait(60_000)
  assert.deepEqual(shop.started, former)

  shop.slowImages.clear()
  shop.wait(1000)
  assert.deepEqual(shop.started, ['api db', ...former])
})

test('a paused release names the changed files, as plain words', () => {
  const shop = new Shop()
  shop.startRelease({ web: 'bad' })
  shop.converge()
  shop.answerOnce({ web: 'other' }, ['uploads/app.log', 'uploads/`rm -r`'])
  const { Obstacle } = shop.newest.Services.find(({ Name }) => Name === 'web') ?? {}
  assert.match(Obstacle ?? '', /stopped \(uploads\/app\.log, uploads\/\?rm\?-r\?\)$/)
})

test('a hot fix that fails goes back if the data is as the last good version has left it', () => {
  const shop = new Shop()
  shop.startRelease({ web: 'bad' })
  shop.converge()
  shop.answer({ web: null })
  assert.equal(shop.newest.State, 'paused')

  shop.startRelease({ web: 'bad2' })
  shop.wait(6000)
  shop.answer()
  shop.wait(10_000)
  assert.deepEqual([shop.newest.State, shop.started], ['went back', ['db db', 'web db']])
})

for (const [change, state] of [
  ['', 'went back'],
  ['other', 'paused'],
] as const) {
  test(`data without a copy is compared by its listing, and the release then ${state}`, () => {
    const shop = new Shop()
    shop.submit({ web: 'bad' })
    shop.converge()
    const [{ id: ID } = assert.fail()] = volumesNamed(shop.catalog, 'uploads')
    const { Volumes, Listed } = shop.service('web').body.Deploy?.Comparison ?? {}
    assert.deepEqual([Volumes, Listed, shop.started], [[], [{ ID }], ['db db']])

    shop.answerOnce()
    shop.answer({ web: change })
    shop.wait(10_000)
    assert.equal(shop.newest.State, state)
  })
}

for (const [end, message, state] of [
  ['whose start has failed', failedStartMessage, 'went back'],
  ['whose container has gone', 'started', 'paused'],
] as const) {
  test(`without a digest, a release ${end} has ${state}`, () => {
    const shop = new Shop()
    shop.slowImages.add('slow')
    shop.submit({ web: 'slow' })
    shop.wait(10_000)
    assert.equal(shop.service('web').body.Deploy?.Digest, null)

    const { id } = shop.site
    shop.report(shop.site, 'failed')
    const { node, record: reported } = shop.records.get(id) ?? assert.fail()
    const { errCode: _none, ...record } = reported
    shop.records.set(id, { node, record: { ...record, message } })
    shop.wait(10_000)
    assert.equal(shop.newest.State, state)
  })
}

test('a deploy judges a service outside its files that a replaced release has begun to update', () => {
  const shop = shopWithWorker([])
  shop.slowImages.add('slow')
  shop.submit({ worker: 'slow' })
  shop.converge()
  shop.startRelease({ web: 'v2' })
  shop.wait(10_000)
  assert.deepEqual(shop.states, { web: 'completed', worker: 'updating' })

  shop.report(shop.tasksOf('worker').at(-1) ?? assert.fail(), 'failed')
  shop.converge()
  shop.answer()
  shop.wait(10_000)
  assert.deepEqual([shop.newest.State, shop.started], ['went back', former])
})

/** A shop with three replicas that share their files, and whose release of them has begun. */
function shopWithReplicas(image: string, replicas = 3): Shop {
  const shop = new Shop()
  const labels = { ...Labels, [colocatedLabel]: '["files"]' }
  shop.deploy('app', { replicas, mounts: [volumeMount('files')], Labels: labels })
  shop.wait(10_000)
  shop.startRelease({ app: image })
  shop.converge()
  return shop
}

const appsOf = (shop: Shop) => shop.started.filter((it) => it.startsWith('app'))

test('replicas that share files go back without a comparison while an old one runs', () => {
  const shop = shopWithReplicas('bad')
  for (let round = 0; round < 4; round++) shop.wait(6000)
  assert.deepEqual([shop.newest.State, appsOf(shop)], ['went back', Array(3).fill('app db')])
})

for (const [change, state] of [
  ['', 'went back'],
  ['other', 'paused'],
] as const) {
  test(`after the last old replica has stopped, their files are compared, and the release ${state}`, () => {
    const shop = shopWithReplicas('v2')
    shop.wait(5000)
    assert.deepEqual(appsOf(shop), ['app v2', 'app v2'], 'the last waits for the digest')
    shop.answerOnce()
    assert.deepEqual(appsOf(shop), Array(3).fill('app v2'))

    shop.report(shop.tasksOf('app').at(-1) ?? assert.fail(), 'failed')
    shop.converge()
    shop.answer({ app: change })
    for (let round = 0; round < 4; round++) shop.wait(6000)
    assert.equal(shop.newest.State, state)
  })
}

for (const [change, state] of [
  ['', 'went back'],
  ['other', 'paused'],
] as const) {
  test(`a long listing holds the new task for a second, and a release that fails meanwhile then ${state}`, () => {
    const shop = new Shop()
    shop.slowImages.add('slow')
    shop.submit({ web: 'slow' })
    shop.converge()
    shop.beginListing()
    shop.wait(1000)
    assert.deepEqual(shop.started, ['db db', 'web slow'])

    shop.report(shop.site, 'failed')
    shop.wait(60_000)
    assert.deepEqual(shop.states, { web: 'failing' })
    shop.answerOnce()
    shop.answer({ web: change })
    shop.wait(10_000)
    assert.equal(shop.newest.State, state)
  })
}

test('the last old replica serves until a new one has run for its monitor, so that a late crash goes back', () => {
  const shop = shopWithReplicas('v2', 2)
  shop.wait(3000)
  assert.deepEqual(appsOf(shop), ['app db', 'app v2'])

  const running = shop.tasksOf('app').filter(({ state }) => state === 'running')
  shop.report(running.find(({ spec }) => spec.image === 'v2') ?? assert.fail(), 'failed')
  for (let round = 0; round < 4; round++) shop.wait(6000)
  assert.deepEqual([shop.newest.State, appsOf(shop)], ['went back', ['app db', 'app db']])
})

for (const [on, state] of [
  ['a', 'went back'],
  [undefined, 'paused'],
] as const) {
  test(`a failed release of replicas without a home ${on ? 'goes back if they run on one node' : 'pauses if each has a node'}`, () => {
    const shop = new Shop()
    shop.deploy('app', { replicas: 3, mounts: [volumeMount('files')], Labels, ...(on && { on }) })
    shop.wait(10_000)
    shop.startRelease({ app: 'bad' })
    for (let round = 0; round < 4; round++) shop.wait(6000)
    assert.equal(shop.newest.State, state)
  })
}

test('a site that has stopped for its database stays away while a person may answer about that', () => {
  const shop = new Shop()
  shop.startRelease(
    { db: 'bad', web: 'v2' },
    { terms: { web: { ...after('db'), StopsBefore: ['db'] } } },
  )
  shop.wait(2000)
  assert.deepEqual([shop.states['db'], shop.started], ['failing', []])

  shop.answer({ db: 'other' })
  shop.wait(29_000)
  assert.deepEqual([shop.newest.State, shop.started], ['paused', []])
  shop.wait(1000)
  assert.deepEqual(shop.started, ['web db'])
})
