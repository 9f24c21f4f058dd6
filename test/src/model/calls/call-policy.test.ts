import assert from 'node:assert/strict'
import { test } from 'node:test'
import { mayCall } from '#model/calls/call-grant.ts'
import { callerIdentityOf, callPolicyOf } from '#model/calls/call-policy.ts'
import { RestrictedServices } from '#model/calls/enforcement.ts'
import { callersLabelWarnings } from '#model/calls/guard-warnings.ts'
import { renderWarnings } from '#model/warnings.ts'
import { parseMeshLabels } from '#model/labels/mesh-labels.ts'
import { namespaceLabel } from '#model/docker.ts'
import { serviceByName, servicesOf } from '#model/service.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const network = idOf('networkback')
const malformed = 'web;mon'

/** Builds a cluster in which `shop_db` has this value of `mesh.callers`. */
function clusterWith(allow: string | null) {
  const cluster = new FakeCluster()
  cluster.addNetwork('back', '10.9.0.0/24')
  const stacks = { shop_db: 'shop', shop_web: 'shop', shop_fake: '', web: '', mon_a: 'mon' }
  for (const [name, stack] of Object.entries(stacks)) {
    cluster.addService(name, {
      Labels: { [namespaceLabel]: stack },
      TaskTemplate: { ContainerSpec: { Image: 'a' }, Networks: [{ Target: network }] },
    })
  }
  if (allow !== null) {
    const Labels = { [namespaceLabel]: 'shop', 'mesh.callers': allow }
    if (allow === malformed) cluster.storeUncheckedSpec('shop_db', { Labels })
    else cluster.patchSpec('shop_db', { Labels })
  }
  const { catalog } = cluster
  return { catalog, db: serviceByName(catalog, 'shop_db') ?? assert.fail() }
}

const all = 'mon_a shop_db shop_fake shop_web web'
for (const [allow, Allow, expected] of [
  [null, null, all],
  [null, [], 'shop_db shop_web'],
  [null, ['web'], 'shop_db shop_web web'],
  ['*', [], all],
  ['none', null, 'shop_db'],
  ['none', ['stack/mon'], 'mon_a shop_db'],
  ['none', ['mon'], 'shop_db'],
  ['mon,mon_a,shop,shop_web', null, 'shop_db'],
  ['none', ['*:80'], 'shop_db'],
  [null, ['*:80'], all],
  ['web', null, 'shop_db shop_web'],
  ['service/web,service/mon', null, 'shop_db web'],
  ['stack/web,stack/mon:80', null, 'mon_a shop_db'],
  ['fake', null, 'shop_db'],
  ['service/mon_a:80,stack/shop:81,*:82', null, 'mon_a shop_db'],
  [malformed, null, 'shop_db'],
] as const) {
  test(`the label ${allow} and the isolation ${JSON.stringify(Allow)} admit ${expected}`, () => {
    const { catalog, db } = clusterWith(allow)
    const guard = callPolicyOf(catalog, db, Allow ? { Allow } : undefined)
    const admitted = servicesOf(catalog).filter((it) => mayCall(guard, callerIdentityOf(it), 80))
    assert.equal(
      admitted
        .map(({ name }) => name)
        .toSorted()
        .join(' '),
      expected,
    )
    assert.equal(mayCall(guard, {}, 80), expected === all)
  })
}

test('on an isolated network, a service without a stack admits only its own tasks', () => {
  const { catalog } = clusterWith(null)
  const web = serviceByName(catalog, 'web') ?? assert.fail()
  assert.deepEqual(callPolicyOf(catalog, web, { Allow: [] }), [{ serviceId: web.id }])
})

test('a service that is allowed but does not exist opens nothing', () => {
  const { catalog, db } = clusterWith('service/gone')
  assert.deepEqual(callPolicyOf(catalog, db, { Allow: ['service/gone'] }), [{ serviceId: db.id }])
})

test('a service that admits everyone has no guard for its node to enforce', () => {
  const { catalog, db } = clusterWith('*')
  assert.equal(callPolicyOf(catalog, db, { Allow: [] }), undefined)
})

test('a restricted service and its named callers need a node that enforces', () => {
  const { catalog } = clusterWith('stack/mon,*:80')
  const guarded = new RestrictedServices(catalog)
  const needing = servicesOf(catalog).filter(({ id }) => guarded.needsEnforcement(id, [network]))
  assert.deepEqual(needing.map(({ name }) => name).toSorted(), ['mon_a', 'shop_db'])
})

test('a malformed label and an unknown name get the nearest valid form', () => {
  const [problem] = parseMeshLabels({ 'mesh.callers': 'web mon:80/tcp' }).problems
  assert.match(problem?.text ?? '', /did you mean web,mon:80\?/)
  for (const value of ['', 'web:0', 'web:65536', 'none,web']) {
    assert.equal(parseMeshLabels({ 'mesh.callers': value }).problems.length, 1, value)
  }
  const { catalog, db } = clusterWith('web,stack/shop,wep:1,wep:2,mon,mon_a,stack/mom,replica')
  assert.deepEqual(renderWarnings(callersLabelWarnings(catalog, db)).Warnings, [
    'the allowed caller wep is no service of stack shop yet; did you mean web?',
    'the allowed caller mon is no service of stack shop yet; did you mean stack/mon?',
    'the allowed caller mon_a is no service of stack shop yet; did you mean service/mon_a?',
    'the allowed caller mom is no stack yet; did you mean stack/mon?',
    'the allowed caller replica is no service of stack shop yet',
  ])
})
