// Names and hosts stay with their owners. `test/fuzz/route-owners.test.ts` generates further cases.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { examineRoutes } from '#api/edge/route-list.ts'
import { accessStateOf } from '#model/access/access-state.ts'
import { listWays } from '#model/access/list-ways.ts'
import { withoutNames } from '#model/edge/scope/bindings.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { routeOwnersOf } from '#model/stats/route-owners.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { OwnedEdge, type ShortLabels } from '#test/support/owned-edge.ts'

const Dynamic = {
  http: {
    routers: { blog: { rule: 'Host(`blog.test`)', service: 'blog', middlewares: ['login'] } },
    services: { blog: { loadBalancer: { servers: [{ url: 'http://web' }] } } },
    middlewares: { login: { forwardAuth: { address: 'http://auth/' } } },
  },
}
const office = '192.0.2.0/24'
const open = (name: string, rule = `Host(\`${name}.test\`)`): ShortLabels => ({
  [`r.${name}.rule`]: rule,
  [`s.${name}.loadbalancer.server.port`]: '80',
})
const guarded = (name: string, rule?: string, range = office): ShortLabels => ({
  ...open(name, rule),
  [`r.${name}.middlewares`]: name,
  [`m.${name}.ipallowlist.sourcerange`]: range,
})
const admin = 'Host(`shop.test`) && PathPrefix(`/admin`)'

const findingsOf = ({ view }: OwnedEdge): string =>
  examineRoutes(view, new Map(), idOf('n1'))?.conflicts.join('\n') ?? ''
const release = (site: OwnedEdge, name: string): OwnedEdge =>
  site.configure({ Bindings: withoutNames(site.edge.settings.Bindings ?? assert.fail(), [name]) })
const blog = (): OwnedEdge =>
  new OwnedEdge().run('blog', 'web').run('sso', 'auth').configure({ Dynamic })

test('no stack or container takes a name of the dynamic file, not even while its owner is absent', () => {
  const site = blog()
  assert.equal(site.deploy('payroll', 'web') + site.deploy('payroll', 'auth', {}, 'proxy'), '')
  site.run('', 'web').run('other', 'auth').run('sso', 'auth')
  assert.equal(site.get('blog.test'), 'login(sso-auth) blog-web')
  assert.equal(findingsOf(site), '')

  assert.equal(site.removeContainer('sso-auth').get('blog.test'), 'login(dns) blog-web')
  assert.match(findingsOf(site), /auth is bound to Compose project sso.*--binding-rm auth/)
  assert.equal(release(site, 'auth').get('blog.test'), 'login(payroll_auth) blog-web')
})

test("the file sees a short name only on the edge's networks", () => {
  const site = new OwnedEdge().configure({ Dynamic })
  assert.match(site.deploy('payroll', 'auth'), /auth is left to the DNS.*write payroll_auth/)
  assert.match(site.deploy('blog', 'web', {}, 'proxy'), /service blog_web.*--binding-rm web/)
  assert.equal(release(site, 'web').get('blog.test'), 'login(dns) blog_web')
})

test("a stack gets the names of the project that it replaces, also after the project's removal", () => {
  const site = blog().removeContainer('sso-auth')
  assert.match(site.deploy('blog', 'web'), /blog_web, and no longer to container blog-web/)
  site.deploy('sso', 'auth')
  assert.deepEqual([site.get('blog.test'), findingsOf(site)], ['login(sso_auth) blog_web', ''])
})

test('an upgrade from 0.8 keeps every target, and doctor names those outside the scope', () => {
  const { Bindings: _, ...stored } = defaultEdgeSettings
  const site = new OwnedEdge({ ...stored, Dynamic })
  site.isBinding = false
  site.deploy('sso', 'auth')
  site.run('shop', 'web1', guarded('shop')).run('hook', 'web2', open('hook', admin))
  const fates = () => [site.get('blog.test'), site.get('shop.test/admin')]
  assert.deepEqual(fates(), ['login(sso_auth) dns', 'hook-web2'])

  site.isBinding = true
  site.configure({}).run('hook', 'web2', open('hook', admin)).deploy('payroll', 'web')
  site.deploy('payroll', 'auth', {}, 'proxy')
  assert.deepEqual(fates(), ['login(sso_auth) dns', 'hook-web2'])
  assert.match(findingsOf(site), /auth still leads to service sso_auth.*write sso_auth/)
})

test("a project's error pages and middlewares stay those that it had", () => {
  const site = new OwnedEdge().run('pages', 'web', open('pages'))
  site.deploy('sso', 'web', guarded('sso'))
  const errors = { 'm.e.errors.service': 'pages', 'm.e.errors.status': '404' }
  site.run('shop', 'web', { ...open('shop'), ...errors, 'r.shop.middlewares': 'sso,e' })
  site.run('other', 'web', { ...open('pages', 'Host(`o.test`)'), 'm.sso.compress': 'true' })
  assert.equal(site.get('shop.test'), `${office} shop-web`)
  assert.equal(site.removeContainer('pages-web').get('shop.test'), '503')
})

test('an unrelated stack gets the host of a project only if it is shared or released', () => {
  const site = new OwnedEdge().run('shop', 'web', open('shop'))
  assert.match(site.deploy('copy', 'web', open('shop')), /stays with Compose project shop/)
  assert.equal(site.get('shop.test'), 'shop-web')
  assert.equal(site.removeContainer('shop-web').get('shop.test'), '404')
  assert.equal(
    release(site, 'shop.test').run('shop', 'web', open('shop')).get('shop.test'),
    'copy_web',
  )

  site.run('wiki', 'web', { ...open('wiki'), 'mesh.route.share-with': 'copy' })
  assert.match(site.deploy('copy', 'wiki', open('wiki')), /it takes over wiki.test/)
})

test('a stack takes over its project once it has all its guards', () => {
  for (const [range, expected] of [
    ['192.0.2.0/25', ['shop_web', '192.0.2.0/25 shop_admin']],
    ['192.0.0.0/16', ['shop-web', `${office} shop-admin`]],
  ] as const) {
    const site = new OwnedEdge().run('shop', 'web', open('shop'))
    site.run('shop', 'admin', guarded('admin', admin))
    assert.match(
      site.deploy('shop', 'web', open('shop')),
      /would lose a guard of route admin@docker/,
    )
    const warnings = site.deploy('shop', 'admin', guarded('admin', admin, range))
    assert.equal(
      /takes over shop.test from Compose project shop/.test(warnings),
      expected[0] === 'shop_web',
    )
    assert.deepEqual([site.get('shop.test'), site.get('shop.test/admin')], expected)
  }
})

test('a takeover keeps a path that was open beside a guard', () => {
  const labels = { ...guarded('shop'), 'r.hook.rule': admin }
  const site = new OwnedEdge().run('shop', 'web', labels)
  site.deploy('shop', 'web', labels)
  assert.deepEqual(
    [site.get('shop.test'), site.get('shop.test/admin')],
    [`${office} shop_web`, 'shop_web'],
  )
})

test("a container's guard for a path on all hosts yields only the hosts of services", () => {
  const site = new OwnedEdge().run('shop', 'web', open('shop'))
  site.run('', 'gate', {
    ...guarded('gate', 'PathPrefix(`/admin`)'),
    'r.own.rule': 'Host(`own.test`)',
  })
  for (let at = 0; at < 12; at++) site.deploy('', `s${at}`, open(`s${at}`))
  assert.deepEqual(
    ['shop.test/admin', 'own.test', 's0.test/admin', 's11.test./admin'].map((url) => site.get(url)),
    [`${office} gate`, 'gate', 's0', 's11'],
  )
  assert.match(site.deploy('shop', 'web', open('shop')), /would lose a guard of route gate@docker/)
})

test("the requests of an inactive guard reach no other owner's site", () => {
  const site = new OwnedEdge().run('shop', 'web', open('shop'))
  site.deploy('', 'wiki', open('wiki'))
  site.run('', 'gate', guarded('gate', `Host(\`wiki.test\`) || ${admin}`))
  assert.deepEqual([site.get('shop.test'), site.get('shop.test/admin')], ['shop-web', '404'])
  const refusal = site.edge.routes.http.find(({ name }) => name.endsWith('@refused'))
  assert.ok(routeOwnersOf(site.edge).has(refusal?.name ?? ''), 'the refusals count to a router')
})

const shop = (): OwnedEdge =>
  new OwnedEdge().run('first', 'web').run('shop', 'web', guarded('shop'))

test('each service of a stack is compared with the project, in whichever order they come', () => {
  const site = shop()
  site.deploy('shop', 'admin', guarded('admin', admin))
  assert.match(site.deploy('shop', 'web', open('shop')), /would lose a guard/)
  assert.equal(site.get('shop.test'), `${office} shop-web`)
  assert.equal(site.removeContainer('shop-web').get('shop.test'), '404')
})

test('a takeover waits for the other projects on the host', () => {
  const site = new OwnedEdge().run('shop', 'web', open('shop')).run('api', 'web', open('a', admin))
  assert.match(site.deploy('shop', 'web', open('shop')), /api-web on n1.*share-with=shop/)
  assert.equal(site.get('shop.test/admin'), 'api-web')
  site.deploy('api', 'web', open('a', admin))
  assert.deepEqual([site.get('shop.test'), site.get('shop.test/admin')], ['shop_web', 'api_web'])
})

test('after a takeover, doctor only advises removing the containers, and none gets the host back', () => {
  const site = shop()
  site.deploy('shop', 'web', guarded('shop'))
  const { broken, takenOver } = examineRoutes(site.view, new Map(), idOf('n1')) ?? assert.fail()
  assert.deepEqual([broken, takenOver], [[], ['shop-web on n1']])

  site.run('shop', 'admin', guarded('admin', admin, '10.0.0.0/8'))
  assert.equal(site.get('shop.test/admin'), `${office} shop_web`)
  site.removeContainer('shop-web').removeContainer('shop-admin')
  assert.equal(site.get('shop.test'), `${office} shop_web`)
})

test("a new container of an older project does not get past a newer project's guard", () => {
  const claim = open('two', 'Host(`shop.test`)')
  for (const labels of [
    { ...claim, 'r.two.priority': '999' },
    { ...claim, 'r.two.priority': '1' },
    guarded('shop', undefined, '0.0.0.0/0'),
    { 'r.two.rule': 'Host(`two.test`)', 'r.two.service': 'shop' },
  ]) {
    const site = new OwnedEdge().run('first', 'web').run('old', 'web', open('old'))
    site.run('shop', 'web', guarded('shop')).run('old', 'two', labels)
    assert.deepEqual([site.get('shop.test'), site.get('two.test')], [`${office} shop-web`, '404'])
  }
})

test('a new route takes no guarded path among the projects that one Traefik had served', () => {
  const site = new OwnedEdge()
  site.isBinding = false
  site.run('old', 'web', open('old')).run('shop', 'web', guarded('shop')).run('last', 'web')
  site.isBinding = true
  site.configure({}).run('old', 'two', open('two', admin))
  assert.equal(site.get('shop.test/admin'), `${office} shop-web`)
})

test("a project that one Traefik had served keeps another's guarded backend, but cannot start to use it", () => {
  const hook = { 'r.hook.rule': 'Host(`hook.test`)', 'r.hook.service': 'shop' }
  const errors = { 'm.e.errors.service': 'shop', 'm.e.errors.status': '404' }
  const rule = { 'r.two.rule': 'Host(`two.test`)' }
  for (const [labels, expected] of [
    [{ ...rule, 'r.two.service': 'shop@docker' }, '404'],
    [{ ...rule, 'r.two.service': 'shop', 'r.two.middlewares': 'shop' }, `${office} shop-web`],
    [{ ...rule, 's.shop.loadbalancer.server.port': '80' }, 'old-two'],
    [{ ...rule, ...errors, 'r.two.middlewares': 'e' }, 'old-two'],
  ] as const) {
    const site = new OwnedEdge()
    site.isBinding = false
    site.run('old', 'web', open('old')).run('shop', 'web', guarded('shop')).run('hook', 'web', hook)
    site.isBinding = true
    site.passSeconds(1).removeContainer('hook-web').run('hook', 'web', hook)
    site.run('old', 'two', labels).run('shop', 'web', guarded('shop'))

    assert.deepEqual(
      ['two.test', 'shop.test', 'hook.test', 'old.test'].map((host) => site.get(host)),
      [expected, `${office} shop-web`, 'shop-web', 'old-web'],
    )
    const steps = site.fateOf('http://two.test').route?.middlewares ?? []
    assert.ok(steps.every(({ kind }) => kind !== 'error-page'))
  }
})

test('a guarded host stays with an absent project until it is released', () => {
  for (const stack of ['shop', 'copy']) {
    const site = shop().removeContainer('shop-web')
    assert.match(site.deploy(stack, 'web', open('shop')), /--binding-rm shop.test/)
    assert.equal(site.get('shop.test'), '404')
    assert.equal(site.run('shop', 'web', guarded('shop')).get('shop.test'), `${office} shop-web`)
  }

  const site = shop().run('other', 'web', open('other', 'Host(`shop.test`)'))
  assert.equal(site.removeContainer('shop-web').get('shop.test'), '404')
  assert.equal(release(site, 'shop.test').get('shop.test'), 'other-web')
})

test('a stack with the same routes and guards takes over from an absent project', () => {
  const site = new OwnedEdge().run('shop', 'web', open('shop'))
  site.run('shop', 'admin', guarded('admin', admin))
  site.removeContainer('shop-admin').removeContainer('shop-web').deploy('shop', 'web', open('shop'))
  assert.equal(site.get('shop.test/admin'), '404')
  assert.match(site.deploy('shop', 'admin', guarded('admin', admin)), /it takes over shop.test/)
  assert.equal(site.get('shop.test/admin'), `${office} shop_admin`)
})

test('the later services of a deploy keep the guards of an absent project', () => {
  const site = shop()
  const later = shop()
  for (const it of [site, later]) {
    it.removeContainer('shop-web').deploy('shop', 'web', guarded('shop'))
  }

  assert.match(site.deploy('shop', 'admin', open('admin', admin)), /would lose a guard/)
  site.deploy('shop', 'api', guarded('api', 'Host(`shop.test`) && PathPrefix(`/api`)'))
  assert.equal(site.passSeconds(3600).get('shop.test/admin'), `${office} shop_web`)
  assert.equal(site.get('shop.test/api'), `${office} shop_api`)
  assert.equal(release(site, 'shop.test').get('shop.test/admin'), 'shop_admin')

  later.passSeconds(3600).deploy('shop', 'admin', open('admin', admin))
  assert.equal(later.get('shop.test/admin'), 'shop_admin')
})

test('a fallback answers for an absent project, and does not keep its host', () => {
  const site = shop().removeContainer('shop-web')
  site.deploy('pages', 'web', { ...open('pages', 'PathPrefix(`/`)'), 'r.pages.priority': '999' })
  assert.equal(site.get('shop.test'), 'pages_web')
  assert.equal(site.run('shop', 'web', guarded('shop')).get('shop.test'), `${office} shop-web`)
})

test('another project may add a path with the guards of the site', () => {
  const site = shop().run('api', 'web', { ...open('api', admin), 'r.api.middlewares': 'shop' })
  assert.equal(site.get('shop.test/admin'), `${office} api-web`)
})

test('containers outside of projects are replicas if their labels are the same', () => {
  const site = shop().run('', 'w1', guarded('w')).run('', 'w2', guarded('w'))
  assert.equal(site.get('w.test'), `${office} w1,w2`)
  assert.equal(site.removeContainer('w1').get('w.test'), `${office} w2`)
  assert.equal(site.removeContainer('w2').run('', 'w3', guarded('w')).get('w.test'), `${office} w3`)
})

test("a container's TLS route for all names yields only the hosts of newer services", () => {
  const relay = {
    'traefik.tcp.routers.all.rule': 'HostSNI(`*`)',
    'traefik.tcp.routers.all.tls.passthrough': 'true',
  }
  const site = new OwnedEdge().run('relay', 'web', relay)
  site.deploy('wiki', 'web', open('wiki'))
  const fallback = { ...open('any', 'PathPrefix(`/`)'), 'r.any.tls': 'true' }
  assert.match(
    site.deploy('any', 'web', fallback),
    /would take the connections of route all@docker/,
  )
  const targets = () => ['a', 'wiki'].map((name) => site.fateOf(`https://${name}.test`).target)
  assert.deepEqual(targets(), ['relay-web', '404'])

  site.run('relay', 'pages', fallback)
  assert.deepEqual(targets(), ['relay-pages', '404'])
})

const signedBy = (name: string) => ({
  clientAuth: {
    caFiles: [`-----BEGIN CERTIFICATE-----${name}`],
    clientAuthType: 'RequireAndVerifyClientCert',
  },
})
const tls = { options: { staff: signedBy('staff'), guests: signedBy('guests') } }
const secure = (name: string, rule: string, options = 'default'): ShortLabels => ({
  ...open(name, rule),
  [`r.${name}.tls.options`]: options,
})

test('a takeover keeps the client certificate that another path requires for the host', () => {
  const api = secure('api', 'Host(`shop.test`) && PathPrefix(`/api`)')
  const site = new OwnedEdge().configure({ Dynamic: { tls } }).run('shop', 'api', api)
  site.run('shop', 'admin', secure('admin', admin, 'staff@file'))
  assert.match(site.deploy('shop', 'api', api), /would lose a guard/)
  assert.match(site.deploy('shop', 'admin', secure('admin', admin, 'staff@file')), /takes over/)
})

test("a new stack changes no client certificate of the file's hosts, nor of a rule for all hosts", () => {
  const http = { routers: { f: { rule: 'Host(`shop.test`)', service: 'a@docker', tls: {} } } }
  const site = new OwnedEdge().run('a', 'web', open('a')).configure({ Dynamic: { http, tls } })
  site.deploy('b', 'web', secure('b', admin, 'staff@file'))
  assert.deepEqual(site.fateOf('https://shop.test').guards, [])

  site.deploy('c', 'web', secure('c', 'PathPrefix(`/c`)', 'staff@file'))
  site.deploy('d', 'web', secure('d', 'PathPrefix(`/longer`)', 'guests@file'))
  assert.deepEqual(site.fateOf('https://x.test/c').guards, ['certificate(staff)'])
})

test('the access list shows no guard on a host that the guard has yielded', () => {
  for (const path of ['', ' && PathPrefix(`/admin`)']) {
    const gate = { ...guarded('gate', 'PathPrefix(`/admin`)'), 'r.gate.priority': '900' }
    const site = new OwnedEdge().run('gate', 'web', gate)
    site.deploy('shop', 'web', open('shop', `Host(\`shop.test\`)${path}`))
    assert.equal(site.get('shop.test/admin'), 'shop_web')

    const way = listWays(accessStateOf(site.view)).find(({ name }) => name === 'shop')
    assert.deepEqual([way?.clients.kind, way?.route?.exceptions.length], ['anyone', 0])
  }
})
