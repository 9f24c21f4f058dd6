import assert from 'node:assert/strict'
import { test } from 'node:test'
import { beginForService } from '#api/services/begin-restore-point.ts'
import { imagesOfSetAside } from '#model/backup/image-sets.ts'
import {
  checkDataRollbacks,
  checkSparedRestorePoints,
} from '#model/diagnosis/restore-point-rules.ts'
import { dependsOnLabel } from '#model/dependencies.ts'
import { findEarlierFailure, findWayBack } from '#model/releases/way-back.ts'
import { withStopped } from '#model/service.ts'
import { restorePointOf, restorePointsOf, storeRestorePoint } from '#model/volumes/restore-point.ts'
import { isHeld, updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { volumeMount } from '../homes/home-cluster.ts'
import { Labels, Shop } from './shop.ts'

test('the old site serves during the first copy, and no new task starts before every home has finished', () => {
  const shop = new Shop()
  shop.release({ web: 'v2' })
  shop.finish('copying', { b: null })
  assert.deepEqual(shop.started, ['db db', 'web db'])

  shop.finish('copying')
  shop.finish('finishing', { b: null })
  assert.deepEqual(shop.started, ['db db'])

  shop.finish('finishing')
  assert.deepEqual([shop.point.Phase, shop.started], ['ready', ['db db', 'web v2']])
})

/** Returns a shop whose release has changed the uploads, and has failed. */
function pausedShop(): Shop {
  const shop = new Shop()
  shop.startRelease({ web: 'bad' })
  shop.converge()
  shop.answer({ web: 'changed' })
  assert.equal(shop.service('web').updateStatus?.State, 'paused')
  return shop
}

test('a rollback returns code and data, and nothing runs in between', () => {
  const shop = pausedShop()
  shop.rollBack()
  assert.deepEqual([shop.started, volumesOf(shop.catalog).map(isHeld)], [[], [true, true]])

  shop.finish('preparing')
  shop.finish('installing', { b: null })
  shop.wait(3_600_000)
  assert.deepEqual(shop.started, [])

  shop.reportPhase('installing')
  for (let pass = 0; pass < 3; pass++) shop.pass()
  assert.deepEqual(shop.started, ['db db'])

  // The database takes its time, and its health check has not failed.
  shop.report(shop.tasksOf('db').at(-1) ?? assert.fail(), 'starting')
  shop.nowMs += 120_000
  shop.pass()
  assert.deepEqual(shop.started, ['db db'])

  shop.wait(6000)
  const { updateStatus, body } = shop.service('web')
  assert.deepEqual(shop.started, ['db db', 'web db'])
  assert.deepEqual(
    [shop.point.Phase, updateStatus?.State, body.PreviousSpec],
    ['restored', 'rollback_completed', undefined],
  )

  for (const { body: volume } of volumesOf(shop.catalog)) {
    const { SetAside = assert.fail() } = volume
    assert.equal(SetAside.Folder, shop.point.Rollback?.Folder)
    assert.deepEqual(imagesOfSetAside(shop.catalog, SetAside), { web: 'bad', db: 'db' })
  }
})

test('a rollback that cannot work is refused before a task stops', () => {
  const shop = pausedShop()
  const tasks = shop.tasksOf('db').map(({ id }) => id)
  shop.beginRollback()
  shop.finish('checking', { b: { error: 'no room' } })
  assert.deepEqual([shop.point.Phase, shop.point.Obstacle?.Err], ['ready', 'no room'])
  assert.deepEqual(
    shop
      .tasksOf('db')
      .filter((it) => it.isRunnable)
      .map(({ id }) => id),
    tasks,
  )
})

for (const [event, report] of Object.entries({
  'has lost its copy': { error: 'gone' },
  'does not answer': null,
})) {
  test(`a rollback changes nothing if a node ${event}`, () => {
    const shop = pausedShop()
    shop.rollBack()
    shop.finish('preparing', { b: report })
    shop.wait(report === null ? 600_000 : 0)
    assert.deepEqual([shop.point.Phase, shop.service('web').template.image], ['ready', 'bad'])
    assert.deepEqual([shop.service('web').updateStatus?.State, shop.started], ['paused', ['db db']])
  })
}

test('a rollback that a home cannot finish ends, is reported, and can be repeated', () => {
  const shop = pausedShop()
  shop.rollBack()
  shop.finish('preparing')
  shop.finish('installing', { b: { error: 'no room' } })
  assert.deepEqual([shop.point.Phase, volumesOf(shop.catalog).some(isHeld)], ['failed', false])
  assert.match(
    checkDataRollbacks(shop.catalog)[0]?.what ?? '',
    /only a part of its data.*"no room"/,
  )

  const { Rollback } = shop.point
  shop.beginRollback()
  shop.converge()
  shop.finish('installing')
  assert.equal(shop.point.Phase, 'restored')
  assert.deepEqual(shop.point.Rollback, { ...Rollback, Release: 'shop/3' })
  assert.deepEqual(shop.started, ['db db', 'web db'])
})

test('after two failed deploys, a rollback takes the restore point of the version to which it returns', () => {
  const shop = pausedShop()
  const { Id } = shop.point
  shop.startRelease({ web: 'bad2', db: 'v3' })
  shop.wait(60_000)
  assert.notEqual(shop.point.Id, Id)
  assert.equal(findWayBack(shop.catalog, 'shop')?.point.Id, Id)

  shop.addService('worker', { Labels })
  shop.converge()
  shop.rollBack()
  shop.finish('preparing')
  shop.finish('installing')
  assert.deepEqual([shop.point.Id, shop.started], [Id, ['db db', 'web db']])
})

const idsOf = (shop: Shop) =>
  restorePointsOf(shop.catalog)
    .map(([, { Id }]) => Id)
    .sort()

test('every deploy makes a restore point; three stay, and the target of a rollback is removed last', () => {
  const good = new Shop()
  const made = ['v2', 'v3', 'v4', 'v5'].map((web) => {
    good.startRelease({ web })
    good.wait(10_000)
    return good.point.Id
  })
  assert.deepEqual(idsOf(good), made.slice(1).sort())
  good.setDiskPressure('b', 'high')
  good.converge()
  assert.deepEqual(idsOf(good), made.slice(-1))

  const failing = pausedShop()
  const { Id } = failing.point
  for (const web of ['bad2', 'bad3', 'bad4']) {
    failing.failingImages.add(web)
    failing.startRelease({ web })
    failing.wait(60_000)
  }
  assert.equal(idsOf(failing).length, 3)
  assert.equal(findWayBack(failing.catalog, 'shop')?.point.Id, Id)
})

for (const [RestorePoint, outcome] of [
  ['required', ['aborted', ['db db', 'web db']]],
  ['optional', ['skipped', ['db db', 'web v2']]],
] as const) {
  test(`a copy that fails, or is not made in time, ends with the phase ${outcome[0]}`, () => {
    const shops = [new Shop(), new Shop(), new Shop()] as const
    for (const shop of shops) shop.release({ web: 'v2' }, { RestorePoint })
    const [early, late, silent] = shops
    early.finish('copying', { b: { error: 'its disk is not mounted' } })
    late.finish('copying')
    late.finish('finishing', { b: { error: 'too slow' } })
    silent.wait(5 * 60_000)

    for (const shop of shops) shop.answer()
    for (const { point, started } of shops) assert.deepEqual([point.Phase, started], outcome)
  })
}

test('a restore of one volume leaves the restore points as copies, which no rollback takes', () => {
  const shop = pausedShop()
  const { Id } = shop.point
  const [volume = assert.fail()] = volumesOf(shop.catalog)
  shop.apply([updateVolume(volume, { ...volume.body, Epoch: volume.epoch + 1 })])
  shop.wait(1000)
  assert.deepEqual(
    restorePointsOf(shop.catalog).map(([id]) => id),
    [`shop/${Id}`],
  )
  assert.equal(findWayBack(shop.catalog, 'shop'), undefined)
})

test('a writer that is still starting runs on, if the deploy does not replace it', () => {
  const shop = new Shop()
  shop.slowImages.add('db')
  shop.report(shop.tasksOf('db')[0] ?? assert.fail(), 'failed')
  shop.wait(10_000)
  const startingIds = () =>
    shop.tasksOf('db').flatMap((it) => (it.isRunnable && it.state === 'starting' ? it.id : []))
  const before = startingIds()

  shop.release({ web: 'v2' })
  shop.finish('copying')
  assert.deepEqual([shop.point.Phase, before.length, startingIds()], ['finishing', 1, before])
})

test('a writer in a crash loop is stopped for the copy', () => {
  const shop = new Shop()
  shop.release({ web: 'v2' })
  const [db = assert.fail()] = shop.tasksOf('db')
  shop.report(db, 'failed')
  shop.pass()
  shop.finish('copying')
  shop.wait(6000)
  assert.deepEqual([shop.point.Phase, shop.started], ['finishing', []])

  shop.finish('finishing')
  assert.deepEqual(shop.started, ['db db', 'web v2'])
})

test('a stopped site waits for a silent home for 15 s, and then gets its former version', () => {
  const shop = new Shop()
  shop.release({ web: 'v2' })
  shop.finish('copying')
  shop.finish('finishing', { b: null })
  shop.wait(14_000)
  assert.deepEqual(shop.started, ['db db'])

  shop.wait(1000)
  assert.deepEqual([shop.point.Phase, shop.started], ['aborted', ['db db', 'web db']])
  assert.match(shop.service('web').updateStatus?.Message ?? '', /b was not ready within the 15 s/)

  shop.wait(60_000)
  shop.startRelease({ web: 'v2' })
  assert.deepEqual([shop.point.Phase, shop.started], ['ready', ['db db', 'web v2']])
})

test('a home that works on the last changes gets two minutes, for as long as it is up', () => {
  const shops = [new Shop(), new Shop(), new Shop()] as const
  for (const shop of shops) {
    shop.release({ web: 'v2' })
    shop.finish('copying')
    shop.finish('finishing', { b: { step: 0, begunStep: shop.point.Step } })
    shop.wait(40_000)
  }
  const [slow, hanging, dying] = shops
  slow.finish('finishing')
  hanging.wait(80_000)
  dying.setMember('b', 'dead')
  dying.wait(1000)
  assert.deepEqual(
    shops.map(({ point }) => point.Phase),
    ['ready', 'aborted', 'aborted'],
  )
})

test('without room the old version keeps serving, unless the deploy has accepted that', () => {
  const [required, optional] = (['required', 'optional'] as const).map((RestorePoint) => {
    const shop = new Shop()
    const { id } = shop.site
    shop.release({ web: 'v2' }, { RestorePoint })
    const { ID } = shop.point.Volumes.find(({ Name }) => Name === 'rows') ?? assert.fail()
    shop.finish('copying', { b: { refused: { [ID]: 'no room' }, withoutRoom: [ID] } })
    const serves = shop.tasksOf('web').some((it) => it.id === id && it.isRunnable)
    return [shop.point.Phase, serves, shop.point.Omitted.map(({ Name }) => Name)]
  })
  assert.deepEqual(required, ['aborted', true, []])
  assert.deepEqual(optional, ['finishing', false, ['rows']])
})

test('other restore points give way to a rollback that lacks room, once', () => {
  const shop = new Shop()
  for (const web of ['v2', 'v3']) {
    shop.startRelease({ web })
    shop.wait(10_000)
  }
  const { Id, Volumes } = shop.point
  const cramped = { error: 'no room', withoutRoom: Volumes.map(({ ID }) => ID) }
  shop.beginRollback()
  shop.finish('checking', { b: cramped })
  assert.deepEqual([shop.point.Phase, idsOf(shop)], ['checking', [Id]])

  shop.finish('checking', { b: cramped })
  assert.deepEqual([shop.point.Phase, shop.point.Obstacle?.Err], ['ready', 'no room'])
})

test('an aborted deploy starts no task of its own, and leaves a start-first service running', () => {
  const shop = new Shop()
  shop.deploy('api', { on: 'a', mounts: [], Labels, UpdateConfig: { Order: 'start-first' } })
  shop.wait(10_000)
  const [serving] = shop.tasksOf('api')
  shop.release({ web: 'v2', api: 'v2' })
  shop.finish('copying')
  shop.finish('finishing', { b: null })

  shop.nowMs += 15_000
  shop.pass()
  assert.equal(shop.point.Phase, 'aborted')
  assert.deepEqual(
    shop.started.filter((it) => it.endsWith('v2')),
    [],
  )

  shop.wait(10_000)
  assert.deepEqual(shop.started, ['api db', 'db db', 'web db'])
  assert.equal(shop.tasksOf('api').find((it) => it.isRunnable)?.id, serving?.id)
})

test("a restore point outlasts a reboot of the site's own node, on which no task could start", () => {
  const shop = new Shop()
  shop.release({ web: 'v2' })
  shop.finish('copying')
  shop.setMember('a', 'dead')
  shop.wait(60_000)
  shop.setMember('a', 'alive')
  shop.wait(10_000)
  shop.finish('finishing')
  assert.deepEqual([shop.point.Phase, shop.started], ['ready', ['db db', 'web v2']])
})

test('the 15 s begin in the first copy if the old task ends during it', () => {
  const shop = new Shop()
  const old = shop.site
  shop.release({ web: 'v2' })
  shop.wait(60_000)
  shop.report(old, 'failed')
  shop.wait(10_000)
  shop.finish('copying')
  assert.equal(shop.point.Phase, 'finishing')

  shop.wait(5000)
  assert.deepEqual([shop.point.Phase, shop.started], ['aborted', ['db db', 'web db']])
})

test('a volume that its home cannot copy is left out', () => {
  const shop = new Shop()
  shop.release({ web: 'v2' })
  const { ID } = shop.point.Volumes.find(({ Home }) => Home === idOf('b')) ?? assert.fail()
  shop.finish('copying', { b: { refused: { [ID]: 'no room' } } })
  const { Volumes, Omitted } = shop.point
  assert.deepEqual(
    [Volumes.map(({ Name }) => Name), Omitted.map(({ Name }) => Name)],
    [['uploads'], ['rows']],
  )
})

test('a restore point goes after seven days, on a full disk after one, and if its deploy starts no new code', () => {
  for (const end of [
    (it: Shop) => it.advance(7 * 86_400_000),
    (it: Shop) => {
      it.setDiskPressure('b', 'critical')
      it.wait(23 * 3_600_000)
      assert.equal(it.point.Phase, 'ready')
      it.wait(3_600_000)
      assert.equal(it.newest.HasLostRestorePoint, true)
    },
  ]) {
    const shop = new Shop()
    shop.startRelease({ web: 'v2' })
    shop.wait(10_000)
    assert.equal(shop.point.Phase, 'ready')
    end(shop)
    shop.converge()
    assert.equal(restorePointOf(shop.catalog, 'shop'), undefined)
  }

  const shop = new Shop()
  shop.release({ web: 'db' })
  shop.finish('copying')
  shop.wait(15 * 60_000)
  assert.equal(restorePointOf(shop.catalog, 'shop'), undefined)
})

test("a new image of one service begins a restore point of that service's data", () => {
  const shop = new Shop()
  const db = shop.service('db')
  const next = { ...db, template: { ...db.template, image: 'v2' } }
  assert.deepEqual(beginForService(shop, db), [])

  shop.apply(beginForService(shop, next))
  assert.deepEqual(
    restorePointOf(shop.catalog, db.id)?.Volumes.map(({ Name }) => Name),
    ['rows'],
  )
})

const needs = (names: string) => ({ ...Labels, [dependsOnLabel]: names })

test('a rollback stops a worker before the site that it depends on, and the database last', () => {
  const shop = new Shop()
  shop.deploy('worker', { mounts: [volumeMount('queue')], Labels: needs('api,db,web') })
  shop.deploy('api', { mounts: [volumeMount('cache')], Labels: needs('db') })
  shop.wait(10_000)
  shop.wait(10_000)
  shop.startRelease({ web: 'v2' })
  shop.wait(10_000)

  shop.beginRollback()
  shop.reportPhase('checking')
  const stopped: string[] = []
  for (let round = 0; round < 4; round++) {
    while (shop.pass().changes.length > 0);
    const stopping = shop.tasks.filter((it) => !it.isRunnable && !it.hasEnded)
    stopped.push(stopping.map(({ serviceName }) => serviceName).join())
    shop.runAgents()
  }
  assert.deepEqual(stopped, ['worker', 'web', 'api', 'db'])
})

test('a full disk spares the restore point of a paused release, and the doctor names its size', () => {
  const shop = new Shop()
  shop.setDiskPressure('a', 'critical')
  shop.release({ web: 'bad' })
  shop.finish('copying', { a: { bytes: 3e6 }, b: { bytes: 2e6 } })
  shop.finish('finishing')
  shop.answer({ web: 'other' })
  shop.wait(6 * 86_400_000)
  assert.deepEqual([shop.newest.State, shop.point.Phase], ['paused', 'ready'])

  const [{ what, hint } = assert.fail()] = checkSparedRestorePoints(shop.view)
  assert.match(what, /^stack shop keeps a restore point of 4.768MiB on a full disk/)
  assert.match(hint, new RegExp(`meshctl volume rm \\w+@\\w/restore-point/${shop.point.Id}`))
})

/** Returns a shop whose site is in a crash loop. */
function failingShop(): Shop {
  const shop = new Shop()
  shop.failingImages.add('db')
  shop.report(shop.site, 'failed')
  for (let round = 0; round < 3; round++) shop.wait(6000)
  return shop
}

test('no restore point holds up the deploy of a failing site, for lack of time or room or for an error', () => {
  const shops = [failingShop(), failingShop(), failingShop(), failingShop()] as const
  for (const shop of shops) shop.release({ web: 'v2' })
  const [silent, cramped, broken, busy] = shops
  const refused = Object.fromEntries(cramped.point.Volumes.map(({ ID }) => [ID, 'no room']))
  const lack = { refused, withoutRoom: Object.keys(refused) }
  cramped.finish('copying', { a: lack, b: lack })
  broken.finish('copying', { b: { error: 'input/output error' } })
  busy.finish('copying')
  busy.finish('finishing', { b: { step: 0, begunStep: busy.point.Step } })

  for (const shop of [silent, cramped, broken, busy]) {
    shop.answer()
    shop.wait(15_000)
    assert.deepEqual([shop.point.Phase, shop.started], ['skipped', ['db db', 'web v2']])
  }
})

test('a stopped site and a failing database are no outage', () => {
  const stopped = new Shop()
  stopped.patchSpec('web', withStopped(stopped.service('web').body.Spec, true))
  const other = new Shop()
  other.failingImages.add('db')
  other.report(other.tasksOf('db')[0] ?? assert.fail(), 'failed')

  for (const shop of [stopped, other]) {
    shop.wait(6000)
    shop.release({ db: 'v2' })
    assert.deepEqual([shop.point.IsRequired, shop.point.HasOutage], [true, undefined])
  }
})

test('a full disk also spares the restore point from before the first of several failed releases', () => {
  const shop = new Shop()
  const made = ['v2', 'bad', 'bad', 'bad', 'bad'].map((web) => {
    shop.startRelease({ web })
    shop.converge()
    shop.answer()
    shop.wait(10_000)
    return shop.point.Id
  })
  shop.setDiskPressure('a', 'critical')
  shop.converge()
  assert.deepEqual(new Set(idsOf(shop)), new Set([made[0], made[1], made[4]]))
  assert.equal(checkSparedRestorePoints(shop.view).length, 3)
  assert.equal(findEarlierFailure(shop.catalog, shop.point)?.release.Number, 2)
})

test('the deploy that excludes a volume does not copy it', () => {
  const shop = new Shop()
  const db = { ...shop.specWith('db', 'db'), Labels: { ...Labels, 'mesh.backup.exclude': '/rows' } }
  shop.release({ web: 'v2', db })
  assert.deepEqual(
    shop.point.Volumes.map(({ Name }) => Name),
    ['uploads'],
  )
})

test('failed hot fixes do not push out the restore point from before the wrong release', () => {
  const shop = new Shop()
  const [beforeWrong] = ['wrong', 'bad', 'bad2', 'bad', 'bad2'].map((web) => {
    shop.startRelease({ web })
    shop.converge()
    shop.answer()
    shop.wait(10_000)
    return shop.point.Id
  })
  assert.ok(idsOf(shop).includes(beforeWrong ?? ''))
  assert.equal(idsOf(shop).length, 3)
})

test('a restore point stays when its release has renamed every service', () => {
  const shop = new Shop()
  shop.removeService('db')
  shop.startRelease({ site: { ...shop.specWith('web', 'v2'), Name: 'site' } }, { Pruned: ['web'] })
  for (let round = 0; round < 3; round++) {
    shop.answer()
    shop.wait(10_000)
  }
  assert.deepEqual(
    [shop.newest.State, shop.started, shop.point.Phase],
    ['succeeded', ['site v2'], 'ready'],
  )
})

test('a restore point that a manager with a faster clock has begun gets its time', () => {
  const shop = new Shop()
  shop.wait(3_600_000)
  shop.submit({ web: 'v2' }, { RestorePoint: 'required' })
  const begun = { ...shop.point, StepAtMs: shop.nowMs + 60_000 }
  shop.apply([storeRestorePoint(shop.catalog, 'shop', begun) ?? assert.fail()])
  shop.wait(4 * 60_000)
  assert.equal(shop.point.Phase, 'copying')
  shop.wait(60_000)
  assert.equal(shop.point.Phase, 'aborted')
})
