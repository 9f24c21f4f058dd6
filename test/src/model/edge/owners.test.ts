// The rules of "Routes of several stacks" in docs/reference/routes.md. `test/fuzz/route-owners.test.ts` varies the order.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { examineRoutes } from '#api/edge/route-list.ts'
import { closedEdge } from '#manager/health/route-rules.ts'
import { accessStateOf } from '#model/access/access-state.ts'
import { listWays } from '#model/access/list-ways.ts'
import { nameOfStep } from '#model/edge/resolve/middlewares.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { OwnedEdge, type ShortLabels } from '#test/support/owned-edge.ts'
import { problemsOf } from './compile-labels.ts'

const office = '192.0.2.0/24'
const home = '198.51.100.0/24'
const shop = 'Host(`shop.test`)'
const admin = `${shop} && PathPrefix(\`/admin\`)`

const open = (name: string, rule = `Host(\`${name}.test\`)`): ShortLabels => ({
  [`r.${name}.rule`]: rule,
  [`s.${name}.loadbalancer.server.port`]: '80',
})
const allowList = (range = office): ShortLabels => ({ 'm.lan.ipallowlist.sourcerange': range })
const using = (name: string, middlewares: string, rule?: string): ShortLabels => ({
  ...open(name, rule),
  [`r.${name}.middlewares`]: middlewares,
})
const guarded = (name: string, rule?: string, range = office): ShortLabels => ({
  ...using(name, 'lan', rule),
  ...allowList(range),
})
const sharedWith = (names: string): ShortLabels => ({ 'mesh.route.share-with': names })
const login = (host: string): ShortLabels => ({ 'm.login.forwardauth.address': `http://${host}/` })

/** Deploys one service `web` for each stack. */
function withStacks(stacks: Record<string, ShortLabels>, site = new OwnedEdge()): OwnedEdge {
  for (const [stack, labels] of Object.entries(stacks)) site.deploy(stack, 'web', labels)
  return site
}

test('the highest priority gets a request, and an intended overlap causes no warning', () => {
  const site = withStacks({
    blue: { ...guarded('blue', shop), 'r.blue.priority': '100' },
    green: { ...open('green', shop), 'r.green.priority': '200' },
  })
  assert.equal(site.get('shop.test'), 'green_web')

  site.deploy('pause', 'web', { ...open('all', 'PathPrefix(`/`)'), 'r.all.priority': '900' })
  assert.deepEqual([site.get('shop.test'), problemsOf(site.edge)], ['pause_web', ''])
  site.removeService('pause_web').removeService('green_web')
  assert.equal(site.get('shop.test'), `${office} blue_web`)
})

test('in a tie, an exact host comes first, then a guarded route, then the name', () => {
  const site = withStacks({
    w: { ...guarded('a', 'HostRegexp(`test`)'), 'r.a.priority': String(shop.length) },
    x: open('c', shop),
    y: open('b', shop),
    z: guarded('d', shop),
  })
  assert.deepEqual(
    site.edge.routes.http.map(({ name }) => name),
    ['d', 'b', 'c', 'a'],
  )
})

test('two stacks keep their own routers, middlewares and tasks under the same names', () => {
  const site = withStacks({ production: guarded('web', shop) })
  const [{ key } = assert.fail()] = site.edge.upstreams
  assert.equal(site.deploy('staging', 'web', guarded('web', 'Host(`staging.test`)', home)), '')

  assert.deepEqual(
    [site.get('shop.test'), site.get('staging.test')],
    [`${office} production_web`, `${home} staging_web`],
  )
  assert.deepEqual(
    site.edge.routers.map(({ name }) => name),
    ['web@production_web', 'web@staging_web'],
  )
  assert.equal(site.edge.upstreams[0]?.key, key, 'the ingress keeps its connections')
})

test('within one stack, a name with two definitions breaks its routes', () => {
  const site = withStacks({ a: guarded('one') })
  assert.match(
    site.deploy('a', 'other', guarded('two', undefined, home)),
    /lan is defined differently/,
  )
  assert.deepEqual([site.get('one.test'), site.get('two.test')], ['503', '503'])
  site.deploy('a', 'other', open('one', shop))
  assert.deepEqual([site.get('one.test'), site.get('shop.test')], ['503', '404'])
})

test('equal routers share their requests, and other routers keep to their own tasks', () => {
  const preview = { 'r.preview.rule': 'Host(`green.test`)' }
  const site = withStacks({ blue: guarded('shop'), green: { ...guarded('shop'), ...preview } })
  assert.deepEqual(
    [site.get('shop.test'), site.get('green.test')],
    [`${office} blue_web,green_web`, 'green_web'],
  )

  site.deploy('green', 'web', guarded('shop', shop, home))
  assert.equal(site.get('shop.test'), `${office} blue_web`)

  const route = { 'mesh.route': 'shop.test:80' }
  assert.equal(withStacks({ blue: route, green: route }).get('shop.test'), 'blue_web,green_web')
})

test('TCP and UDP routers are replicas in the same way', () => {
  const dns = { Name: 'dns', Protocol: 'udp', Port: 53 } as const
  const labels = {
    'traefik.tcp.routers.db.rule': 'HostSNI(`db.test`)',
    'traefik.tcp.routers.db.tls': 'true',
    'traefik.tcp.services.db.loadbalancer.server.port': '5432',
    'traefik.udp.routers.db.entrypoints': 'dns',
    'traefik.udp.services.db.loadbalancer.server.port': '53',
  }
  const site = withStacks({ blue: labels, green: labels })
  const { routes, upstreams } = site.configure({
    EntryPoints: [...defaultEdgeSettings.EntryPoints, dns],
  }).edge
  assert.equal(site.fateOf('https://db.test').target, 'blue_web,green_web')
  assert.equal(upstreams.find(({ key }) => key === routes.udp[0]?.upstream)?.members.length, 2)
})

test("a copy with its own login server does not reach the original's tasks", () => {
  const labels = { ...using('shop', 'login'), ...login('web') }
  const site = new OwnedEdge().run('shop', 'web', labels).run('copy', 'web', labels)
  assert.equal(site.get('shop.test'), 'login(copy-web) copy-web')
})

const fateWith = (others: Record<string, ShortLabels>): string =>
  withStacks({ shop: using('shop', 'lan'), ...others }).get('shop.test')

test('a foreign middleware must be unique, and equal definitions count as one', () => {
  assert.equal(fateWith({}), '503')
  assert.equal(fateWith({ a: allowList(), b: allowList() }), `${office} shop_web`)
  assert.equal(fateWith({ a: allowList(), b: allowList(home) }), '503')
})

test('a renamed login stack guards the sites once the old stack is gone', () => {
  const site = withStacks({ shop: using('shop', 'login'), sso: login('web') })
  assert.match(site.deploy('id', 'web', login('web')), /route shop answers 503/)
  assert.equal(site.removeService('sso_web').get('shop.test'), 'login(id_web) shop_web')
})

test("a chain means its own stack's middlewares, whoever uses it", () => {
  const sso = { 'm.staff.chain.middlewares': 'lan', ...allowList() }
  const site = withStacks({ sso, shop: { ...using('shop', 'staff'), ...allowList(home) } })
  assert.equal(site.get('shop.test'), `${office} shop_web`)
})

test('no stack replaces the middleware of an entry point', () => {
  const site = withStacks({ sso: allowList(), shop: { ...open('shop'), 'm.lan.compress': 'true' } })
  site.configure({ EntryPointDefaults: { web: { Middlewares: ['lan@swarm'] } } })
  assert.equal(site.get('shop.test'), '503')
})

const borrower = { ...open('x'), 'r.x.service': 'shop' }

test('a foreign backend must be unique, or that of replicas', () => {
  const site = withStacks({ x: borrower, blue: open('shop'), green: open('shop') })
  assert.equal(site.get('x.test'), 'blue_web,green_web')
  site.deploy('green', 'web', open('shop', 'Host(`other.test`)'))
  assert.equal(site.get('x.test'), '503')
})

test('guarded tasks are lent only by share-with, and access agrees on what a guard is', () => {
  for (const [labels, isGuarded] of [
    [guarded('shop'), true],
    [open('shop', `${shop} && ClientIP(\`${office}\`)`), true],
    [guarded('shop', shop, '0.0.0.0/0'), false],
    [open('shop', `${shop} && ClientIP(\`0.0.0.0/0\`)`), false],
    [open('shop'), false],
  ] as const) {
    const site = withStacks({ shop: labels, x: borrower })
    assert.equal(site.get('x.test'), isGuarded ? '503' : 'shop_web')
    const way = listWays(accessStateOf(site.view)).find(({ name }) => name === 'shop')
    assert.equal(way?.guards.length, Number(isGuarded))

    site.deploy('shop', 'web', { ...labels, ...sharedWith('x') })
    assert.equal(site.get('x.test'), 'shop_web')
  }
})

test('a guarded route also guards the tasks of another service of its stack', () => {
  const site = withStacks({ shop: { 's.shop.loadbalancer.server.port': '80' }, x: borrower })
  const front = { ...guarded('front'), 'r.front.service': 'shop' }
  site.deploy('stranger', 'front', front)
  assert.equal(site.get('x.test'), 'shop_web')
  site.deploy('shop', 'front', front)
  assert.equal(site.get('x.test'), '503')
})

test('a container gets no host of a service on another entry point', () => {
  const secure = { ...open('shop'), 'r.shop.entrypoints': 'websecure', 'r.shop.tls': 'true' }
  const plain = { ...open('x', shop), 'r.x.entrypoints': 'web' }
  assert.equal(withStacks({ shop: secure }).run('x', 'web', plain).get('shop.test'), '404')
})

test('neither an equal guard nor a broken guard lends tasks', () => {
  const withGuard = { ...borrower, 'r.x.middlewares': 'lan' }
  assert.equal(withStacks({ shop: guarded('shop'), x: withGuard }).get('x.test'), '503')
  assert.equal(withStacks({ shop: using('shop', 'missing'), x: borrower }).get('x.test'), '503')

  const site = new OwnedEdge().run('shop', 'web', guarded('shop')).run('x', 'web', borrower)
  assert.equal(withStacks({ shop: open('shop') }, site).get('x.test'), '503')
})

test('the dynamic file needs no label, and its backend lends nothing further', () => {
  const http = {
    routers: { f: { rule: 'Host(`file.test`)', service: 'f' } },
    services: { f: { loadBalancer: { servers: [{ url: 'http://shop_web' }] } } },
  }
  const site = withStacks({ shop: guarded('shop'), x: { ...borrower, 'r.x.service': 'f@file' } })
  site.configure({ Dynamic: { http } })
  assert.deepEqual([site.get('file.test'), site.get('x.test')], ['shop_web', '503'])
})

/** A dynamic file that routes `file.test` to one server, behind an allow list. */
const guardingFile = (url: string) => ({
  Dynamic: {
    http: {
      routers: { f: { rule: 'Host(`file.test`)', service: 'f', middlewares: ['lan'] } },
      services: { f: { loadBalancer: { servers: [{ url }] } } },
      middlewares: { lan: { ipAllowList: { sourceRange: [office] } } },
    },
  },
})

test('a guard in the dynamic file keeps other stacks from its tasks and its servers', () => {
  const site = withStacks({ shop: { 's.shop.loadbalancer.server.port': '80' }, x: borrower })
  assert.equal(site.configure(guardingFile('http://shop_web')).get('x.test'), '503')

  site
    .configure(guardingFile('http://192.0.2.7'))
    .deploy('x', 'web', { ...borrower, 'r.x.service': 'f@file' })
  assert.equal(site.get('x.test'), '503')
})

test('a container gets no host that the dynamic file routes to a service', () => {
  const site = withStacks({ shop: {} }).configure(guardingFile('http://shop_web'))
  site.run('x', 'web', { ...open('file'), 'r.file.priority': '900' })
  assert.equal(site.get('file.test'), `${office} shop_web`)
})

const fateOfBorrower = (ofShop: ShortLabels, ofBorrower: ShortLabels = {}) =>
  withStacks({ shop: { ...guarded('shop'), ...ofShop }, x: { ...borrower, ...ofBorrower } }).get(
    'x.test',
  )

test('share-with lends guarded tasks only from their owner, and only to whom it names', () => {
  assert.deepEqual(
    ['*', 'x_web', 'y,x', 'x_', 'xy'].map((names) => fateOfBorrower(sharedWith(names))),
    ['shop_web', 'shop_web', 'shop_web', '503', '503'],
  )
  assert.equal(fateOfBorrower({}, sharedWith('shop')), '503')
})

test('a stack, a lone service, a project and a lone container of one name are four owners', () => {
  const services = withStacks({ shop: guarded('shop') })
  services.deploy('', 'shop', borrower)
  const containers = new OwnedEdge().run('shop', 'web', guarded('shop')).run('', 'shop', borrower)
  assert.deepEqual([services.get('x.test'), containers.get('x.test')], ['503', '503'])
})

test("a service gets no container's middleware through a chain that another route has used", () => {
  const http = {
    routers: { f: { rule: 'Host(`file.test`)', service: 'f', middlewares: ['staff'] } },
    services: { f: { loadBalancer: { servers: [{ url: 'http://192.0.2.7' }] } } },
    middlewares: { staff: { chain: { middlewares: ['lan@docker'] } } },
  }
  const site = new OwnedEdge().configure({ Dynamic: { http } }).run('gate', 'web', allowList())
  site.deploy('shop', 'web', using('shop', 'staff@file'))
  assert.deepEqual([site.get('file.test'), site.get('shop.test')], [`${office} dns`, '503'])
})

test("a container with a service's labels is no replica of that service", () => {
  const labels = open('all', 'PathPrefix(`/`)')
  assert.doesNotMatch(withStacks({ shop: labels }).run('x', 'web', labels).get('shop.test'), /,/)
})

test('a guarded path that cannot be built does not fall to the open site around it', () => {
  for (const mistake of [
    { 'r.admin.service': 'gone' },
    { 'r.admin.middlewares': 'gone' },
    { 'r.admin.middlewares': 'staff', 'm.staff.chain.middlewares': 'lan,gone' },
    { 'r.admin.middlewares': 'staff', 'm.staff.chain.middlewares': 'lan,staff' },
    { 'm.lan.ipallowlist.sourcerange': 'office' },
    { 'r.admin.rule': 'Hots(`shop.test`)' },
  ]) {
    const site = withStacks({
      shop: { ...guarded('admin', admin), 'r.site.rule': shop, ...mistake },
    })
    assert.equal(site.get('shop.test/admin'), '503', JSON.stringify(mistake))
  }
})

test("an error page comes from another owner's guarded tasks only if they are shared", () => {
  const errors = { 'm.e.errors.service': 'shop', 'm.e.errors.status': '400-499' }
  for (const [ofShop, ofOther, hasPage] of [
    [{}, errors, false],
    [sharedWith('x'), errors, true],
    [errors, {}, true],
  ] as const) {
    const site = withStacks({
      shop: { ...guarded('shop'), ...ofShop },
      x: { ...using('x', 'e'), ...ofOther },
    })
    assert.equal(site.fateOf('http://x.test').route?.middlewares.length, Number(hasPage))
    const { conflicts } = examineRoutes(site.view, new Map(), idOf('n1')) ?? assert.fail()
    assert.equal(conflicts.join().includes('share-with=x'), !hasPage)
  }
})

test('a service and a container each keep their paths on a shared host', () => {
  const site = new OwnedEdge().run('front', 'web', { ...open('shop'), ...sharedWith('api') })
  assert.match(
    site.deploy('api', 'web', open('api', admin)),
    /give api_web the label mesh.route.share-with=front/,
  )
  assert.deepEqual([site.get('shop.test'), closedEdge(site.view).length], ['404', 1])

  site.deploy('api', 'web', { ...open('api', admin), ...sharedWith('front') })
  assert.deepEqual([site.get('shop.test'), site.get('shop.test/admin')], ['front-web', 'api_web'])
})

test("a container's pattern does not get a service's host by a trailing dot", () => {
  const labels = { ...open('x', 'HostRegexp(`^shop[.]test[.]$`)'), 'r.x.priority': '900' }
  assert.equal(
    withStacks({ shop: open('shop') })
      .run('x', 'web', labels)
      .get('shop.test.'),
    'shop_web',
  )
})

test("a container's TLS route for all names leaves out only the hosts of services", () => {
  const relay = {
    'traefik.tcp.routers.all.rule': 'HostSNI(`*`)',
    'traefik.tcp.routers.all.tls.passthrough': 'true',
  }
  const site = withStacks({ wiki: open('wiki') }).run('relay', 'web', relay)
  assert.deepEqual(
    ['a', 'wiki'].map((name) => site.fateOf(`https://${name}.test`).target),
    ['relay-web', '404'],
  )
})

test("the access list shows no guard on a host that a container's guard leaves out", () => {
  for (const rule of [shop, admin]) {
    const gate = { ...guarded('gate', 'PathPrefix(`/admin`)'), 'r.gate.priority': '900' }
    const site = withStacks({ shop: open('shop', rule) }).run('gate', 'web', gate)
    assert.equal(site.get('shop.test/admin'), 'shop_web')

    const way = listWays(accessStateOf(site.view)).find(({ name }) => name === 'shop')
    assert.deepEqual([way?.clients.kind, way?.route?.exceptions.length], ['anyone', 0])
  }
})

test('after the import of a Traefik with both providers, NAME@docker means no middleware of a service', () => {
  const site = new OwnedEdge().run('sso', 'gate', allowList()).configure({
    TraefikReach: { Networks: ['back'], Providers: ['docker', 'swarm'], OtherBridges: [] },
  })
  site.deploy('shop', 'web', { ...using('shop', 'lan@docker'), 'm.lan.compress': 'true' })
  assert.equal(site.get('shop.test'), '503')
})

test("the middleware of a mesh.route label is named without its container's id", () => {
  const labels = { 'mesh.route': 'a.test:80', 'mesh.route.allow': office }
  const { routers } = new OwnedEdge().run('a', 'web', labels).edge
  assert.deepEqual(
    routers.flatMap(({ middlewares }) => middlewares.map(nameOfStep)),
    ['allow@mesh'],
  )
})
