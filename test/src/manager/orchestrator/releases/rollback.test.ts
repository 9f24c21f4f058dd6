// A rollback is the deploy of an earlier state, with what must stay as it is today.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { draftRollback } from '#manager/releases/rollback-draft.ts'
import { findRollbackTarget, wayBackOf } from '#model/releases/rollback-target.ts'
import { dataById, dataByName, shippedPathLabel } from '#model/secrets/data-object.ts'
import { copyBlobsOf, formatStoredCopy } from '#model/secrets/stored-copy.ts'
import { withStopped } from '#model/service.ts'
import { withColocated } from '#model/volumes/colocation.ts'
import { colocatedSourcesOf } from '#model/volumes/mounts.ts'
import { volumeMount } from '../../homes/home-cluster.ts'
import { after } from '../shop.ts'
import { App, filesOf, jobOf, specOf } from './app.ts'
import { settle } from './settle.ts'

const dayMs = 86_400_000

test('a failed hot fix leaves the way back as it was, and a second rollback needs a number', () => {
  const app = new App()
  for (const api of ['v2', 'v3', 'wrong']) app.succeed({ api })
  app.deployFiles({ api: 'bad' })
  app.rollBackCode()
  assert.deepEqual(app.apps, ['api v3', 'worker v1'])

  assert.throws(() => app.rollBackCode(), /was rolled back already/)
  assert.throws(() => app.rollBackCode(5), /has not succeeded/)
  app.rollBackCode(2)
  assert.deepEqual([app.outcome, app.apps], ['succeeded', ['api v2', 'worker v1']])
})

test('a rollback gives each job its earlier spec, runs none, and waits for none', () => {
  const app = new App()
  for (const version of ['v2', 'v3']) {
    const jobs = filesOf(jobOf('migrate', version), jobOf('nightly', version, '0 12 * * *'))
    app.submit({ ...jobs, api: version }, { terms: { api: after('migrate') } })
    app.endJob('migrate')
    app.runToEnd()
  }
  const runsOf = () => app.tasks.filter(({ body }) => body.JobIteration).map(({ id }) => id)
  const runs = runsOf()
  app.rollBackCode()
  assert.deepEqual([app.outcome, runsOf()], ['succeeded', runs])
  assert.equal(app.service('migrate').template.image, 'v2')

  app.wait(15 * 3_600_000)
  assert.deepEqual(app.apps, ['api v2', 'nightly v2', 'worker v1'])
})

test('a rollback that fails pauses, and a failed deploy after it returns to its specs', () => {
  const app = new App()
  app.succeed({ api: 'v2' })
  app.failingImages.add('v1')
  app.rollBackCode()
  assert.equal(app.outcome, 'paused, update, api')

  app.failingImages.delete('v1')
  app.deployFiles({ api: 'bad' })
  assert.deepEqual([app.newest.State, app.apps], ['went back', ['api v1', 'worker v1']])
})

test('a rollback stops a service that is later, and leaves a stop and a count by hand', () => {
  const app = new App()
  app.succeed({ api: 'v2', worker: 'v2', blog: specOf('blog', 'v2', { port: 81 }) })
  app.scale('api', 2)
  app.patchSpec('worker', withStopped(app.service('worker').body.Spec, true))
  app.rollBackCode()
  assert.deepEqual([app.outcome, app.apps, app.places], ['succeeded', ['api v1', 'api v1'], []])
  assert.match(app.service('blog').body.Inactive ?? '', /release 3 has left it out/)
})

/** Three replicas that fit one node only, so that a release may co-locate them. */
const siteOf = (image: string) =>
  specOf('api', image, { replicas: 3, on: 'a', Mounts: [volumeMount('up')] })

function assertColocatedV1(app: App): void {
  assert.deepEqual(app.apps, Array(3).fill('api v1'))
  assert.deepEqual(colocatedSourcesOf(app.service('api').body.Spec), ['up'])
}

test('replicas stay co-located through a rollback to a release without that', () => {
  for (const image of ['v1', 'v2']) {
    const app = new App([siteOf('v1')])
    app.succeed({ api: withColocated(siteOf(image), ['up']) })
    app.rollBackCode()
    assertColocatedV1(app)
  }
})

test('replicas stay co-located when the release that began that goes back', () => {
  const app = new App([siteOf('v1')])
  const bad = {
    ...siteOf('bad'),
    UpdateConfig: { Parallelism: 1, FailureAction: 'rollback' },
  } as const
  app.deployFiles(
    { api: withColocated(bad, ['up']) },
    { terms: { api: { HasFailureAction: true } } },
  )
  assert.equal(app.newest.State, 'went back')
  assertColocatedV1(app)
})

test("a rollback does not give a spec with one writer today's three replicas", () => {
  const app = new App([specOf('api', 'v1', { Mounts: [volumeMount('cache')] })])
  app.succeed({ api: specOf('api', 'v2') })
  app.scale('api', 3)
  app.wait(10_000)
  app.rollBackCode()
  assert.deepEqual([app.replicasOf('api'), app.apps], [1, ['api v1']])
})

const loginOf = (password: string) => ({
  PullOptions: { RegistryAuth: btoa(JSON.stringify({ username: 'ci', password })) },
})

test("a rollback pulls with today's credentials for the same registry", () => {
  const app = new App([specOf('api', 'registry.test/api:1', loginOf('expired'))])
  app.succeed({ api: specOf('api', 'registry.test/api:2', loginOf('valid')) })
  app.rollBackCode()
  const { Image, PullOptions } = app.service('api').body.Spec.TaskTemplate.ContainerSpec
  assert.equal(Image, 'registry.test/api:1')
  assert.match(atob(PullOptions?.RegistryAuth ?? ''), /"valid"/)
})

test('with --data, specs and data return in one release, and a later service stays out', () => {
  const app = new App()
  app.startRelease({ web: 'v2', api: 'v2', blog: specOf('blog', 'v2') })
  app.runToEnd()
  app.rollBack()
  assert.deepEqual([app.outcome, app.started], ['deploying', ['worker v1']])
  assert.throws(() => app.submit({ api: 'v3' }), /is being rolled back with its data/)

  app.finish('preparing')
  app.finish('installing')
  app.runToEnd()
  assert.deepEqual([app.outcome, app.point.Phase], ['succeeded', 'restored'])
  assert.deepEqual(app.started, ['api v1', 'db db', 'web db', 'worker v1'])
  assert.throws(() => app.beginRollback(), /has no restore point of that version/)
})

test('with --data, the code stays after a rollback of the code', () => {
  const app = new App()
  app.startRelease({ web: 'v2' })
  app.runToEnd()
  app.rollBackCode()
  app.rollBack()
  app.finish('preparing')
  app.finish('installing')
  app.runToEnd()
  assert.deepEqual([app.outcome, app.point.Phase], ['succeeded', 'restored'])
  assert.ok(app.started.includes('web db'))
})

test('a rollback whose data cannot return changes no spec, and a later deploy that fails does not either', () => {
  const app = new App()
  app.startRelease({ web: 'v2', api: 'v2' })
  app.runToEnd()
  const serving = app.started
  app.beginRollback()
  app.finish('checking', { b: { error: 'no room' } })
  assert.deepEqual([app.newest.Cause?.Code, app.started], ['restore-point', serving])

  app.deployFiles({ worker: 'bad' })
  assert.deepEqual([app.newest.State, app.started], ['went back', serving])
})

/** Returns an app whose `api` and a service of no stack use the first version of a secret. */
function appWithSecret() {
  const app = new App()
  const old = app.putSecret('key', 'first')
  app.succeed({ api: specOf('api', 'v1', { Secrets: [old] }) })
  app.addService('other', { TaskTemplate: specOf('other', 'v1', { Secrets: [old] }).TaskTemplate })
  app.wait(10_000)

  const deployWith = (text: string, image: string): string => {
    const [secret, options] = app.stageSecret('key', text)
    app.submit({ api: specOf('api', image, { Secrets: [secret] }) }, options)
    return secret.SecretID
  }
  const current = () => dataByName(app.catalog, 'secret', 'key')?.id
  return { app, old: old.SecretID, deployWith, current }
}

for (const state of ['running', 'failed'] as const) {
  const does = state === 'running' ? 'once' : 'only if'
  test(`a secret's new version is current, and reaches other services, ${does} its release has succeeded`, () => {
    const { app, old, deployWith, current } = appWithSecret()
    const staged = deployWith('second', 'slow')
    app.wait(60_000)
    assert.deepEqual([current(), app.secretOf('other'), app.secretOf('api')], [old, old, staged])

    app.endSlow(state)
    const last = state === 'running' ? staged : old
    assert.deepEqual([current(), app.secretOf('other'), app.secretOf('api')], [last, last, last])
  })
}

test('a rollback returns the secret that the last deploy has changed', () => {
  const { app, old, deployWith } = appWithSecret()
  deployWith('second', 'v2')
  settle(app)
  app.rollBackCode()
  assert.equal(app.secretOf('api'), old)
})

test("a rollback keeps today's content of a secret that was rotated since, or that an older deploy changed", () => {
  const rotated = appWithSecret()
  rotated.deployWith('second', 'v2')
  settle(rotated.app)
  const third = rotated.app.putSecret('key', 'third')
  rotated.app.moveToSecret('api', third)
  rotated.app.rollBackCode()
  assert.equal(rotated.app.secretOf('api'), third.SecretID)

  const { app, deployWith } = appWithSecret()
  const second = deployWith('second', 'v2')
  settle(app)
  app.succeed({ api: 'v3' })
  app.rollBackCode(2)
  assert.deepEqual([app.service('api').template.image, app.secretOf('api')], ['v1', second])
})

test('both sets of the serving release keep their secrets, and older releases do for seven days', () => {
  const { app, old, deployWith } = appWithSecret()
  app.removeService('other')
  const later = ['second', 'third'].map((text) => {
    const id = deployWith(text, 'v2')
    settle(app)
    return id
  })
  // The service's own previous spec no longer has the second version.
  app.scale('api', 2)
  const kept = () => [old, ...later].map((id) => dataById(app.catalog, 'secret', id) !== undefined)

  app.wait(6 * dayMs)
  assert.deepEqual(kept(), [true, true, true])
  app.wait(30 * dayMs)
  assert.deepEqual(kept(), [false, true, true])
})

test('ten releases do not keep ten large copies of a folder, and a rollback returns the last but one', () => {
  const app = new App()
  const ids = Array.from({ length: 10 }, (_, at) => {
    const hex = String(at).repeat(64)
    const text = formatStoredCopy({ Digest: `sha256:${hex}`, Size: 32 * 1024 ** 2, Key: hex })
    const [copy, options] = app.stageSecret('site', text, { [shippedPathLabel]: './site' })
    app.succeed({ api: specOf('api', 'v2', { Secrets: [copy] }) }, options)
    return copy.SecretID
  })
  assert.equal(copyBlobsOf(app.catalog).length, 2)

  assert.throws(() => app.rollBackCode(2), /cannot be rolled back/)
  app.rollBackCode()
  assert.equal(app.secretOf('api'), ids.at(-2))
})

test('with --data, the secrets of the restore point return, also after a rotation', () => {
  const { app, old } = appWithSecret()
  app.startRelease({ web: 'v2' })
  app.runToEnd()
  app.moveToSecret('api', app.putSecret('key', 'second'))
  settle(app)
  app.rollBack()
  app.finish('preparing')
  app.finish('installing')
  app.runToEnd()
  assert.deepEqual([app.outcome, app.secretOf('api')], ['succeeded', old])
})

test('a version that no release has taken goes after an hour', () => {
  const { app } = appWithSecret()
  const [{ SecretID }] = app.stageSecret('key', 'second')
  app.wait(59 * 60_000)
  assert.ok(dataById(app.catalog, 'secret', SecretID))
  app.wait(60_000)
  assert.equal(dataById(app.catalog, 'secret', SecretID), undefined)
})

test('a hot fix that goes back to a crashing release leaves the way back as it was', () => {
  const app = new App()
  app.succeed({ api: 'wrong' })
  app.failingImages.add('wrong')
  app.report(app.tasksOf('api').at(-1) ?? assert.fail(), 'failed')
  app.deployFiles({ api: 'bad' })
  assert.deepEqual([app.newest.State, wayBackOf(app.catalog, app.newest)], ['failed', 1])

  app.rollBackCode()
  assert.deepEqual([app.outcome, app.apps], ['succeeded', ['api v1', 'worker v1']])
})

test('a count by hand outlasts a second rollback', () => {
  const app = new App()
  for (const api of ['v2', 'v3']) app.succeed({ api })
  app.scale('api', 3)
  app.rollBackCode()
  app.rollBackCode(1)
  assert.deepEqual([app.service('api').template.image, app.replicasOf('api')], ['v1', 3])
})

test('a return to the release that was rolled back has its secret again', () => {
  const { app, deployWith } = appWithSecret()
  const second = deployWith('second', 'v2')
  settle(app)
  const { Number } = app.newest
  app.rollBackCode()
  app.rollBackCode(Number)
  assert.equal(app.secretOf('api'), second)
})

test('the return of a service that a person has removed undoes a change by hand', () => {
  const app = new App()
  app.succeed({ api: 'v2' })
  app.removeService('worker')
  const target = findRollbackTarget(app.catalog, 'shop', {})
  assert.ok(target.kind === 'found')
  const { undone } = draftRollback(app.catalog, target, { point: undefined, nowMs: app.nowMs })
  assert.deepEqual(undone, [{ Name: 'worker', Fields: [], IsRemoved: true }])
})
