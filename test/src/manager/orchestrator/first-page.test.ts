import assert from 'node:assert/strict'
import { test } from 'node:test'
import { firstPageRequestsOf } from '#manager/orchestrator/first-page.ts'
import { edgeObject } from '#model/cluster/edge.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

type Labels = Record<string, string>

/** Returns Traefik's labels for a service on port 80. The keys of `http` follow `traefik.http.`. */
const traefik = (http: Labels, backend = 'web'): Labels => ({
  'traefik.enable': 'true',
  [`traefik.http.services.${backend}.loadbalancer.server.port`]: '80',
  ...Object.fromEntries(Object.entries(http).map(([key, text]) => [`traefik.http.${key}`, text])),
})

function requestsOf(Labels: Labels, { Enabled = true, other = {} } = {}) {
  const cluster = new FakeCluster()
  cluster.apply([{ kind: 'create', object: edgeObject({ ...defaultEdgeSettings, Enabled }) }])
  cluster.addService('web', { Labels })
  cluster.addService('other', { Labels: other })
  return firstPageRequestsOf(cluster.catalog, cluster.service('web'))
}

const site = { 'routers.a.rule': 'Host(`a.test`)' }
const password = {
  'routers.a.middlewares': 'password',
  'middlewares.password.basicauth.users': 'cron:{SHA}UWuXg/ylF+7L0dBk2i0WUxCxl1k=',
}

for (const [name, http, expected] of [
  ['a host', site, ['a.test/']],
  ['two hosts', { 'routers.a.rule': 'Host(`b.test`) || Host(`a.test`)' }, ['b.test/']],
  [
    'a path',
    { 'routers.a.rule': 'Host(`a.test`) && Path(`/für dich`)' },
    ['a.test/f%C3%BCr%20dich'],
  ],
  [
    'a longer path in the first router',
    {
      'routers.api.rule': 'Host(`a.test`) && PathPrefix(`/api`)',
      'routers.www.rule': 'Host(`www.a.test`)',
      'routers.web.rule': 'Host(`a.test`)',
    },
    ['a.test/'],
  ],
  ['no host', { 'routers.a.rule': 'PathPrefix(`/a`) || HostRegexp(`.+`)' }, []],
  ['the built-in rule', {}, []],
  ...(
    [
      ['Method(`POST`)', false],
      ['!Method(`GET`)', false],
      ['Header(`X-Token`, `a`)', false],
      ['QueryRegexp(`key`, `.+`)', false],
      ['Path(`/run`) && ClientIP(`10.0.0.0/8`)', false],
      ['(Method(`POST`) || Method(`GET`))', true],
      ['!Method(`POST`)', true],
      ['!Header(`X-Token`, `a`)', true],
    ] as const
  ).map(
    ([condition, isPage]) =>
      [
        condition,
        { 'routers.a.rule': `Host(\`a.test\`) && ${condition}` },
        isPage ? ['a.test/'] : [],
      ] as const,
  ),
  ['a site behind a password', { ...site, ...password }, ['a.test/']],
  [
    'a prefix behind a password',
    { 'routers.a.rule': 'Host(`a.test`) && PathPrefix(`/app`)', ...password },
    ['a.test/app'],
  ],
  [
    'a script behind a password',
    { 'routers.a.rule': 'Host(`a.test`) && Path(`/run`)', ...password },
    [],
  ],
  [
    'a hook beside a page',
    {
      'routers.a.rule': 'Host(`a.test`) && Method(`POST`)',
      'routers.b.rule': 'Host(`a.test`) && PathPrefix(`/ui`)',
    },
    ['a.test/ui'],
  ],
  ['gRPC', { ...site, 'services.web.loadbalancer.server.scheme': 'h2c' }, []],
  [
    'a host in the second router',
    { 'routers.a.rule': 'PathPrefix(`/a`)', 'routers.b.rule': 'Host(`b.test`)' },
    ['b.test/'],
  ],
  [
    'a router that only redirects',
    {
      ...site,
      'routers.a.middlewares': 'www',
      'middlewares.www.redirectregex.regex': '.*',
      'middlewares.www.redirectregex.replacement': 'https://www.a.test/',
      'routers.b.rule': 'Host(`www.a.test`)',
    },
    ['www.a.test/'],
  ],
  [
    'middlewares that change the path',
    {
      'routers.a.rule': 'Host(`a.test`) && PathPrefix(`/shop`)',
      'routers.a.middlewares': 'small,strip,add',
      'middlewares.small.compress': 'true',
      'middlewares.strip.stripprefix.prefixes': '/shop',
      'middlewares.add.addprefix.prefix': '/app',
    },
    ['a.test/app'],
  ],
] as const) {
  test(`Traefik's labels with ${name} ask for ${expected[0] ?? 'nothing'}`, () => {
    assert.deepEqual(
      requestsOf(traefik(http)).map(({ Host, Path }) => Host + Path),
      expected,
    )
  })
}

test("Traefik's labels ask for nothing while the edge is off, or does not expose the service", () => {
  assert.deepEqual(requestsOf(traefik(site), { Enabled: false }), [])
  assert.deepEqual(requestsOf({ ...traefik(site), 'traefik.enable': 'false' }), [])
})

test('mesh.route keeps its written order', () => {
  for (const Enabled of [true, false]) {
    const [request] = requestsOf({ 'mesh.route': 'b.test/shop:80, a.test:80' }, { Enabled })
    assert.deepEqual([request?.Host, request?.Path], ['b.test', '/shop'])
  }
})

test('a backend with the scheme https is asked over TLS', () => {
  const labels = traefik({ ...site, 'services.web.loadbalancer.server.scheme': 'https' })
  assert.equal(requestsOf(labels)[0]?.IsTls, true)
})

test('redirects may lead to all hosts of the port, but not to the paths of other routes', () => {
  const rule = '(Host(`a.test`) && !PathPrefix(`/old`)) || Host(`www.a.test`)'
  const other = traefik({ 'routers.api.rule': 'Host(`a.test`) && PathPrefix(`/api/`)' }, 'api')
  const [request] = requestsOf(traefik({ 'routers.a.rule': rule }), { other })
  assert.deepEqual(request?.Routes, [
    { Host: 'a.test', Prefix: '', TaskPrefix: '' },
    { Host: 'www.a.test', Prefix: '', TaskPrefix: '' },
    { Host: 'a.test', Prefix: '/api' },
    { Host: 'a.test', Prefix: '/old' },
  ])
})
