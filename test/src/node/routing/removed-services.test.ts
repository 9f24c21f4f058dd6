import assert from 'node:assert/strict'
import { test } from 'node:test'
import { deleteChange } from '#model/catalog-object.ts'
import { mayCall } from '#model/calls/call-grant.ts'
import { eligibleBackends, virtualIpsOf } from '#node/network/overlay-rules.ts'
import { NetworkDeriver } from '#node/routing/derive-networks.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

const stackLabel = { 'com.docker.stack.namespace': 'shop' }

/** Runs `shop_db` and its only caller `shop_web`, and removes the caller. */
function removeCaller() {
  const cluster = new FakeCluster()
  const self = cluster.addNode('n1')
  const Target = cluster.addNetwork('back', '10.0.2.0/24')
  const add = (name: string, callers: string): string =>
    cluster.addService(name, {
      Labels: { ...stackLabel, 'mesh.callers': callers },
      TaskTemplate: { ContainerSpec: { Image: name }, Networks: [{ Target, Aliases: ['short'] }] },
    })
  const db = add('shop_db', 'web:5432')
  const web = add('shop_web', 'none')
  cluster.converge()

  const deriver = new NetworkDeriver()
  const next = () =>
    deriver.derive({ view: cluster.view, self, version: 1 }).networks[0] ?? assert.fail()
  const before = next()
  const vip = before.services.find(({ id }) => id === web)?.vip ?? assert.fail()
  const holders = () => virtualIpsOf([next()]).filter(({ address }) => address === vip)
  cluster.apply([deleteChange('service', web, null)])
  return { cluster, add, next, holders, before, db, web }
}

test('a removed service keeps its virtual IP and its guard until its tasks have ended', () => {
  const { cluster, next, holders, before, web } = removeCaller()
  const [held = assert.fail()] = holders()
  assert.deepEqual([held.isRemoved, held.aliases, eligibleBackends(held)], [true, [], []])
  assert.deepEqual(
    held.backends.map(({ state, stack }) => `${state} ${stack}`),
    ['draining shop'],
  )
  cluster.pass()
  assert.deepEqual([holders().length, next().guards], [1, before.guards])

  cluster.converge()
  assert.doesNotMatch(JSON.stringify(next()), new RegExp(web))
})

test('a successor takes over the virtual IP, and the old task keeps its connections', () => {
  const { add, holders, web } = removeCaller()
  const successor = add('shop_web', 'none')
  assert.deepEqual(
    holders().map(({ id, backends }) => [id, backends.map(({ serviceId }) => serviceId)]),
    [[successor, [web]]],
  )
})

test('a removed service may call beside its successor, until the callee drops its name', () => {
  const { cluster, add, next, db, web } = removeCaller()
  const successor = add('shop_web', 'none')
  const may = (serviceId: string, port: number) => mayCall(next().guards?.[db], { serviceId }, port)
  assert.deepEqual([may(web, 5432), may(successor, 5432), may(web, 22)], [true, true, false])

  cluster.patchSpec('shop_db', { Labels: { ...stackLabel, 'mesh.callers': 'none' } })
  assert.equal(may(web, 5432), false)
})

test('the virtual IP of a removed service leads no new connection to a successor without that address', () => {
  const [held = assert.fail()] = removeCaller().holders()
  const ready = held.backends.map((task) => ({
    ...task,
    serviceId: 'next',
    state: 'ready' as const,
  }))
  assert.deepEqual(eligibleBackends({ ...held, backends: ready }), [])
})
