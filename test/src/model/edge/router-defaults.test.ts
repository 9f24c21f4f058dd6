// The defaults of entry points, and the default rule. "As in Traefik" was seen with Traefik 3.7.1.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { compileServices } from '#model/cluster/edge.ts'
import { findDefaultsError } from '#model/edge/read/check-defaults.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import { findDefaultRuleError, labelsNamedBy } from '#model/edge/read/traefik/default-rule.ts'
import { compileLabels, compileViews, problemsOf, serviceWith } from './compile-labels.ts'
import { htpasswd, labelsOf } from './label-cases.ts'

const Dynamic = {
  http: {
    middlewares: {
      login: { basicAuth: { users: [htpasswd] } },
      office: { ipAllowList: { sourceRange: ['192.0.2.0/24'] } },
      bouncer: { plugin: { bouncer: {} } },
      both: { chain: { middlewares: ['office', 'bouncer'] } },
    },
  },
  tls: { options: { modern: { minVersion: 'VersionTLS13' } } },
}
const site = { 'r.a.rule': 'Host(`a.test`)' }
const withDefaults = (
  EntryPointDefaults: NonNullable<EdgeSettings['EntryPointDefaults']>,
): Partial<EdgeSettings> => ({ Dynamic, EntryPointDefaults })

/** `NAME ENTRYPOINTS tls|plain STEPS ACTION` for each HTTP route. */
const routesOf = ({ routes }: CompiledEdge): string[] =>
  routes.http.map(({ name, entryPoints, isTls, tlsOptions, middlewares, action }) =>
    [
      name,
      entryPoints.join(),
      isTls ? (tlsOptions ?? 'tls') : 'plain',
      ...middlewares.map(({ kind }) => kind),
      action.kind === 'respond' ? action.status : action.kind,
    ].join(' '),
  )

test("an entry point's middlewares precede the router's, and only there", () => {
  const labels = { ...site, 'r.a.middlewares': 'office@file' }
  const settings = withDefaults({ websecure: { Middlewares: ['login@file'], Tls: true } })
  assert.deepEqual(routesOf(compileLabels({ a: labels }, settings)), [
    'a web plain ip-allow-list forward',
    'a@websecure websecure tls basic-auth ip-allow-list forward',
  ])
})

test('a request that passes a redirect still meets the guards of its target', () => {
  const websecure = { Middlewares: ['login@file'] }
  const settings = withDefaults({ websecure })
  const redirecting = withDefaults({ web: { RedirectTo: 'websecure' }, websecure })
  assert.deepEqual(routesOf(compileLabels({ a: site }, redirecting)), [
    'a web,websecure plain basic-auth forward',
  ])
  assert.deepEqual(
    routesOf(compileViews([serviceWith('m', { 'mesh.route': 'm.test:80' })], settings)).map(
      (route) => route.replace(/^\S+ /, ''),
    ),
    ['websecure tls basic-auth forward', 'web plain redirect-scheme basic-auth forward'],
  )
})

test("a name without a provider is looked up in the router's, and closes the route if it is missing", () => {
  const labels = { ...site, 'r.a.entrypoints': 'web' }
  const settings = withDefaults({ web: { Middlewares: ['login'] } })
  assert.deepEqual(routesOf(compileLabels({ a: labels }, settings)), ['a web plain 503'])
  const TraefikLabels = { 'traefik.http.middlewares.login.basicauth.users': htpasswd }
  assert.deepEqual(routesOf(compileLabels({ a: labels }, { ...settings, TraefikLabels })), [
    'a web plain basic-auth forward',
  ])
})

test('as in Traefik, a router with any tls of its own inherits nothing, and gets a warning', () => {
  const settings = withDefaults({
    websecure: { TlsOptions: 'modern', Domains: ['*.b.test'], AsDefault: true },
  })
  const inheriting = compileLabels({ a: site }, settings)
  assert.deepEqual(routesOf(inheriting), ['a websecure modern forward'])
  assert.deepEqual(inheriting.certificateNames, ['*.b.test', 'a.test'])
  const own = compileLabels({ a: { ...site, 'r.a.tls.certresolver': 'le' } }, settings)
  assert.deepEqual(routesOf(own), ['a websecure tls forward'])
  assert.deepEqual(own.certificateNames, ['a.test'])
  assert.match(problemsOf(own), /discards the TLS options modern of the entry point websecure/)
})

test('an alias names an entry point with its exact case, and any entry point can redirect', () => {
  const settings = withDefaults({ web: { OtherName: 'Lan', RedirectTo: ':444' } })
  const compiled = compileLabels({ a: { ...site, 'r.a.entrypoints': 'Lan,lan' } }, settings)
  assert.deepEqual(routesOf(compiled), ['a web plain forward'])
  assert.match(problemsOf(compiled), /--entrypoint-add lan=ADDRESS:PORT/)
  assert.equal(compiled.routes.entryPoints[0]?.redirectToHttpsPort, 444)
})

test("the guard of an entry point does not let another stack past a router's own guard", () => {
  const guarded = { ...site, 'r.a.middlewares': 'login@file' }
  const rival = { 'r.b.rule': 'Host(`b.test`)', 'r.b.service': 'a' }
  const settings = withDefaults({ web: { Middlewares: ['office@file'], AsDefault: true } })
  assert.deepEqual(routesOf(compileLabels({ a: guarded, b: rival }, settings)), [
    'a web plain ip-allow-list basic-auth forward',
    'b web plain 503',
  ])
})

test("a service that does not meet an imported Traefik's constraints gets no routes, and is told so", () => {
  const ServiceConstraints = 'Label(`zone`, `public`) && !LabelRegex("tier", `^int`)'
  const services = { a: { ...site, zone: 'public' }, b: { 'r.b.rule': 'Host(`b.test`)' } }
  const compiled = compileLabels(services, { ServiceConstraints })
  assert.deepEqual(routesOf(compiled), ['a web,websecure plain forward'])
  assert.match(problemsOf(compiled), /does not meet the edge's --services-opt constraints=Label/)
  assert.deepEqual(labelsNamedBy(ServiceConstraints), ['zone', 'tier'])
})

const compile = (rule: string, labels = {}, RuleSyntax: 'v3' | '' = 'v3') =>
  compileLabels({ a: { 'r.a.rule': rule, ...labels } }, { Dynamic, RuleSyntax })
const matcherOf = (...args: Parameters<typeof compile>) => compile(...args).routes.http[0]?.matcher

test('after the import of a Traefik 3, a v2 rule opens nothing and loses no guard', () => {
  const template = 'HostRegexp(`{sub:[a-z]+}.a.test`)'
  const literal = { kind: 'host-regexp', pattern: '{sub:[a-z]+}.a.test' }
  const expanded = { kind: 'host-regexp', pattern: '(?i)^(?:[a-z]+)\\.a\\.test$' }
  assert.deepEqual(matcherOf(`Host(\`a.test\`) || ${template}`), {
    kind: 'or',
    operands: [{ kind: 'host', name: 'a.test' }, literal],
  })
  assert.match(problemsOf(compile(template)), /v2 rule; rewrite the rule, or set ruleSyntax=v2/)
  assert.deepEqual(matcherOf(template, { 'r.a.ruleSyntax': 'v2' }), expanded)
  assert.deepEqual(matcherOf(template, {}, ''), expanded)
  for (const rule of ['Host(`a.test`, `b.test`)', 'Headers(`X-A`, `b`)']) {
    assert.deepEqual(routesOf(compile(rule)), [])
  }
  const guard = { 'r.a.middlewares': 'login@file' }
  assert.deepEqual(routesOf(compile(template, guard)), ['a web,websecure plain 503'])
  assert.deepEqual(matcherOf(template, guard), expanded)
  assert.equal(problemsOf(compile('Header(`X-A`, `b`) && Query(`a`, `b`)', guard)), '')
})

test('the routes of an unchanged service keep their identity', () => {
  const settings = withDefaults({ websecure: { Middlewares: ['login@file'], Tls: true } })
  const all = { ...defaultEdgeSettings, ...settings }
  const [a, b] = ['a', 'b'].map((name) => serviceWith(name, labelsOf(name, {})))
  assert.ok(a && b)
  assert.equal(
    compileServices(all, [a]).routes.http[0],
    compileServices(all, [a, b]).routes.http[0],
  )
})

const ruleOf = (DefaultRule: string, labels: Record<string, string> = {}) =>
  compileViews([serviceWith('shop_web', labelsOf('s', { sub: 'x_y', ...labels }))], {
    DefaultRule,
  }).routers.map(({ router }) => `${router.rule} ${router.priority}`)

test('the default rule reads names and labels as in Traefik', () => {
  assert.deepEqual(ruleOf('Host(`{{ .Name }}.test`)'), ['Host(`shop-web.test`) 21'])
  assert.deepEqual(ruleOf('Host(`{{ index .Labels "sub" | normalize }}`)'), ['Host(`x-y`) 11'])
  assert.deepEqual(ruleOf('Path(`/{{ index .Labels "no" }}{{ .Labels.no }}`)'), [
    'Path(`/<no value>`) 19',
  ])
  assert.deepEqual(ruleOf('Host(`{{ index .Labels "no" | default .Name }}`)'), [
    'Host(`shop-web`) 16',
  ])
  assert.deepEqual(ruleOf('Host(`{{ default "b" .Labels.no }}`)'), ['Host(`b`) 9'])
  assert.deepEqual(ruleOf('Host(`{{ default "b" .Labels.sub | normalize }}`)'), ['Host(`x-y`) 11'])
  assert.deepEqual(ruleOf('Host(`{{ coalesce (index .Labels "no") .Labels.none .Name "b" }}`)'), [
    'Host(`shop-web`) 16',
  ])
  assert.deepEqual(ruleOf('Host(`b.test`)', site), ['Host(`a.test`) 14'])
  assert.equal(findDefaultRuleError('Host(`{{ index .Labels "sub" }}`)'), null)
  assert.match(findDefaultRuleError('Host(`{{ trimSuffix "/" .Name }}`)') ?? '', /trimSuffix/)
  assert.match(findDefaultRuleError('Host(`{{ .Nmae }}`)') ?? '', /Nmae/)
})

const errorOf = (web: object) =>
  findDefaultsError({ ...defaultEdgeSettings, ...withDefaults({ web }) }) ?? ''

test('defaults that cannot work are found', () => {
  assert.equal(errorOf({ Middlewares: ['login@file', 'later@docker'], TlsOptions: 'modern' }), '')
  assert.match(errorOf({ Middlewares: ['gone@file'] }), /web needs the middleware gone@file, which/)
  assert.match(errorOf({ Middlewares: ['both@file'] }), /bouncer: plugin is not supported/)
  assert.match(errorOf({ TlsOptions: 'gone' }), /TLS options gone/)
  assert.match(errorOf({ RedirectTo: 'gone' }), /redirects to gone/)
  assert.match(errorOf({ OtherName: 'websecure' }), /names another entry point/)
})

test('a label has the users of a file that an import has read, and is closed without it', () => {
  const own = htpasswd.replace('user', 'own')
  const a = {
    'r.a.rule': 'Host(`a.test`)',
    'r.a.middlewares': 'auth',
    'm.auth.basicAuth.usersFile': '/users',
    'm.auth.basicAuth.users': own,
    'm.auth.basicAuth.realm': 'Staff',
  }
  const read = compileLabels({ a }, { UsersFiles: { '/users': [htpasswd] } })
  const users = [htpasswd, own].map((it) => it.split(':'))
  assert.deepEqual(read.routers[0]?.middlewares, [
    { kind: 'basic-auth', users, realm: 'Staff', removesHeader: false },
  ])
  assert.equal(problemsOf(read), '')

  const unread = compileLabels({ a }, { UsersFiles: { '/other': [htpasswd] } })
  assert.deepEqual(unread.routers[0]?.target, { kind: 'respond', status: 503 })
  assert.match(problemsOf(unread), /a file that no import has read/)
})
