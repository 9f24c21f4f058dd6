// The rules between the routes of different stacks.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import { compileLabels, compileViews, problemsOf, serviceWith } from './compile-labels.ts'
import { htpasswd, labelsOf, type ServiceLabels } from './label-cases.ts'

const hostA = 'Host(`a.test`)'
const stack = (name: string) => ({ 'com.docker.stack.namespace': name })
const share = (names: string) => ({ 'mesh.route.share-with': names })
const port = (backend: string) => ({ [`s.${backend}.loadbalancer.server.port`]: '80' })
const guard = (router: string) => ({
  [`r.${router}.middlewares`]: 'auth',
  'm.auth.basicauth.users': htpasswd,
})
const guarded = (rule = hostA) => ({ 'r.old.rule': rule, ...guard('old') })
const rival = (rule = hostA) => ({ 'r.new.rule': rule, 'r.new.priority': '900' })
const EntryPoints = [
  ...defaultEdgeSettings.EntryPoints,
  { Name: 'db', Protocol: 'tcp', Port: 5432 },
] as const

const inactiveIn = ({ routers }: CompiledEdge): string[] =>
  routers.filter(({ isInactive }) => isInactive).map(({ name }) => name)

/** What happens to the router `new`. */
function fateOf(services: ServiceLabels, settings: Partial<EdgeSettings> = {}): string {
  const { routers, routes } = compileLabels(services, { EntryPoints, ...settings })
  const { isInactive, problems } = routers.find(({ name }) => name === 'new') ?? assert.fail()
  const isServed = [...routes.http, ...routes.tcp].some(({ name }) => name === 'new')
  assert.equal(isServed, isInactive !== true)
  return isInactive ? 'inactive' : problems.length > 0 ? 'warned' : 'quiet'
}

const admin = `${hostA} && PathPrefix(\`/admin\`)`
const rulePairs = [
  [hostA, 'Host(`A.test.`)', 'inactive'],
  [hostA, `${hostA} && PathPrefix(\`/\`)`, 'inactive'],
  [hostA, `Host(\`b.test\`) || ${hostA}`, 'inactive'],
  [hostA, 'Host(`*.test`)', 'inactive'],
  [hostA, 'HostRegexp(`{host:.+}`)', 'inactive'],
  [hostA, 'HostRegexp(`^a\\.`) && PathRegexp(`^/.*`)', 'inactive'],
  [hostA, 'PathPrefix(`/`)', 'inactive'],
  [hostA, '!Host(`b.test`) && ClientIP(`0.0.0.0/0`)', 'inactive'],
  [`${hostA} || Host(\`www.a.test\`)`, hostA, 'inactive'],
  [admin, hostA, 'inactive'],
  [admin, `${hostA} && PathPrefix(\`/ad\`)`, 'inactive'],
  [`${hostA} && Method(\`POST\`)`, `Method(\`POST\`) && ${hostA}`, 'inactive'],
  ['Host(`*.a.test`)', 'HostRegexp(`^.+\\.a\\.test$`)', 'inactive'],
  ['HostRegexp(`^a`)', 'HostRegexp(`^a`)', 'inactive'],
  [hostA, `${hostA} && PathPrefix(\`/oauth2/\`)`, 'warned'],
  [hostA, 'PathPrefix(`/oauth2/`)', 'warned'],
  [hostA, `${hostA} && Method(\`OPTIONS\`)`, 'warned'],
  [admin, `${hostA} && Path(\`/admin/health\`)`, 'warned'],
  ['Host(`*.a.test`)', 'Host(`x.a.test`)', 'warned'],
  [hostA, 'Host(`b.test`)', 'quiet'],
  [hostA, 'HostRegexp(`^b`)', 'quiet'],
  [admin, `${hostA} && PathPrefix(\`/api\`)`, 'quiet'],
  [admin, `${hostA} && PathRegexp(\`^/static/.+\`)`, 'quiet'],
  [admin, `${hostA} && !PathPrefix(\`/admin\`)`, 'quiet'],
  [`${hostA} && !PathPrefix(\`/api\`)`, `${hostA} && PathPrefix(\`/api\`)`, 'quiet'],
  ['PathPrefix(`/`)', hostA, 'quiet'],
] as const

for (const [older, newer, fate] of rulePairs) {
  test(`above the guarded ${older}, the newer ${newer} is ${fate}`, () => {
    assert.equal(fateOf({ old: guarded(older), new: rival(newer) }), fate)
  })
}

test('a newer router with the same rule is inactive, whichever name comes first', () => {
  for (const name of ['aaa', 'zzz']) {
    const compiled = compileLabels({ old: guarded(), new: { [`r.${name}.rule`]: hostA } })
    assert.deepEqual(inactiveIn(compiled), [name])
    assert.match(problemsOf(compiled), /guarded route old of service old.*share-with=new/)
  }
})

const fateWith = (older: object, newer: object) =>
  fateOf({ old: { ...guarded(), ...older }, new: { ...rival(), ...newer } })

test('the label of the older service, one stack, or a lower priority allow a route', () => {
  assert.equal(fateWith(share('x, new'), {}), 'quiet')
  assert.equal(fateWith(share('blog'), stack('blog')), 'quiet')
  assert.equal(fateWith(share('*'), {}), 'quiet')
  assert.equal(fateWith(stack('s'), stack('s')), 'quiet')
  assert.equal(fateWith({}, { 'r.new.priority': '1' }), 'warned')
  assert.equal(fateWith(share('other'), share('*')), 'inactive')
  assert.equal(fateWith(stack('s'), stack('t')), 'inactive')
})

test('finds the rivals among many routes of one host', () => {
  const others = Array.from({ length: 20 }, (_, at) => [
    `s${at}`,
    { [`r.s${at}.rule`]: `${hostA} && PathPrefix(\`/s${at}/\`)` },
  ])
  const fate = (path: string): string =>
    fateOf({
      ...(Object.fromEntries(others) as ServiceLabels),
      old: guarded(admin),
      new: rival(`${hostA} && PathPrefix(\`${path}\`)`),
    })
  const fates = ['/a', '/admin', '/admin/x', '/b'].map(fate)
  assert.deepEqual(fates, ['inactive', 'inactive', 'warned', 'quiet'])
})

test('a new service of an old stack does not take the route of an older service', () => {
  const services = { first: stack('s'), old: guarded(), new: { ...rival(), ...stack('s') } }
  assert.equal(fateOf(services), 'inactive')
})

test('a route without a guard, or a newer one, can be taken, and both sides are told', () => {
  for (const services of [
    { old: { 'r.old.rule': hostA }, new: rival() },
    { new: rival(), old: guarded() },
  ]) {
    assert.equal(fateOf(services), 'warned')
    const loser = compileLabels(services).routers.find(({ name }) => name === 'old')
    assert.equal(loser?.conflict, 'route new of service new takes its requests')
  }
  assert.equal(fateOf({ old: { 'r.old.rule': hostA }, new: rival(admin) }), 'quiet')
})

test('only the same entry point and TLS count, and a redirect to HTTPS takes no site', () => {
  const secure = { ...guarded(), 'r.old.tls': 'true' }
  const onHttps = { ...rival(), 'r.new.tls': 'true', 'r.new.entrypoints': 'websecure' }
  assert.equal(fateOf({ old: secure, new: rival() }), 'quiet')
  assert.equal(fateOf({ old: secure, new: onHttps }), 'inactive')
  assert.equal(fateOf({ old: guarded(), new: onHttps }, { TlsDefault: true }), 'inactive')
  const redirect = {
    ...rival('HostRegexp(`.+`)'),
    'r.new.entrypoints': 'web',
    'r.new.middlewares': 'https',
    'm.https.redirectscheme.scheme': 'https',
  }
  const both = { ...guarded(), 'r.tls.rule': hostA, 'r.tls.tls': 'true', ...guard('tls') }
  assert.equal(fateOf({ old: both, new: redirect }), 'quiet')
  const site = { 'mesh.route': 'a.test:80', 'traefik.enable': 'false' }
  const compiled = compileLabels({ old: secure, new: site })
  assert.deepEqual(inactiveIn(compiled), ['a.test@mesh'])
})

test('the dynamic file counts as the oldest stack', () => {
  const Dynamic = {
    http: {
      routers: { nas: { rule: hostA, service: 'nas', middlewares: ['office'] } },
      services: { nas: { loadBalancer: { servers: [{ url: 'http://192.0.2.7' }] } } },
      middlewares: { office: { ipAllowList: { sourceRange: ['192.0.2.0/24'] } } },
    },
  }
  assert.equal(fateOf({ new: rival() }, { Dynamic }), 'inactive')
  const toServer = { ...rival('Host(`b.test`)'), 'r.new.service': 'nas@file' }
  assert.equal(fateOf({ new: toServer }, { Dynamic }), 'warned')
})

test('an inactive guarded route does not leave its requests to an unguarded one', () => {
  const both = `(${hostA} || Host(\`b.test\`)) && PathPrefix(\`/admin\`)`
  const own = { 'r.open.rule': 'Host(`b.test`)', 'r.far.rule': 'Host(`c.test`)' }
  const newer = { ...rival(both), ...guard('new'), ...own }
  assert.deepEqual(inactiveIn(compileLabels({ old: guarded(admin), new: newer })), ['new', 'open'])
})

const typo = (rule: string) => ({ ...rival(rule), 'r.new.middlewares': 'auht' })

test('a misspelt middleware on a pattern closes no site of another stack', () => {
  const site = { 'r.old.rule': hostA }
  assert.equal(fateOf({ old: site, new: typo('HostRegexp(`.+`)') }), 'inactive')
  assert.equal(fateOf({ new: typo('HostRegexp(`.+`)'), old: site }), 'inactive')
  assert.equal(fateOf({ old: site, new: typo(hostA) }), 'inactive')
  const partly = compileLabels({ old: site, new: typo(admin) })
  assert.deepEqual(partly.routes.http[0]?.action, { kind: 'respond', status: 503 })
  assert.match(problemsOf(partly), /takes some requests of the route old of service old/)
})

const tcp = (name: string, options: Record<string, string>): Record<string, string> => ({
  [`traefik.tcp.services.${name}.loadbalancer.server.port`]: '5432',
  ...Object.fromEntries(
    Object.entries(options).map(([key, value]) => [`traefik.tcp.routers.${name}.${key}`, value]),
  ),
})
const anyName = { rule: 'HostSNI(`*`)' }
const named = { rule: 'HostSNI(`a.test`)', 'tls.passthrough': 'true' }
const guardedTcp = (options: Record<string, string>) => ({
  ...tcp('old', { ...options, middlewares: 'office' }),
  'traefik.tcp.middlewares.office.ipallowlist.sourcerange': '192.0.2.0/24',
})

test('a plain TCP router gets the HTTP ports only by naming them', () => {
  const services = { old: { 'r.old.rule': hostA }, new: tcp('new', anyName) }
  assert.deepEqual(compileLabels(services).routes.tcp, [])
  assert.deepEqual(compileLabels(services, { EntryPoints }).routes.tcp[0]?.entryPoints, ['db'])
  const onWeb = tcp('new', { ...anyName, entrypoints: 'web' })
  assert.equal(fateOf({ ...services, new: onWeb }), 'warned')
  assert.equal(fateOf({ old: guarded(), new: onWeb }), 'inactive')
})

const https = (rule: string) => ({ 'r.new.rule': rule, 'r.new.tls': 'true' })
const guardedHttps = (rule: string) => ({ ...guarded(rule), 'r.old.tls': 'true' })

test('TCP and HTTPS routers take no guarded route of either kind', () => {
  const onDb = { ...anyName, entrypoints: 'db' }
  assert.equal(fateOf({ old: guardedTcp(onDb), new: tcp('new', onDb) }), 'inactive')
  assert.equal(fateOf({ old: guardedTcp(named), new: tcp('new', named) }), 'inactive')
  assert.equal(fateOf({ old: guardedTcp(named), new: https(admin) }), 'inactive')
  assert.equal(fateOf({ old: guardedTcp(named), new: https('Host(`*.test`)') }), 'quiet')
  const wildcard = tcp('new', { ...named, rule: 'HostSNIRegexp(`test$`)' })
  assert.equal(fateOf({ old: guardedHttps('Host(`*.a.test`)'), new: wildcard }), 'inactive')
  const last = tcp('new', { ...anyName, tls: 'true', priority: '900' })
  assert.equal(fateOf({ old: guardedTcp(named), new: last }), 'quiet')
  assert.equal(fateOf({ old: guardedHttps(hostA), new: last }), 'quiet')
})

/** By route: the services that get its requests. */
const targetsIn = ({ routes, upstreams }: CompiledEdge): Record<string, unknown> =>
  Object.fromEntries(
    routes.http.map(({ name, action }) => [
      name,
      upstreams
        .find(({ key }) => action.kind === 'forward' && key === action.upstream)
        ?.members.map(({ serviceName }) => serviceName)
        .join(),
    ]),
  )

const guardedApp = { ...guarded(), ...port('app') }
const openApp = { 'r.new.rule': 'Host(`b.test`)', ...port('app') }
const together = { old: 'old,new', new: 'old,new' }

test('two stacks with one backend name do not share the requests of a guarded route', () => {
  for (const services of [
    { old: guardedApp, new: openApp },
    { new: openApp, old: guardedApp },
  ]) {
    const compiled = compileLabels(services)
    assert.deepEqual(targetsIn(compiled), { old: 'old', new: 'new' })
    assert.match(problemsOf(compiled), /do not share.*give old the label mesh.route.share-with=new/)
  }
  const allowed = compileLabels({ old: { ...guardedApp, ...share('new') }, new: openApp })
  assert.deepEqual([targetsIn(allowed), problemsOf(allowed)], [together, ''])
})

test('without a guard, with the same routers or in one stack, they share with a warning', () => {
  const open = compileLabels({ old: { 'r.old.rule': hostA, ...port('app') }, new: openApp })
  assert.deepEqual([targetsIn(open), open.exposures], [together, []])
  assert.match(problemsOf(open), /also declared by old, so both share/)
  const same = compileLabels({ old: guardedApp, new: guardedApp })
  assert.deepEqual(targetsIn(same), { old: 'old,new' })
  const one = compileLabels({
    old: { ...guardedApp, ...stack('s') },
    new: { ...openApp, ...stack('s') },
  })
  assert.deepEqual(targetsIn(one), together)
  assert.match(one.exposures.join(), /tasks of old past its guard/)
})

test("a router without a guard cannot name the backend of another stack's guarded route", () => {
  const newer = { ...rival('Host(`b.test`)'), 'r.new.service': 'old' }
  assert.equal(fateOf({ old: guarded(), new: newer }), 'inactive')
  assert.equal(fateOf({ old: guarded(), new: { ...newer, ...guard('new') } }), 'quiet')
  assert.equal(fateOf({ old: { ...guarded(), ...share('new') }, new: newer }), 'quiet')
})

test("a stack never gets another stack's middleware in place of its own", () => {
  const compiled = compileLabels({
    lax: { 'm.auth.compress': 'true' },
    defines: { 'm.auth.basicauth.users': htpasswd, ...stack('s') },
    uses: { 'r.uses.middlewares': 'auth', ...stack('s') },
    third: { 'r.third.middlewares': 'auth' },
  })
  const [uses, third] = compiled.routers.slice(-2)
  assert.deepEqual(uses?.target, { kind: 'respond', status: 503 })
  assert.deepEqual(third?.problems, ['it uses the middleware auth of lax, not that of defines'])
})

test('imported routes stay as they were, with warnings', () => {
  const services = {
    old: guardedApp,
    new: { ...rival(), ...port('app') },
    plain: tcp('plain', anyName),
  }
  const compiled = compileViews(
    Object.entries(services).map(([name, short]) =>
      serviceWith(name, labelsOf(name, short), { isImported: true }),
    ),
  )
  assert.deepEqual(inactiveIn(compiled), [])
  assert.partialDeepStrictEqual(targetsIn(compiled), together)
  assert.deepEqual(compiled.routes.tcp[0]?.entryPoints, ['web', 'websecure'])
  assert.match(problemsOf(compiled), /it takes the requests of the guarded route old/)
  assert.equal(compiled.exposures.length, 1)
})
