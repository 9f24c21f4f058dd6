// The first leader of 1.5 makes a release from the marks that 1.4 has left on the services of a deploy.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { deleteChange, updateChange } from '#model/catalog-object.ts'
import { releaseSpecKind } from '#model/releases/release-spec.ts'
import { releaseKind } from '#model/releases/release.ts'
import { deployLabel } from '#model/service.ts'
import { rollBackService } from '#test/support/api-writes.ts'
import { after } from '../shop.ts'
import { App, jobOf, specOf } from './app.ts'
import { settle } from './settle.ts'

/**
 * Stores the last deploy as 1.4 would have. That version has no release. Each service that the deploy has written
 * keeps its part for good, and keeps the deploy's number also after it has gone back.
 *
 * @param unwritten - How many more services the deploy was to write.
 */
function storeAsMarks(app: App, unwritten = 0): void {
  const { catalog, states, newest } = app
  const Size = Object.keys(states).length + unwritten
  const marks = Object.entries(states).map(([name, State]) => {
    const stored = catalog.get('service', app.service(name).id) ?? assert.fail()
    const { Inactive: _unknown, Spec, Deploy, ...body } = app.service(name).body
    const { TurnAtMs: _unknownToo, ...part } = Deploy ?? {}
    const isNew = newest.Services.some((it) => it.Name === name && it.Before === undefined)
    const marked = {
      ...body,
      Spec: { ...Spec, Labels: { ...Spec.Labels, [deployLabel]: String(newest.Number) } },
      Deploy: { ...part, ID: 'shop deployer 7', Size, State, ...(isNew && { IsNew: true }) },
    }
    return updateChange(stored, marked)
  })
  const objects = [...catalog.list(releaseKind), ...catalog.list(releaseSpecKind)]
  app.apply([...marks, ...objects.map(({ kind, id }) => deleteChange(kind, id, null))])
}

const former = ['api v1', 'db db', 'web db', 'worker v1']

function assertDataReturns(app: App): void {
  const { Id } = app.point
  app.rollBack()
  app.finish('preparing')
  app.finish('installing')
  app.runToEnd()
  assert.deepEqual([app.outcome, app.point.Id, app.point.Phase], ['succeeded', Id, 'restored'])
  assert.deepEqual(app.started, former)
}

function assertCodeReturns(app: App): void {
  app.rollBackCode()
  assert.deepEqual([app.outcome, app.started], ['succeeded', former])
}

/** A state in which 1.4 leaves a deploy, and the release that it becomes. */
interface Deploy {
  readonly prepare: (app: App) => void
  readonly unwritten?: number
  /** What happens under the new leader. */
  readonly goOn?: (app: App) => void
  readonly outcome: string
  readonly started: readonly string[]
}

const deploys: Readonly<Record<string, Deploy>> = {
  finished: {
    prepare: (app) => {
      app.startRelease({ web: 'v2', api: 'v2' })
      app.runToEnd()
    },
    outcome: 'succeeded',
    started: ['api v2', 'db db', 'web v2', 'worker v1'],
  },
  open: {
    prepare: (app) => app.startRelease({ web: 'slow', api: 'v2' }),
    goOn: (app) => app.endSlow('running'),
    outcome: 'succeeded',
    started: ['api v2', 'db db', 'web slow', 'worker v1'],
  },
  paused: {
    prepare: (app) => {
      app.startRelease({ web: 'bad', api: 'v2' })
      app.converge()
      app.answer({ web: 'other' })
    },
    outcome: 'paused, update, web',
    started: ['api v2', 'db db', 'worker v1'],
  },
  interrupted: {
    prepare: (app) => {
      app.startRelease({ web: 'v2' })
      app.runToEnd()
    },
    unwritten: 1,
    outcome: 'failed, ended',
    started: ['api v1', 'db db', 'web v2', 'worker v1'],
  },
  'interrupted and open': {
    prepare: (app) => app.startRelease({ web: 'slow' }),
    unwritten: 1,
    goOn: (app) => app.endSlow('running'),
    outcome: 'failed, ended',
    started: ['api v1', 'db db', 'web slow', 'worker v1'],
  },
}

for (const [title, deploy] of Object.entries(deploys)) {
  for (const assertReturns of [assertCodeReturns, assertDataReturns]) {
    const flag = assertReturns === assertDataReturns ? ' --data' : ''
    test(`stack rollback${flag} takes back a deploy of 1.4 that is ${title}`, () => {
      const app = new App()
      deploy.prepare(app)
      storeAsMarks(app, deploy.unwritten)
      app.converge()
      deploy.goOn?.(app)
      assert.deepEqual([app.newest.Number, app.outcome], [2, deploy.outcome])
      assert.deepEqual(app.started, deploy.started)
      assertReturns(app)
    })
  }
}

test('the upgrade replaces no task, and adopts a deploy once', () => {
  const app = new App()
  const tasks = app.runnable.map(({ id }) => id)
  storeAsMarks(app)
  settle(app)
  assert.deepEqual([app.history, app.runnable.map(({ id }) => id)], [['succeeded'], tasks])
  assert.equal(app.submit({ api: 'v2' }), 2)
})

for (const unwritten of [0, 1]) {
  test(`an open${unwritten ? ', interrupted' : ''} deploy of 1.4 goes back whole if it fails after the upgrade`, () => {
    const app = new App()
    app.startRelease({ worker: 'slow', api: 'v2', blog: specOf('blog', 'v2') })
    app.converge()
    storeAsMarks(app, unwritten)
    app.converge()
    app.endSlow('failed')
    assert.deepEqual([app.outcome, app.started], ['went back, update, worker', former])
  })
}

test('a deploy of 1.4 that is going back goes on, with its comparison', () => {
  const app = new App()
  app.startRelease({ web: 'bad', api: 'v2' })
  app.converge()
  assert.equal(app.states['web'], 'failing')
  storeAsMarks(app)
  app.converge()
  assert.deepEqual([app.newest.State, app.apps], ['going back', ['api v2', 'worker v1']])

  app.answer()
  app.runToEnd()
  assert.deepEqual([app.outcome, app.started], ['went back, update, web', former])
})

test('after a deploy of 1.4 that went back, only the data can return, and its new service stays out', () => {
  const app = new App()
  app.startRelease({ web: 'bad', api: 'v2', blog: specOf('blog', 'v2') })
  app.converge()
  app.answer()
  app.runToEnd()
  storeAsMarks(app)
  app.converge()
  assert.deepEqual([app.outcome, app.started], ['went back, update, web', former])
  assert.match(app.service('blog').body.Inactive ?? '', /went back/)

  assert.throws(() => app.rollBackCode(), /has nothing to roll back/)
  assertDataReturns(app)
})

test('a site that 1.4 has held for a job that it never wrote gets its former version', () => {
  const app = new App()
  app.submit({ migrate: jobOf('migrate', 'v1') })
  app.endJob('migrate')
  app.release({ web: 'v2' })
  storeAsMarks(app, 1)
  const { id, body } = app.service('web')
  const order = { StartsAfter: ['migrate'], StopsBefore: ['migrate'] }
  const Deploy = { ...(body.Deploy ?? assert.fail()), ...order }
  app.apply([updateChange(app.catalog.get('service', id) ?? assert.fail(), { ...body, Deploy })])

  app.finish('copying')
  settle(app)
  assert.deepEqual([app.outcome, app.started], ['failed, ended', former])
  assert.ok(app.tasks.every((it) => it.spec.image !== 'v2' || it.state !== 'running'))
})

test('a site that 1.4 has stopped for a job starts once that has completed', () => {
  const app = new App()
  const terms = { web: { ...after('migrate'), StopsBefore: ['migrate'] } }
  app.startRelease({ web: 'v2', migrate: jobOf('migrate', 'v2') }, { terms })
  app.converge()
  storeAsMarks(app)
  app.wait(60_000)
  assert.deepEqual(app.started, ['api v1', 'db db', 'migrate v2', 'worker v1'])

  app.endJob('migrate')
  app.runToEnd()
  assert.deepEqual([app.outcome, app.started.includes('web v2')], ['succeeded', true])
})

test('a rollback does not undo a change by hand, or a rollback, since the deploy of 1.4', () => {
  const app = new App()
  app.succeed({ web: 'v2', api: 'v2', worker: 'v2' })
  app.setImage('api', 'mine')
  app.apply(rollBackService(app, app.service('worker').id))
  settle(app)
  storeAsMarks(app)
  app.converge()
  app.rollBackCode()
  assert.deepEqual(app.started, ['api mine', 'db db', 'web db', 'worker v1'])
})
