import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { JsonObject } from '#mesh/base/json.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { parseMeshRoutes } from '#model/edge/read/mesh-route.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { readDynamicFile } from '#model/edge/read/traefik/dynamic-file.ts'
import { parseRule } from '#model/edge/read/traefik/rule.ts'
import { fuzzTest } from '#test/support/fuzz.ts'
import { compileLabels, compileViews, problemsOf, serviceWith } from './compile-labels.ts'
import { allCases, htpasswd, labelsOf } from './label-cases.ts'

const hostA = { 'r.a.rule': 'Host(`a.test`)' }
const EntryPoints = [
  ...defaultEdgeSettings.EntryPoints,
  { Name: 'db', Protocol: 'tcp', Port: 5432 },
  { Name: 'syslog', Protocol: 'udp', Port: 514 },
] as const

const membersOf = ({ upstreams }: CompiledEdge): string[][] =>
  upstreams.map(({ members }) => members.map(({ serviceName, port }) => `${serviceName}:${port}`))

test('rejects malformed entries of mesh.route', () => {
  const entries = [
    '',
    'a.test',
    'a.test:0',
    'a.test:65536',
    'https://a.test:80',
    'a..test:80',
    '*:80',
    'a.test/../x:80',
    'a.test//x:80',
    'a.test:80,',
    'a.test:80,A.test/:81',
  ]
  for (const entry of entries) assert.equal(parseMeshRoutes(entry).kind, 'malformed', entry)
})

test('exposes a service without traefik.enable only by default, at its one published port', () => {
  const Ports = [{ TargetPort: 81, PublishedPort: 8081 }]
  const services = [
    serviceWith(
      'web',
      { 'traefik.http.routers.a.rule': 'Host(`a.test`)' },
      { Ports, network: 'proxy' },
    ),
    serviceWith('db', {}, { network: 'proxy' }),
    serviceWith('hidden', { 'traefik.enable': 'false' }, { Ports, network: 'proxy' }),
  ]
  const off = compileViews(services)
  assert.deepEqual(off.routes.http, [])
  assert.equal(problemsOf(off), 'its traefik.* labels have no effect without traefik.enable=true')
  const on = compileViews(services, { ExposedByDefault: true, Network: 'proxy' })
  assert.deepEqual([membersOf(on), problemsOf(on)], [[['web:81']], ''])
})

test('names the missing label if the port is not known', () => {
  const Ports = [80, 81].map((TargetPort) => ({ TargetPort, PublishedPort: TargetPort + 8000 }))
  const compiled = compileViews([serviceWith('s_web', { 'traefik.enable': 'true' }, { Ports })])
  assert.match(problemsOf(compiled), /set traefik.http.services.s-web.loadbalancer.server.port/)
})

const shared = (port: string) => ({ ...hostA, 's.app.loadbalancer.server.port': port })

test('balances services with the same backend together, unless they define it differently', () => {
  const green = { ...shared('82'), 's.app.loadbalancer.server.scheme': 'h2c' }
  const compiled = compileLabels({ a: shared('80'), b: shared('81'), green })
  assert.deepEqual(membersOf(compiled), [['a:80', 'b:81'], ['green:82']])
  assert.deepEqual([compiled.routes.http.length, problemsOf(compiled)], [2, ''])
})

test('applies the settings of entry points, and their aliases', () => {
  const services = { a: hostA, b: { 'r.b.rule': 'Host(`b.test`)', 'r.b.entrypoints': 'https' } }
  const { routes, certificateNames } = compileLabels(services, {
    EntryPointDefaults: { web: { RedirectTo: 'websecure' }, websecure: { Tls: true } },
  })
  assert.deepEqual(
    routes.http.map(({ name, entryPoints, isTls }) => `${name} ${entryPoints.join()} ${isTls}`),
    ['a web false', 'a@websecure websecure true', 'b websecure true'],
  )
  assert.deepEqual(
    routes.entryPoints.map((one) => one.redirectToHttpsPort),
    [443, undefined],
  )
  assert.deepEqual(certificateNames, ['a.test', 'b.test'])
})

test('a host that tls.domains does not cover gets its own certificate', () => {
  const rule = 'Host(`x.w.test`) || Host(`x.y.w.test`) || Host(`w.test`)'
  const edge = compileLabels({ c: { 'r.c.rule': rule, 'r.c.tls.domains[0].main': '*.w.test' } })
  assert.deepEqual(edge.certificateNames, ['*.w.test', 'w.test', 'x.y.w.test'])
})

test('lists the names of routes that terminate TLS, or their tls.domains', () => {
  const { certificateNames } = compileLabels({
    a: { 'mesh.route': 'site.test/a:80,site.test/b:80,localhost:80,10.0.0.1:80', ...hostA },
    b: { 'r.b.rule': 'Host(`B.test`) && !Host(`no.test`)', 'r.b.tls': 'true' },
    c: {
      'r.c.rule': 'Host(`x.w.test`)',
      'r.c.tls.domains[0].main': 'w.test',
      'r.c.tls.domains[0].sans': '*.w.test',
    },
  })
  assert.deepEqual(certificateNames, ['*.w.test', 'b.test', 'site.test', 'w.test'])
})

test('compiles TCP and UDP routers, and closes a TCP router whose allow list is missing', () => {
  const labels = {
    'traefik.enable': 'true',
    'traefik.tcp.routers.any.rule': 'HostSNI(`*`)',
    'traefik.tcp.routers.any.entrypoints': 'db',
    'traefik.tcp.routers.any.middlewares': 'office',
    'traefik.tcp.middlewares.office.ipallowlist.sourcerange': '10.0.0.0/8',
    'traefik.tcp.routers.pass.rule': 'HostSNI(`p.test`)',
    'traefik.tcp.routers.pass.tls.passthrough': 'true',
    'traefik.tcp.routers.term.rule': 'HostSNI(`t.test`)',
    'traefik.tcp.routers.term.tls': 'true',
    'traefik.tcp.routers.term.middlewares': 'missing',
    'traefik.tcp.routers.plain.rule': 'HostSNI(`x.test`)',
    'traefik.tcp.services.db.loadbalancer.server.port': '5432',
    'traefik.tcp.services.db.loadbalancer.proxyprotocol.version': '1',
    'traefik.udp.routers.log.entrypoints': 'syslog',
    'traefik.udp.services.log.loadbalancer.server.port': '5140',
  }
  const compiled = compileViews([serviceWith('db', labels)], { EntryPoints })
  const { http, tcp, udp } = compiled.routes
  assert.deepEqual(http, [])
  assert.deepEqual(
    tcp.map(({ name, tls, allowLists }) => [name, tls, allowLists]),
    [
      ['term', 'terminate', [[]]],
      ['pass', 'passthrough', []],
      ['any', 'none', [['10.0.0.0/8']]],
    ],
  )
  assert.deepEqual(udp, [{ name: 'log', entryPoints: ['syslog'], upstream: 'udp/log service/db' }])
  assert.equal(compiled.upstreams[0]?.backend.proxyProtocol, 'v1')
  assert.deepEqual(compiled.certificateNames, ['t.test'])
  assert.match(problemsOf(compiled), /without TLS there is no server name/)
})

const cookieOf = (options: Record<string, string>) => {
  const entries = Object.entries(options).map(
    ([key, value]) => [`s.a.loadbalancer.${key}`, value] as const,
  )
  return compileLabels({ a: Object.fromEntries(entries) }).upstreams[0]?.backend.stickyCookie
}

test('reads sticky cookies, which sticky=true alone does not turn on', () => {
  assert.equal(cookieOf({ sticky: 'true' }), undefined)
  assert.match(cookieOf({ 'sticky.cookie': 'true' })?.name ?? '', /^_[\da-f]{5}$/)
  assert.deepEqual(
    cookieOf({
      'sticky.cookie.name': 'id',
      'sticky.cookie.httpOnly': 'true',
      'sticky.cookie.sameSite': 'lax',
    }),
    { name: 'id', attributes: '; Path=/; HttpOnly; SameSite=Lax' },
  )
})

const inStack = (stack: string, name: string, labels = {}, network = 'shared') =>
  serviceWith(`${stack}_${name}`, { 'com.docker.stack.namespace': stack, ...labels }, { network })

const compileForwardAuth = (stack: string, host: string, network = 'shared'): CompiledEdge => {
  const short = {
    ...hostA,
    'r.a.middlewares': 'sso',
    'm.sso.forwardauth.address': `http://${host}:9091/v`,
  }
  return compileViews([
    inStack('x', 'auth'),
    inStack('y', 'auth'),
    inStack(stack, 'a', labelsOf('a', short), network),
  ])
}

test('finds the service of a forward authentication in the stack that defines the middleware', () => {
  const own = compileForwardAuth('y', 'auth')
  assert.deepEqual(membersOf(own)[0], ['y_auth:9091'])
  const [step] = own.routes.http[0]?.middlewares ?? []
  assert.equal(step?.kind === 'forward-auth' && step.upstream, own.upstreams[0]?.key)
  assert.deepEqual(membersOf(compileForwardAuth('y', 'tasks.x_auth'))[0], ['x_auth:9091'])
  assert.deepEqual(membersOf(compileForwardAuth('y', 'auth.example.com')), [['y_a:8080']])
  assert.match(problemsOf(compileForwardAuth('y', 'authelia')), /no service has that name/)
  assert.deepEqual(membersOf(compileForwardAuth('z', 'auth', 'other')), [['z_a:8080']])
  const ambiguous = compileForwardAuth('z', 'auth')
  assert.deepEqual(ambiguous.routes.http[0]?.action, { kind: 'respond', status: 503 })
  assert.match(problemsOf(ambiguous), /x_auth or y_auth/)
})

test("CrowdSec's bouncer asks both ports of the service with its host's name", () => {
  const labels = labelsOf('a', {
    ...hostA,
    'r.a.middlewares': 'bans',
    'm.bans.plugin.bouncer.enabled': 'true',
    'm.bans.plugin.bouncer.crowdsecLapiKey': 'a',
    'm.bans.plugin.bouncer.crowdsecAppsecEnabled': 'true',
  })
  const site = inStack('x', 'a', labels)
  const linked = compileViews([site, inStack('x', 'crowdsec')])
  assert.deepEqual(membersOf(linked), [['x_crowdsec:8080'], ['x_crowdsec:7422'], ['x_a:8080']])
  assert.match(
    problemsOf(compileViews([site])),
    /bouncer asks crowdsec, but no service has that name; .* write STACK_crowdsec/,
  )
})

test("a bouncer of the dynamic file finds a stack's CrowdSec by its full name", () => {
  const bouncer = {
    enabled: true,
    crowdsecLapiKey: 'a',
    crowdsecLapiHost: 'security_crowdsec:8080',
  }
  const Dynamic = { http: { middlewares: { bans: { plugin: { bouncer } } } } }
  const site = inStack('x', 'a', labelsOf('a', { ...hostA, 'r.a.middlewares': 'bans@file' }))
  const compiled = compileViews([site, inStack('security', 'crowdsec', {}, 'own')], { Dynamic })
  assert.deepEqual(membersOf(compiled), [['security_crowdsec:8080'], ['x_a:8080']])
  assert.equal(problemsOf(compiled), '')
})

test('resolves the chains and transports of the dynamic file within that file', () => {
  const middlewares = {
    all: { chain: { middlewares: ['strip', 'gzip'] } },
    strip: { stripPrefixRegex: { regex: ['/v[0-9]{1,2}'] } },
    gzip: { compress: {} },
  }
  const Dynamic = {
    http: { middlewares, serversTransports: { any: { insecureSkipVerify: true } } },
  }
  const a = { ...hostA, 'r.a.middlewares': 'all@file', 'm.gzip.addprefix.prefix': '/x' }
  const { routes, upstreams } = compileLabels(
    { a: { ...a, 's.a.loadbalancer.serverstransport': 'any@file' } },
    { Dynamic },
  )
  const [strip, gzip] = routes.http[0]?.middlewares ?? []
  assert.deepEqual(strip, { kind: 'strip-prefix-regex', patterns: ['/v[0-9]{1,2}'] })
  assert.equal(gzip?.kind, 'compress')
  assert.deepEqual(upstreams[0]?.transport, { skipsVerification: true })
})

const paged = (service: string) => ({ 'm.e.errors.status': '404', 'm.e.errors.service': service })

test('labels and the dynamic file refer to each other, and a wrong reference fails alone', () => {
  const Dynamic = {
    http: {
      routers: {
        toLabel: {
          rule: 'Host(`l.test`)',
          service: 'a@docker',
          tls: { domains: [{ main: 'l.test' }] },
        },
        lost: { rule: 'Host(`m.test`)', service: 'a' },
        loop: { rule: 'Host(`n.test`)', service: 'self' },
      },
      services: {
        nas: { loadBalancer: { servers: [{ url: 'https://[2001:db8::7]' }] } },
        self: { loadBalancer: { servers: [{ url: 'http://localhost' }] } },
      },
    },
  }
  const { routers, upstreams, certificateNames } = compileLabels(
    {
      a: { ...hostA, 'r.a.service': 'nas@file', 'r.a.middlewares': 'e', ...paged('a') },
      b: { 'r.b.middlewares': 'f', 'm.f.errors.service': 'gone' },
    },
    { Dynamic },
  )
  assert.deepEqual(
    routers.map(({ name, target }) => `${name} ${target.kind}`),
    ['toLabel@file forward', 'lost@file none', 'loop@file none', 'a forward', 'b respond'],
  )
  assert.deepEqual(upstreams.find(({ key }) => key === 'http/nas@file')?.servers, [
    { host: '2001:db8::7', port: 443 },
  ])
  assert.deepEqual(certificateNames, ['l.test'])
})

const errorsOf = (http: JsonObject): string => readDynamicFile({ http }).errors.join('; ')
const serving = (...urls: string[]) => ({
  services: { s: { loadBalancer: { servers: urls.map((url) => ({ url })) } } },
})

test('a router or service of the dynamic file that cannot be built is an error', () => {
  assert.match(errorsOf({ routers: { r: { rule: 'Host(`a`)' } } }), /r.service is required/)
  assert.match(errorsOf({ routers: { r: { service: 's' } } }), /invalid rule/)
  assert.match(
    errorsOf({ services: { s: { loadBalancer: { passHostHeader: true } } } }),
    /must list 1 to 64 servers/,
  )
  assert.match(errorsOf(serving('nas:80')), /servers\[0\].url must be like http:/)
  assert.match(errorsOf(serving('http://a', 'https://b')), /the same scheme/)
})

function corsProblemsOf(option: string, credentials: boolean): string {
  const cors = {
    [`m.c.headers.${option}`]: '*',
    'm.c.headers.accesscontrolallowcredentials': String(credentials),
  }
  return problemsOf(compileLabels({ a: { ...hostA, 'r.a.middlewares': 'c', ...cors } }))
}

test('warns of a * that does not work with CORS credentials', () => {
  assert.match(corsProblemsOf('accesscontrolalloworiginlist', true), /list the origins/)
  assert.match(corsProblemsOf('accesscontrolexposeheaders', true), /list the headers/)
  assert.equal(corsProblemsOf('accesscontrolalloworiginlist', false), '')
  assert.equal(corsProblemsOf('accesscontrolallowheaders', true), '')
})

test('a service with an empty list of servers gets a warning, and its router keeps its place', () => {
  const Dynamic = { http: { ...serving(), routers: { r: { rule: 'Host(`a`)', service: 's' } } } }
  const { errors, warnings } = readDynamicFile(Dynamic)
  assert.deepEqual(errors, [])
  assert.match(warnings.join(), /servers is empty, so the routers of this service answer 503/)
  assert.equal(compileLabels({}, { Dynamic }).routes.http[0]?.action.kind, 'forward')
})

test('says that a URL cannot have a password, without showing the password', () => {
  const address = 'http://ann:SECRET@login/'
  for (const http of [serving(address), { middlewares: { m: { forwardAuth: { address } } } }]) {
    assert.match(errorsOf(http), /has a user or a password, which is not supported/)
    assert.doesNotMatch(errorsOf(http), /SECRET/)
  }
})

test('refuses a file with a host that no client can name, but serves a stored file', () => {
  for (const [protocol, rule, error] of [
    ['http', 'HostRegexp(`(bücher|books).test`)', /use punycode/],
    ['tcp', 'HostSNIRegexp(`(bücher|books).test`)', /use punycode/],
    ['http', 'Host(`a.test`) || Host(`**.a.test`)', /is not supported; use HostRegexp/],
    ['tcp', 'HostSNI(`a.test`) || HostSNI(`*.*.a.test`)', /only as its first label/],
    ['tcp', 'HostSNI(`*.a.test`) || HostSNI(`*`)', /^$/],
  ] as const) {
    const Dynamic = {
      [protocol]: { ...serving(), routers: { r: { rule, service: 's', tls: {} } } },
    }
    assert.match(readDynamicFile(Dynamic).errors.join(), error)

    const [stored] = compileLabels({}, { Dynamic }).routers
    assert.equal(stored?.target.kind, 'forward')
    assert.match(stored.problems.join(), error)
  }
})

test('tells errors of a dynamic file from the parts that it ignores', () => {
  const { errors, warnings } = readDynamicFile({
    entryPoints: {},
    http: {
      services: { split: { weighted: {} } },
      middlewares: { a: { headers: { frameDeni: true } }, b: { plugin: { x: {} } } },
    },
    tls: { options: { default: { clientAuth: { caFiles: ['ca.pem'] } } } },
  })
  assert.equal(errors.length, 3)
  assert.match(errors[1] ?? '', /frameDeni is unknown \(did you mean framedeny\?\)/)
  assert.equal(warnings.length, 2)
})

test('does not route to an entry point of its own on the host network', () => {
  const compiled = compileViews([
    serviceWith('a', { 'mesh.route': 'a.test:80' }, { network: 'host' }),
  ])
  assert.deepEqual(compiled.routes.http, [])
  assert.match(problemsOf(compiled), /cannot both listen on port 80/)
})

test('keeps hashes out of problems, and warns of users that cannot log in', () => {
  const compiled = compileLabels({
    a: {
      'm.a.basicauth.users': `${htpasswd},other:secret`,
      'm.b.basicauth': htpasswd,
      'm.c.basicauth.userz': htpasswd,
    },
  })
  assert.equal(compiled.problems.get('a')?.length, 3)
  assert.doesNotMatch(problemsOf(compiled), /secret|qUqP/)
})

const kindAt = (depth: number) =>
  parseRule(`${'!'.repeat(depth)}Path(\`/\`)`, { protocol: 'http', syntax: '' }).kind

test('bounds the nesting of a rule', () => {
  assert.deepEqual([kindAt(32), kindAt(33)], ['matcher', 'malformed'])
})

const isValid = (labels: Record<string, string>): boolean =>
  problemsOf(compileViews([serviceWith('a', labels)])) === ''

test('compiles mutated labels without an exception', (t) => {
  const lines = allCases
    .flatMap(({ services }) =>
      Object.entries(services).map(([name, short]) => labelsOf(name, short)),
    )
    .filter(isValid)
    .map((labels) => Object.entries(labels).flat())
  return fuzzTest(
    t,
    {
      name: 'edge labels',
      corpus: lines.map((parts) => Buffer.from(parts.join('\n'))),
      decode(bytes) {
        const pairs = Buffer.from(bytes)
          .toString()
          .matchAll(/(.*)\n(.*)\n?/g)
        const labels = Object.fromEntries(
          [...pairs].map(([, key = '', value = '']) => [key, value]),
        )
        return isValid(labels)
      },
    },
    0.2,
  )
})

const kindOf = (rule: string): string => parseRule(rule, { protocol: 'http', syntax: '' }).kind

test('rejects a pattern that is too long with its repetitions, and an invalid header name', () => {
  assert.equal(kindOf('HostRegexp(`^([a-z(){9}]{1,63}\\.){1,10}\\x{1000}$`)'), 'matcher')
  assert.equal(kindOf('PathRegexp(`(a(bc)d){600}`)'), 'malformed')
  assert.equal(kindOf('Header(`X Key`, `1`)'), 'malformed')
})

test('a closed TCP router without entry points leaves the HTTP ports alone', () => {
  const labels = {
    'traefik.tcp.routers.db.rule': 'HostSNI(`*`)',
    'traefik.tcp.routers.db.entrypoint': 'db',
    'traefik.tcp.routers.db.middlewares': 'office',
    'traefik.tcp.middlewares.office.ipallowlist.sourcerange': '192.0.2.0/24',
  }
  const [route] = compileLabels({ db: labels }, { EntryPoints }).routes.tcp
  assert.deepEqual([route?.entryPoints, route?.allowLists], [['db'], [[]]])
})

test('warns of each option that has no effect, and still serves the route', () => {
  const service = 's.a.loadbalancer'
  const warned = {
    'm.m.buffering.retryexpression': 'IsNetworkError()',
    'm.m.retry.status': '503',
    'm.m.retry.retrynonidempotentmethod': 'true',
    'm.m.headers.customrequestheaders.Upgrade': 'websocket',
    'm.m.headers.customresponseheaders.Connection': 'close',
    'm.m.headers.contentsecuritypolicy': 'script-src $NONCE',
    'm.m.contenttype': 'true',
    'r.a.observability.metrics': 'false',
    [`${service}.server.weight`]: '3',
    [`${service}.passivehealthcheck.maxfailedattempts`]: '3',
  }
  const silent = {
    'm.m.contenttype.autodetect': 'false',
    'm.m.forwardauth.preservelocationheader': 'true',
    'r.a.observability.accesslogs': 'false',
    [`${service}.strategy`]: 'p2c',
  }
  for (const [label, value] of Object.entries({ ...warned, ...silent })) {
    const address = label.includes('forwardauth') && {
      'm.m.forwardauth.address': 'http://192.0.2.7/',
    }
    const use = label.startsWith('m.') && { 'r.a.middlewares': 'm' }
    const compiled = compileLabels({ a: { ...hostA, ...use, ...address, [label]: value } })
    assert.equal(problemsOf(compiled) !== '', label in warned, label)
    assert.equal(compiled.routes.http[0]?.action.kind, 'forward', label)
  }
})

test('retry becomes a wait of the route, and no step', () => {
  const retry = { 'm.m.retry.attempts': '5', 'm.m.retry.initialinterval': '1s' }
  const routeWith = (labels = {}) =>
    compileLabels({ a: { ...hostA, 'r.a.middlewares': 'm', ...retry, ...labels } }).routes.http[0]
  assert.deepEqual(routeWith()?.middlewares, [])
  assert.partialDeepStrictEqual(routeWith(), { action: { waitMs: 6000 } })
  const limited = routeWith({ 'm.m.retry.timeout': '2s' })
  assert.partialDeepStrictEqual(limited, { action: { waitMs: 2000 } })
})

test('a resolver for an IP address gets a warning, and no order', () => {
  const edge = compileLabels({
    app: { 'r.app.rule': 'Host(`192.0.2.7`) || Host(`a.test`)', 'r.app.tls.certresolver': 'le' },
  })
  assert.match(problemsOf(edge), /orders nothing for the IP address 192.0.2.7/)
  assert.deepEqual(edge.certificateNames, ['a.test'])
})
