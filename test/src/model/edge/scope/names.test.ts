// Logins, middlewares and error pages stay with their owners.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { examineRoutes } from '#api/edge/route-list.ts'
import { nameOfStep } from '#model/edge/middleware-registry.ts'
import { withoutNames } from '#model/edge/scope/bindings.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { OwnedEdge, type ShortLabels } from '#test/support/owned-edge.ts'

const office = '192.0.2.0/24'
const route = (name: string, middlewares = ''): ShortLabels => ({
  [`r.${name}.rule`]: `Host(\`${name}.test\`)`,
  [`s.${name}.loadbalancer.server.port`]: '80',
  ...(middlewares && { [`r.${name}.middlewares`]: middlewares }),
})
const withLogin = (name: string, host: string): ShortLabels => ({
  ...route(name, name),
  [`m.${name}.forwardauth.address`]: `http://${host}/`,
})
const allowList = (range = office): ShortLabels => ({ 'm.lan.ipallowlist.sourcerange': range })

const findingsOf = ({ view }: OwnedEdge): string =>
  examineRoutes(view, new Map(), idOf('n1'))?.conflicts.join('\n') ?? ''
const release = (site: OwnedEdge, name: string): OwnedEdge =>
  site.configure({ Bindings: withoutNames(site.edge.settings.Bindings ?? assert.fail(), [name]) })

test('a takeover waits until the login leads to the successor of its server', () => {
  const wiki = withLogin('wiki', 'auth')
  const site = new OwnedEdge().run('sso', 'auth').run('wiki', 'web', wiki)
  site.deploy('payroll', 'auth', {}, 'proxy')
  assert.match(site.deploy('wiki', 'web', wiki, 'proxy'), /would lose a guard/)
  assert.equal(site.get('wiki.test'), 'login(sso-auth) wiki-web')

  site.deploy('sso', 'auth', {}, 'proxy')
  assert.equal(site.get('wiki.test'), 'login(sso_auth) wiki_web')
})

test('a stack has the bindings of its project, also if the project is down', () => {
  const wiki = withLogin('wiki', 'auth')
  const site = new OwnedEdge().run('sso', 'auth').run('wiki', 'web', wiki)
  site.removeContainer('wiki-web').deploy('payroll', 'auth', {}, 'proxy')
  assert.match(site.deploy('wiki', 'web', wiki, 'proxy'), /auth is bound to Compose project sso/)
  assert.doesNotMatch(site.get('wiki.test'), /payroll/)
})

test('a name that was left to the DNS goes to a new owner only after its release', () => {
  const site = new OwnedEdge().run('a', 'web', withLogin('a', 'sso')).run('x', 'sso')
  assert.match(findingsOf(site), /sso stays with the DNS.*--binding-rm sso/)
  site.deploy('b', 'web', withLogin('b', 'sso'), 'proxy')
  assert.match(site.deploy('y', 'sso', {}, 'proxy'), /--binding-rm sso/)
  const fates = () => [site.get('a.test'), site.get('b.test')]
  assert.deepEqual(fates(), ['login(dns) a-web', 'login(dns) b_web'])

  release(site, 'sso')
  assert.deepEqual(fates(), ['login(x-sso) a-web', 'login(y_sso) b_web'])
})

test('a login server may come later if it is of the same owner, named in full, or imported', () => {
  for (const [stack, host, isImporting] of [
    ['a', 'auth', false],
    ['sso', 'sso_auth', false],
    ['sso', 'auth', true],
  ] as const) {
    const site = new OwnedEdge()
    site.deploy('a', 'web', withLogin('a', host), 'proxy')
    site.isImporting = isImporting
    site.deploy(stack, 'auth', {}, 'proxy')
    assert.equal(site.get('a.test'), `login(${stack}_auth) a_web`)
  }
})

test("an error page comes from another owner's guarded tasks only behind its guard, or if shared", () => {
  const errors = { 'm.e.errors.service': 'shop', 'm.e.errors.status': '400-499' }
  for (const [ofShop, ofOther, hasPage] of [
    [{}, { ...route('x', 'e'), ...errors }, false],
    [{}, { ...route('x', 'e,lan'), ...errors }, false],
    [{}, { ...route('x', 'lan,e'), ...errors }, true],
    [{ 'mesh.route.share-with': 'x' }, { ...route('x', 'e'), ...errors }, true],
    [errors, route('x', 'e'), true],
  ] as const) {
    const site = new OwnedEdge()
    site.run('shop', 'web', { ...route('shop', 'lan'), ...allowList(), ...ofShop })
    const steps = site.run('x', 'web', ofOther).fateOf('http://x.test').route?.middlewares
    assert.equal(
      steps?.some(({ kind }) => kind === 'error-page'),
      hasPage,
    )
    assert.equal(/share-with=x/.test(findingsOf(site)), !hasPage)
  }
})

test('a login may ask a guarded login server, but no site that is behind another login', () => {
  for (const [labels, expected] of [
    [{ ...route('sso', 'lan'), ...allowList() }, 'login(sso_web) x_web'],
    [withLogin('sso', 'web'), 'login(sso_web) x_web'],
    [withLogin('sso', 'login.example.com'), '503'],
  ] as const) {
    const site = new OwnedEdge()
    site.deploy('sso', 'web', labels)
    site.deploy('x', 'web', withLogin('x', 'sso_web'))
    assert.equal(site.get('x.test'), expected)
  }
})

test('the tasks of a closed route get no route, login or error page of another owner', () => {
  const site = new OwnedEdge()
  site.deploy('shop', 'web', route('shop', 'missing'))
  site.deploy('x', 'web', withLogin('x', 'shop_web'))
  assert.equal(site.get('x.test'), '503')

  site.deploy('y', 'web', { ...route('y'), 'r.y.service': 'shop' })
  assert.equal(site.get('y.test'), '404')

  const errors = { 'm.e.errors.service': 'shop', 'm.e.errors.status': '404' }
  site.deploy('z', 'web', { ...route('z', 'e'), ...errors })
  assert.deepEqual(site.fateOf('http://z.test').route?.middlewares, [])
})

test("a removed stack's guard is not replaced by that of another stack", () => {
  const site = new OwnedEdge()
  const sso = { ...route('sso'), ...allowList() }
  site.deploy('sso', 'web', sso)
  site.deploy('a', 'web', route('a', 'lan'))
  const { version } = site.catalog.get('service', 'sso_web') ?? assert.fail()
  site.apply([{ kind: 'delete', ref: { kind: 'service', id: 'sso_web' }, ifVersion: version }])
  site.configure({}).deploy('x', 'web', { ...route('x', 'lan'), ...allowList('0.0.0.0/0') })
  assert.deepEqual([site.get('a.test'), site.get('x.test')], ['503', '0.0.0.0/0 x_web'])

  site.deploy('sso', 'web', sso)
  assert.equal(site.get('a.test'), `${office} a_web`)
})

test("the middleware of a mesh.route label is named without its container's id", () => {
  const labels = { 'mesh.route': 'a.test:80', 'mesh.route.allow': office }
  const { routers } = new OwnedEdge().run('a', 'web', labels).edge
  assert.deepEqual(
    routers.flatMap(({ middlewares }) => middlewares.map(nameOfStep)),
    ['allow@mesh'],
  )
})
