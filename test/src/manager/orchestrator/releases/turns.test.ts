// The order of a release, and what serves meanwhile.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ServiceDependency } from '#model/dependencies.ts'
import { serviceByName } from '#model/service.ts'
import { volumeMount } from '../../homes/home-cluster.ts'
import { after } from '../shop.ts'
import { App, filesOf, jobOf, specOf } from './app.ts'

test('a service that waits for its turn serves as before, with its route, port and replicas', () => {
  const before = specOf('api', 'v1', { port: 81, host: 'old.test', replicas: 2 })
  const app = new App([before, specOf('worker', 'v1')])
  const stored = app.service('api').body
  const api = specOf('api', 'v2', { port: 82, host: 'new.test' })
  app.submit({ worker: 'slow', api }, { terms: { api: after('worker') } })
  app.wait(60_000)
  assert.deepEqual(app.service('api').body, stored)
  assert.deepEqual(app.places, ['api 81', 'api old.test'])

  app.report(app.tasksOf('api')[0] ?? assert.fail(), 'failed')
  app.wait(10_000)
  assert.deepEqual(app.apps, ['api v1', 'api v1', 'worker slow'], 'a crashed task is replaced')

  app.endSlow('running')
  assert.deepEqual([app.outcome, app.apps], ['succeeded', ['api v2', 'worker slow']])
  assert.deepEqual(app.places, ['api 82', 'api new.test'])
})

test('a new service has no task, no route and no port before its turn, and says why', () => {
  const app = new App()
  const blog = specOf('blog', 'v1', { port: 81, host: 'blog.test' })
  app.submit({ worker: 'slow', blog }, { terms: { blog: after('worker') } })
  app.wait(60_000)
  assert.deepEqual([app.tasksOf('blog'), app.places], [[], []])
  assert.match(app.service('blog').body.Inactive ?? '', /its turn in release 2 has not come/)

  app.endSlow('running')
  assert.deepEqual(app.places, ['blog 81', 'blog blog.test'])
})

test('a service that a failure has left out keeps its name, and starts only if a release names it', () => {
  const app = new App()
  const blog = specOf('blog', 'v1', { port: 81, host: 'blog.test' })
  app.deployFiles({ blog, api: 'bad' }, { terms: { api: after('blog') } })
  assert.deepEqual([app.outcome, app.places], ['went back, update, api', []])
  assert.match(app.service('blog').body.Inactive ?? '', /release 2 went back/)
  assert.ok(
    app.tasks.some(({ serviceName }) => serviceName === 'blog'),
    'its task stays for its logs',
  )

  app.succeed({ api: 'v3' })
  assert.deepEqual([app.apps, app.places], [['api v3', 'worker v1'], []])
  app.succeed({ blog })
  assert.deepEqual(app.places, ['blog 81', 'blog blog.test'])
})

test('services start in the order of depends_on', () => {
  const app = new App()
  const terms = { api: after('migrate'), worker: after('api') }
  app.submit({ worker: 'v2', api: 'slow', migrate: jobOf('migrate', 'v2') }, { terms })
  app.wait(60_000)
  assert.deepEqual(app.apps, ['api v1', 'migrate v2', 'worker v1'])

  app.endJob('migrate')
  app.wait(60_000)
  assert.deepEqual(app.apps, ['api slow', 'worker v1'])
  app.endSlow('running')
  assert.deepEqual(app.apps, ['api slow', 'worker v2'])
})

test('a service waits for a changed one behind an unchanged one', () => {
  const app = new App()
  const terms = { api: after('db'), db: after('worker') }
  app.submit({ api: 'v2', worker: 'slow' }, { terms })
  app.wait(60_000)
  assert.deepEqual(app.apps, ['api v1', 'worker slow'])

  app.endSlow('running')
  assert.deepEqual([app.outcome, app.apps], ['succeeded', ['api v2', 'worker slow']])
})

test('a dependency that only has to start holds its dependent for at most 30 s', () => {
  const app = new App()
  const Dependencies: ServiceDependency[] = [
    { service: 'worker', condition: 'service_started', isRequired: true },
  ]
  app.submit({ api: 'v2', worker: 'slow' }, { terms: { api: { Dependencies } } })
  app.wait(29_000)
  assert.deepEqual(app.apps, ['api v1', 'worker slow'])
  app.wait(1000)
  assert.deepEqual(app.apps, ['api v2', 'worker slow'])
})

test('a service that needs the port of another one brings the turn of that forward', () => {
  const app = new App([specOf('api', 'v1'), specOf('worker', 'v1', { port: 81 })])
  app.succeed(filesOf(specOf('api', 'v2', { port: 81 }), specOf('worker', 'v2', { port: 82 })))
  assert.deepEqual(app.places, ['api 81', 'worker 82'])

  app.rollBackCode()
  assert.deepEqual([app.outcome, app.places], ['succeeded', ['worker 81']])
})

test('a port that a service gives to a later one returns to it', () => {
  const app = new App([specOf('api', 'v1', { port: 81 }), specOf('worker', 'v1')])
  const files = filesOf(specOf('api', 'v2'), specOf('worker', 'bad', { port: 81 }))
  app.deployFiles(files, { terms: { worker: after('api') } })
  assert.deepEqual([app.apps, app.places], [['api v1', 'worker v1'], ['api 81']])
})

for (const [state, outcome, apps] of [
  ['running', 'succeeded', ['api slow']],
  ['failed', 'went back, update, api', ['api v1', 'worker v1']],
] as const) {
  test(`a pruned service serves during a release that ends as "${outcome}"`, () => {
    const app = new App()
    const [task] = app.tasksOf('worker')
    app.submit({ api: 'slow' }, { Pruned: ['worker'] })
    app.wait(60_000)
    assert.deepEqual(app.apps, ['api slow', 'worker v1'])

    app.endSlow(state)
    assert.deepEqual([app.outcome, app.apps], [outcome, apps])
    const isKept = state === 'failed'
    assert.equal(serviceByName(app.catalog, 'worker') !== undefined, isKept)
    assert.equal(app.tasksOf('worker')[0]?.id, isKept ? task?.id : undefined)
  })
}

const blogOptions = { port: 81, host: 'blog.test', Mounts: [volumeMount('posts')] }

/** Renames `blog`, which has data, a port and a route, to `news`. It runs until the restore point is ready. */
function renameBlog(image: string): App {
  const app = new App([specOf('blog', 'v1', blogOptions)])
  app.release({ news: specOf('news', image, blogOptions) }, { Pruned: ['blog'] })
  assert.deepEqual(app.apps, ['blog v1'], 'it serves during the first copy')
  assert.deepEqual(app.places, ['blog 81', 'blog blog.test'])

  app.finish('copying')
  assert.deepEqual(app.apps, [], 'the two never write together')
  app.finish('finishing')
  return app
}

test('a renamed service gets the data, the port and the route of the pruned one', () => {
  const app = renameBlog('v2')
  assert.deepEqual([app.apps, app.places], [['news v2'], ['news 81', 'news blog.test']])
  assert.match(app.service('blog').body.Inactive ?? '', /news has taken its place/)

  app.runToEnd()
  assert.deepEqual([app.outcome, serviceByName(app.catalog, 'blog')], ['succeeded', undefined])

  app.rollBackCode()
  assert.deepEqual([app.outcome, app.apps], ['succeeded', ['blog v1']])
  assert.deepEqual(app.places, ['blog 81', 'blog blog.test'])
})

test('the pruned service returns if the renamed one fails, and the data has not changed', () => {
  const app = renameBlog('bad')
  assert.deepEqual(app.apps, [], 'it waits for the comparison')
  app.answer()
  app.runToEnd()
  assert.deepEqual([app.outcome, app.apps], ['went back, update, news', ['blog v1']])
  assert.deepEqual(app.places, ['blog 81', 'blog blog.test'])
})

test('the pruned service does not start on data that the renamed one has changed', () => {
  const app = renameBlog('bad')
  app.answer({ blog: 'other' })
  app.wait(3_600_000)
  assert.deepEqual([app.outcome, app.apps], ['paused, update, news', []])
  assert.match(app.service('blog').body.Deploy?.Obstacle ?? '', /posts has changed/)

  app.rollBack()
  app.finish('preparing')
  app.finish('installing')
  app.runToEnd()
  assert.deepEqual([app.outcome, app.apps], ['succeeded', ['blog v1']])
  assert.deepEqual(app.places, ['blog 81', 'blog blog.test'])
})

test('a corrected deploy of the renamed service follows its pause', () => {
  const app = renameBlog('bad')
  app.answer({ blog: 'other' })
  app.startRelease({ news: specOf('news', 'v3', blogOptions) }, { Pruned: ['blog'] })
  app.runToEnd()
  assert.deepEqual([app.outcome, app.apps], ['succeeded', ['news v3']])
  assert.deepEqual(app.places, ['news 81', 'news blog.test'])
})

for (const [data, digest, serving] of [
  ['has changed', 'other', 'news v2'],
  ['cannot be read', null, 'news v2'],
  ['has not changed', '', 'blog v1'],
] as const) {
  test(`${serving} serves if a service beside the renamed one fails, and the data ${data}`, () => {
    const app = new App([specOf('blog', 'v1', blogOptions), specOf('worker', 'v1')])
    const files = { news: specOf('news', 'v2', blogOptions), worker: 'bad' }
    app.startRelease(files, { Pruned: ['blog'], terms: { worker: after('news') } })
    app.wait(10_000)
    assert.deepEqual(app.apps, ['news v2', 'worker v1'], 'it serves during the first comparison')

    app.answer({ blog: digest })
    app.runToEnd()
    const [name] = serving.split(' ')
    assert.deepEqual([app.outcome, app.apps], ['went back, update, worker', [serving, 'worker v1']])
    assert.deepEqual(app.places, [`${name} 81`, `${name} blog.test`])
  })
}

test('a last write of the renamed service is found before the pruned one starts', () => {
  const app = new App([specOf('blog', 'v1', blogOptions), specOf('worker', 'v1')])
  const files = { news: specOf('news', 'v2', blogOptions), worker: 'bad' }
  app.startRelease(files, { Pruned: ['blog'], terms: { worker: after('news') } })
  app.wait(10_000)
  app.answerOnce()
  app.answer({ blog: 'other' })
  app.runToEnd()
  assert.deepEqual([app.newest.State, app.apps], ['paused', ['worker v1']])
})

test('a release goes back if a port is taken before its turn', () => {
  const app = new App()
  const api = specOf('api', 'v2', { port: 81 })
  app.submit({ worker: 'slow', api }, { terms: { api: after('worker') } })
  app.converge()
  app.addService('other', { EndpointSpec: { Ports: [{ PublishedPort: 81, TargetPort: 80 }] } })

  app.endSlow('running')
  assert.equal(app.outcome, 'went back, refused, api')
  assert.match(app.newest.Cause?.Reason ?? '', /81/)
  assert.deepEqual([app.apps, app.places], [['api v1', 'other nginx', 'worker v1'], ['other 81']])
})

for (const kind of ['secret', 'network'] as const) {
  test(`a release goes back if a ${kind} is removed before its turn`, () => {
    const app = new App()
    const secret = app.putSecret('key')
    const network = app.addNetwork('back', '10.0.9.0/24')
    const spec = specOf('api', 'v2', { Secrets: [secret] })
    const api = { ...spec, TaskTemplate: { ...spec.TaskTemplate, Networks: [{ Target: network }] } }
    app.submit({ worker: 'slow', api }, { terms: { api: after('worker') } })
    app.converge()
    app.remove(kind, kind === 'secret' ? secret.SecretID : network)

    app.endSlow('running')
    assert.deepEqual([app.outcome, app.apps], ['went back, refused, api', ['api v1', 'worker v1']])
    assert.match(app.newest.Cause?.Reason ?? '', new RegExp(`${kind} .* was removed`))
  })
}
