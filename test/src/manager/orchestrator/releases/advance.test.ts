// How a release ends, and what a later deploy or a person does to one that is going on.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { namespaceLabel } from '#model/docker.ts'
import { releaseSpecKind } from '#model/releases/release-spec.ts'
import { maxReleases, releaseKind, releasesOf } from '#model/releases/release.ts'
import { servicesInStack, withStopped } from '#model/service.ts'
import { restartService, rollBackService } from '#test/support/api-writes.ts'
import { deployStack } from '#test/support/release-writes.ts'
import { after } from '../shop.ts'
import { App, filesOf, jobOf, specOf } from './app.ts'
import { settle } from './settle.ts'

const former = ['api v1', 'worker v1']

test('a release that finds no node has failed after a minute, and stays as it is', () => {
  const app = new App()
  const { nowMs } = app
  app.deployFiles({ blog: specOf('blog', 'v2', { on: 'd' }), worker: 'v2' })
  assert.deepEqual([app.outcome, app.nowMs - nowMs], ['failed, timeout, blog', 60_000])

  app.addNode('d')
  app.converge()
  assert.deepEqual([app.newest.State, app.apps], ['failed', ['api v1', 'blog v2', 'worker v2']])
})

test('an update that finds no node leaves its former task running, and goes back at its deadline', () => {
  const app = new App()
  const [task] = app.tasksOf('api')
  app.deployFiles({ api: specOf('api', 'v2', { on: 'd' }), worker: 'v2' })
  assert.deepEqual([app.outcome, app.apps], ['went back, update, api', former])
  assert.equal(app.tasksOf('api')[0]?.id, task?.id)
})

test('a new service in a crash loop fails its release, and its dependent keeps its version', () => {
  const app = new App()
  app.deployFiles({ blog: specOf('blog', 'bad'), api: 'v2' }, { terms: { api: after('blog') } })
  assert.deepEqual([app.outcome, app.apps], ['failed, timeout, blog', former])
})

test('an update that never gets ready goes back at its deadline', () => {
  const app = new App()
  app.deployFiles({ api: 'slow', worker: 'v2' })
  assert.deepEqual([app.outcome, app.apps], ['went back, update, api', former])
})

test('a release ends if an unchanged dependency never gets ready', () => {
  const app = new App()
  app.failingImages.add('v1')
  app.report(app.tasksOf('worker')[0] ?? assert.fail(), 'failed')
  app.deployFiles({ api: 'v2' }, { terms: { api: after('worker') } })
  assert.deepEqual([app.outcome, app.apps], ['failed, timeout, worker', ['api v1']])
})

test('a broken service that the release does not change does not fail it', () => {
  const app = new App()
  app.failingImages.add('v1')
  app.report(app.tasksOf('worker')[0] ?? assert.fail(), 'failed')
  app.succeed({ api: 'v2' })
})

test('a first release that fails has nothing to return to, and stays as it is', () => {
  const app = new App([])
  const Labels = { [namespaceLabel]: 'blog' }
  const services = [specOf('site', 'v1'), jobOf('seed', 'bad')].map((spec) => ({
    Name: spec.Name,
    Spec: { ...spec, Labels },
  }))
  for (const changes of deployStack(app, 'blog', services).transactions) app.apply(changes)
  settle(app)

  const [{ State, Cause } = assert.fail()] = releasesOf(app.catalog, 'blog')
  assert.deepEqual([State, Cause?.Code, app.apps], ['failed', 'job', ['site v1']])
})

test('a release whose former version fails too has failed', () => {
  const app = new App()
  app.failingImages.add('v1')
  app.deployFiles({ api: 'bad' })
  assert.equal(app.outcome, 'failed, update, api')
})

test('with --compat swarm, a failure takes no other service back', () => {
  const app = new App()
  app.deployFiles({ api: 'bad', worker: 'v2' }, { FollowsSwarm: true })
  assert.deepEqual([app.outcome, app.apps], ['failed, update, api', ['worker v2']])
})

/** Returns an app in whose release `api` has its new version, `blog` is starting, and `worker` waits. */
function openApp(specs = ['api', 'blog', 'worker'].map((name) => specOf(name, 'v1'))): App {
  const app = new App(specs)
  const terms = { blog: after('api'), worker: after('blog') }
  app.submit({ api: 'v2', blog: 'slow', worker: 'v2' }, { terms, Digest: 'open' })
  app.wait(10_000)
  assert.deepEqual(app.apps, ['api v2', 'blog slow', 'worker v1'])
  return app
}

const whole = ['api v1', 'blog v1', 'worker v1']

test('a later deploy replaces a release that is going on, whose other turns never come', () => {
  const app = openApp()
  app.succeed({ blog: 'v3' }, { terms: { api: {}, worker: {} } })
  assert.deepEqual(app.history, ['succeeded', 'replaced', 'succeeded'])
  assert.deepEqual(app.apps, ['api v2', 'blog v3', 'worker v1'])

  app.rollBackCode()
  assert.deepEqual(app.apps, whole)
})

for (const terms of [{ api: {} }, {}]) {
  const where = 'api' in terms ? 'in its files' : 'outside its files'
  test(`a release that fails also takes back what the replaced one has changed ${where}`, () => {
    const app = openApp()
    app.deployFiles({ blog: 'bad' }, { terms })
    assert.deepEqual([app.history, app.apps], [['succeeded', 'replaced', 'went back'], whole])
  })
}

test('a later deploy replaces a paused release, and a rollback then skips that', () => {
  const app = new App()
  app.startRelease({ web: 'bad', api: 'v2' })
  app.converge()
  app.answer({ web: 'other' })
  assert.equal(app.outcome, 'paused, update, web')

  app.startRelease({ web: 'v3' }, { terms: { api: {} } })
  app.runToEnd()
  assert.deepEqual(app.history, ['succeeded', 'replaced', 'succeeded'])
  app.rollBackCode()
  assert.deepEqual(app.started, ['api v1', 'db db', 'web db', 'worker v1'])
})

test('of two overlapping deploys, the one that began later wins', () => {
  const app = new App()
  const Ticket = app.nowMs - 1000
  app.succeed({ api: 'v3' })
  assert.throws(() => app.submit({ api: 'v2' }, { Ticket }), /replaced by a later deploy/)
})

test('the same files again wait for the release that is going on', () => {
  const app = openApp()
  const tasks = app.runnable.map(({ id }) => id)
  assert.equal(app.submit({ worker: 'v2' }, { Digest: 'open' }), 2)
  app.converge()
  assert.deepEqual(app.history, ['succeeded', 'deploying'])
  assert.deepEqual(
    app.runnable.map(({ id }) => id),
    tasks,
  )
})

test('the same files again make no release after a success, and retry after a failure', () => {
  const app = new App()
  const same = { Digest: 'same', terms: { api: {}, worker: {} } }
  assert.equal(app.submit({}, same), null)

  const withBlog = { Digest: 'blog', terms: { ...same.terms, blog: {} } }
  app.deployFiles({ blog: specOf('blog', 'v2', { on: 'd' }) }, withBlog)
  app.deployFiles({}, withBlog)
  assert.deepEqual(app.history, ['succeeded', 'failed', 'failed'])

  app.addNode('d')
  app.succeed({}, withBlog)
  assert.deepEqual(app.apps, ['api v1', 'blog v2', 'worker v1'])
})

test('the same files again retry a paused release', () => {
  const app = new App()
  app.startRelease({ web: 'bad' }, { Digest: 'same' })
  app.converge()
  app.answer({ web: 'other' })
  app.failingImages.clear()
  app.succeed({}, { Digest: 'same', terms: { web: {} } })
  assert.ok(app.started.includes('web bad'))
})

for (const name of ['api', 'blog', 'worker']) {
  for (const [state, outcome] of [
    ['running', 'succeeded'],
    ['failed', 'went back, update, blog'],
  ] as const) {
    test(`a count of ${name} that a person sets carries over into "${outcome}"`, () => {
      const app = openApp()
      app.scale(name, 3)
      app.converge()
      app.endSlow(state)
      assert.deepEqual([app.outcome, app.tasksOf(name).length], [outcome, 3])
      if (state === 'failed') assert.deepEqual([...new Set(app.apps)], whole)
    })

    test(`a restart of ${name} carries over into "${outcome}"`, () => {
      const app = openApp()
      app.apply(restartService(app, app.service(name).id))
      app.converge()
      app.endSlow(state)
      const apps = state === 'failed' ? whole : ['api v2', 'blog slow', 'worker v2']
      assert.deepEqual([app.outcome, app.apps], [outcome, apps])
    })

    test(`a rotation of the secret of ${name} carries over into "${outcome}"`, () => {
      const app = new App([])
      const Secrets = [app.putSecret('key')]
      app.succeed(filesOf(...['api', 'blog', 'worker'].map((it) => specOf(it, 'v1', { Secrets }))))
      const terms = { blog: after('api'), worker: after('blog') }
      app.submit({ api: 'v2', blog: 'slow', worker: 'v2' }, { terms })
      app.wait(10_000)

      const rotated = app.putSecret('key', 'new')
      app.moveToSecret(name, rotated)
      app.converge()
      app.endSlow(state)
      assert.deepEqual([app.outcome, app.secretOf(name)], [outcome, rotated.SecretID])
      if (state === 'failed') assert.deepEqual(app.apps, whole)
    })

    test(`a rotation that began earlier and reaches ${name} carries over into "${outcome}"`, () => {
      const app = new App([])
      const Secrets = [app.putSecret('key')]
      app.succeed(filesOf(...['api', 'blog', 'worker'].map((it) => specOf(it, 'v1', { Secrets }))))
      const rotated = app.putSecret('key', 'new')
      const terms = { blog: after('api'), worker: after('blog') }
      app.submit({ api: 'v2', blog: 'slow', worker: 'v2' }, { terms })
      app.wait(10_000)

      app.moveToSecret(name, rotated)
      app.converge()
      app.endSlow(state)
      assert.deepEqual([app.outcome, app.secretOf(name)], [outcome, rotated.SecretID])
    })

    if (name === 'blog') continue
    test(`a stop of ${name} carries over into "${outcome}"`, () => {
      const app = openApp()
      app.patchSpec(name, withStopped(app.service(name).body.Spec, true))
      app.converge()
      app.endSlow(state)
      const { mesh, template } = app.service(name)
      assert.deepEqual([app.outcome, mesh.isStopped, app.tasksOf(name)], [outcome, true, []])
      assert.equal(template.image, state === 'failed' ? 'v1' : 'v2')
    })
  }

  test(`another change of ${name} by hand fails the release, and stays`, () => {
    const app = openApp()
    app.setImage(name, 'mine')
    app.runToEnd()
    settle(app)
    const apps = whole.map((it) => (it.startsWith(name) ? `${name} mine` : it))
    assert.deepEqual([app.outcome, app.apps], [`went back, by-hand, ${name}`, apps])
  })
}

test('service rollback fails the release, and the leader does not write that service again', () => {
  const app = openApp()
  app.apply(rollBackService(app, app.service('api').id))
  const { specVersion } = app.service('api')
  settle(app)
  assert.deepEqual([app.outcome, app.apps], ['went back, by-hand, api', whole])
  assert.equal(app.service('api').specVersion, specVersion)
})

test('a failure gives each job its earlier spec, and runs none', () => {
  const app = new App()
  app.submit(filesOf(jobOf('migrate', 'v1'), jobOf('nightly', 'v1', '1 12 * * *')))
  app.endJob('migrate')
  const jobs = filesOf(jobOf('migrate', 'v2'), jobOf('nightly', 'v2', '2 12 * * *'))
  app.submit({ ...jobs, api: 'bad' }, { terms: { api: after('migrate') } })
  app.endJob('migrate')
  settle(app)

  assert.deepEqual([app.outcome, app.apps], ['went back, update, api', former])
  const runs = app.tasks.filter(({ body }) => body.JobIteration).map(({ spec }) => spec.image)
  assert.deepEqual(runs.sort(), ['v1', 'v2'])
  assert.equal(app.service('migrate').template.image, 'v1')
  assert.equal(app.service('nightly').labels['mesh.job.schedule'], '1 12 * * *')

  app.wait(15 * 3_600_000)
  assert.deepEqual(app.apps, ['api v1', 'nightly v1', 'worker v1'])
})

test('a large release takes several transactions, and counts only from the last', () => {
  const app = new App()
  const Env = Array.from({ length: 4 }, (_, at) => `TEXT${at}=${'x'.repeat(25_000)}`)
  const added = Array.from({ length: 12 }, (_, at) => specOf(`part${at}`, 'v2', { Env }))
  const services = [specOf('api', 'v2'), ...added].map((Spec) => ({ Name: Spec.Name, Spec }))
  const { transactions } = deployStack(app, 'shop', services)
  assert.ok(transactions.length > 1)
  for (const changes of transactions.slice(0, -1)) app.apply(changes)
  settle(app)
  assert.deepEqual([app.history, app.apps], [['succeeded'], former])

  app.succeed(filesOf(...services.map(({ Spec }) => Spec)))
  assert.equal(app.apps.filter((it) => it.endsWith('v2')).length, services.length)
})

test('a stack keeps ten releases, the one that serves, and each spec once', () => {
  const app = new App()
  app.succeed({ api: 'v2' })
  for (let count = 0; count < maxReleases + 1; count++) app.deployFiles({ api: 'bad' })
  const numbers = releasesOf(app.catalog, 'shop').map(({ Number }) => Number)
  assert.deepEqual(numbers, [13, 12, 11, 10, 9, 8, 7, 6, 5, 4, 2])

  const texts = app.catalog.list(releaseSpecKind).map(({ body }) => JSON.stringify(body))
  assert.equal(new Set(texts).size, texts.length)
  app.rollBackCode()
  assert.deepEqual(app.apps, former)
})

test('the releases of a stack go with its last service, and a new stack counts from 1', () => {
  const app = openApp()
  for (const { id } of servicesInStack(app.catalog, 'shop')) app.remove('service', id)
  settle(app)
  assert.deepEqual([app.catalog.list(releaseKind), app.catalog.list(releaseSpecKind)], [[], []])
  assert.deepEqual(app.started, [])
  assert.equal(app.submit({ api: specOf('api', 'v1') }), 1)
})

/** Lets time pass in which each task of the site crashes after two seconds. */
function crashFor(app: App, seconds: number): void {
  for (let second = 0; second < seconds; second += 2) {
    app.wait(2000)
    for (const task of app.tasksOf('web').filter(({ state }) => state === 'running')) {
      app.report(task, 'failed')
    }
    app.converge()
    app.answer({ web: 'other' })
  }
}

for (const pausedSeconds of [0, 32, 34, 300]) {
  test(`a retry after ${pausedSeconds} s pauses again as soon as the site crashes`, () => {
    const app = new App()
    app.startRelease({ web: 'v2' }, { Digest: 'same' })
    crashFor(app, 2 + pausedSeconds)
    assert.equal(app.newest.State, 'paused')

    const number = app.submit({}, { Digest: 'same', terms: { web: {} } })
    crashFor(app, pausedSeconds > 60 ? 70 : 10)
    assert.deepEqual([app.newest.Number, app.newest.State], [number, 'paused'])
  })
}
