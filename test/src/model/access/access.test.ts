import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Catalog } from '#mesh/catalog/catalog.ts'
import { accessStateOf, plannedService } from '#model/access/access-state.ts'
import { findBypasses } from '#model/access/bypasses.ts'
import { describeWayChange, diffWays } from '#model/access/changes.ts'
import { listWays } from '#model/access/list-ways.ts'
import { accessOfMove } from '#model/access/swarm-move.ts'
import { describeClients, describeGuards, withoutRepeats } from '#model/access/way.ts'
import type { PortConfig } from '#model/docker.ts'
import { maxAccessItems } from '#model/edge/container-record.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import type { ServiceView } from '#model/service.ts'
import { OwnedEdge } from '#test/support/owned-edge.ts'
import { compileViews } from '../edge/compile-labels.ts'
import { htpasswd } from '../edge/label-cases.ts'

/** Builds a service of the stack that its name begins with. It serves port 80. */
function service(
  labels: object,
  { Name = 's_web', Ports = [] as PortConfig[], network = '' } = {},
) {
  const hasRouters = Object.keys(labels).some((label) => label.includes('.routers.'))
  const Labels = {
    'com.docker.stack.namespace': Name.slice(0, 1),
    'traefik.enable': String(hasRouters),
    [`traefik.http.services.${Name}.loadbalancer.server.port`]: '80',
    ...labels,
  }
  const TaskTemplate = {
    ContainerSpec: { Image: 'x' },
    Networks: network ? [{ Target: network }] : [],
  }
  return plannedService(Catalog.empty, { Name, Labels, TaskTemplate, EndpointSpec: { Ports } })
}

const router = (name: string, rule: string, options: object = { tls: 'true' }) =>
  Object.fromEntries(
    Object.entries({ rule, ...options }).map(([key, value]) => [
      `traefik.http.routers.${name}.${key}`,
      value,
    ]),
  )
const password = { 'traefik.http.middlewares.pw.basicauth.users': htpasswd }
const guarded = (name: string, rule: string, options: object = { tls: 'true' }) => ({
  ...password,
  ...router(name, rule, { ...options, middlewares: 'pw' }),
})
const allowing = (ranges: string) => ({
  ...router('site', host, { tls: 'true', middlewares: 'ip' }),
  'traefik.http.middlewares.ip.ipallowlist.sourcerange': ranges,
})
const redirected = (rule: string, regex: string) => ({
  ...router('www', rule, { tls: 'true', middlewares: 'www' }),
  'traefik.http.middlewares.www.redirectregex.regex': regex,
  'traefik.http.middlewares.www.redirectregex.replacement': 'https://${1}',
})

const host = 'Host(`a.test`)'
const site = router('site', host)
const login = guarded('site', host)
const admin = guarded('admin', `${host} && PathPrefix(\`/admin\`)`)
const hook = router('hook', `${host} && Path(\`/hook\`)`)
const toHttps = {
  ...router('plain', host, { middlewares: 'https' }),
  'traefik.http.middlewares.https.redirectscheme.scheme': 'https',
}
const Ports = [{ PublishedPort: 8081, TargetPort: 80 }]
const hostPorts = [{ PublishedPort: 8082, TargetPort: 80, PublishMode: 'host' } as const]
const networks = [{ Id: 'back', Name: 'back', Driver: 'overlay', Attachable: false }]

const stateOf = (services: ServiceView[], settings: Partial<EdgeSettings> = {}) => ({
  services,
  networks,
  edge: compileViews(services, settings),
})

test('lists routes, published ports, host-mode ports and networks, with clients and guards', () => {
  const labels = { ...login, ...toHttps, 'mesh.ingress.8081.listen': '127.0.0.1' }
  const web = service(labels, { Ports: [...Ports, ...hostPorts], network: 'back' })
  const state = stateOf([web, service({}, { Name: 't_db', network: 'back' })], {
    Trust: ['10.0.0.1'],
  })
  assert.deepEqual(
    withoutRepeats(listWays(state), (way) => way)
      .map((way) =>
        [way.destination.name, way.address, describeClients(way), describeGuards(way.guards)].join(
          '|',
        ),
      )
      .sort(),
    [
      's_web|host port 8082|anyone|',
      's_web|http://a.test|trusted proxies|',
      's_web|https://a.test|anyone|password',
      's_web|network back|t_db|',
      's_web|port 127.0.0.1:8081|programs on the node|',
      't_db|network back|s_web|',
    ],
  )
})

/** By case: the services, and the address of the way that gets a warning. */
const bypassCases: Record<string, [ServiceView[], string?]> = {
  'a published port': [[service(login, { Ports })], 'port 8081'],
  'only the port beside the options of mesh.route': [
    [
      service(
        {
          'mesh.route': 'a.test:80',
          'mesh.route.password': htpasswd,
          'mesh.route.redirect-from': 'www.a.test',
        },
        { Ports },
      ),
    ],
    'port 8081',
  ],
  'a host-mode port': [[service(login, { Ports: hostPorts })], 'host port 8082'],
  "the host's network": [
    [
      service(
        { ...login, 'traefik.http.services.s_web.loadbalancer.server.port': '81' },
        { network: 'host' },
      ),
    ],
    'network host',
  ],
  'mesh.route beside a login without TLS': [
    [service({ ...guarded('site', host, {}), 'mesh.route': 'a.test:80' })],
    'https://a.test',
  ],
  'mesh.route that takes all requests of a login': [
    [
      service({
        ...guarded('site', host, { tls: 'true', entrypoints: 'websecure', priority: '1' }),
        'mesh.route': 'a.test:80',
      }),
    ],
    'https://a.test',
  ],
  'mesh.route with a prefix': [
    [service({ ...login, 'mesh.route': 'a.test/api:80' })],
    'https://a.test/api',
  ],
  'mesh.route with a prefix on another service': [
    [service(login), service({ 'mesh.route': 'a.test/api:80' }, { Name: 's_api' })],
    'https://a.test/api',
  ],
  'a password that no router uses': [[service({ ...site, ...password })], 'https://a.test'],
  'a second host with only one of two guards': [
    [
      service({
        ...allowing('10.0.0.1'),
        'traefik.http.routers.site.middlewares': 'ip,pw',
        ...guarded('b', 'Host(`b.test`)'),
      }),
    ],
    'https://b.test',
  ],
  'a guarded host whose path is rewritten, beside a host whose path is not': [
    [
      service({
        ...site,
        ...admin,
        ...router('z', 'Host(`z.test`) && PathPrefix(`/admin`)', {
          tls: 'true',
          middlewares: 'pw,strip',
        }),
        'traefik.http.middlewares.strip.stripprefix.prefixes': '/admin',
      }),
    ],
    'https://a.test',
  ],
  'a redirect to HTTP, which leaves cleartext as it is': [
    [
      service({
        ...login,
        ...toHttps,
        'traefik.http.middlewares.https.redirectscheme.scheme': 'http',
      }),
    ],
    'http://a.test',
  ],
  'a webhook': [[service({ ...login, ...hook })], 'https://a.test/hook$'],
  'a second host without the guarded path': [
    [service({ ...admin, ...router('site', `${host} || Host(\`b.test\`)`) })],
    'https://b.test',
  ],
  'cleartext without the guarded path': [
    [service({ ...admin, ...site, ...router('plain', host, {}) })],
    'http://a.test',
  ],
  'a site that outranks its guarded path': [
    [service({ ...admin, ...router('site', host, { tls: 'true', priority: '999' }) })],
    'https://a.test',
  ],
  'a path with ClientIP that falls through': [
    [
      service({
        ...site,
        ...router('lan', `${host} && PathPrefix(\`/admin\`) && ClientIP(\`10.0.0.0/8\`)`),
      }),
    ],
    'https://a.test',
  ],
  'a redirect that leaves the URL as it is': [
    [service({ ...login, ...redirected('Host(`b.test`)', '^https://(?:www\\.)?(.+)') })],
    'https://b.test',
  ],
  'a port beside a declared webhook': [
    [service({ ...login, ...hook, 'mesh.ignore-bypass': 'hook' }, { Ports })],
    'port 8081',
  ],
  'declared ways': [
    [
      service(
        { ...login, 'mesh.route': 'a.test/api:80', 'mesh.ignore-bypass': 'a.test/api,8081' },
        { Ports },
      ),
    ],
  ],
  'a public site with a guarded path': [[service({ ...site, ...admin })]],
  'separate paths': [[service({ ...hook, ...admin })]],
  'a redirect to HTTPS': [[service({ ...login, ...toHttps })]],
  'a redirect from www': [
    [service({ ...login, ...redirected('Host(`www.a.test`)', '^https://www\\.(.+)') })],
  ],
  'another port of the task': [
    [service(login, { Ports: [{ PublishedPort: 22, TargetPort: 22 }] })],
  ],
  'a port on the loopback interface': [
    [service({ ...login, 'mesh.ingress.8081.listen': '127.0.0.1' }, { Ports })],
  ],
}

for (const [name, [services, address]] of Object.entries(bypassCases)) {
  test(`${address ? 'warns' : 'does not warn'} of ${name}`, () => {
    const state = stateOf(services)
    const found = findBypasses(listWays(state), state.edge)
    assert.deepEqual(
      found.map(({ what }) => /through (.+?), without/.exec(what)?.[1]),
      address ? [address] : [],
    )
  })
}

test('warns of the ways past a client certificate', () => {
  const staff = { clientAuth: { caFiles: ['-----BEGIN CERTIFICATE-----'] } }
  const verified = router('site', host, { 'tls.options': 'staff@file' })
  const bypassOf = (labels: object, more = {}) => {
    const state = stateOf([service({ ...verified, ...labels }, more)], {
      Dynamic: { tls: { options: { staff } } },
    })
    const found = findBypasses(listWays(state), state.edge)
    return found.map(({ what }) => /through (.+), without the client certificate/.exec(what)?.[1])
  }
  assert.deepEqual(bypassOf({}, { Ports }), ['port 8081'])
  assert.deepEqual(
    bypassOf({ 'traefik.http.services.s_web.loadbalancer.server.port': '81' }, { network: 'host' }),
    ['network host'],
  )
  assert.deepEqual(bypassOf(router('b', 'Host(`b.test`)')), ['https://b.test'])
  assert.deepEqual(bypassOf({ ...hook, ...toHttps }), [])
})

const warningsOfManyPorts = (protocol: 'tcp' | 'udp'): string => {
  const published = Array.from({ length: maxAccessItems }, (_, at) => ({
    protocol,
    targetPort: at + 1,
    publishedPort: at + 1,
    address: '',
  }))
  const access = { published, networks: ['proxy'], openWays: [] }
  const state = accessStateOf(new OwnedEdge().run('a', 'web', login, { access }).view)
  return findBypasses(listWays(state), state.edge)
    .map(({ what }) => what)
    .join()
}

test('warns if a guarded container may publish more TCP ports than its record holds', () => {
  assert.match(warningsOfManyPorts('tcp'), /through further host ports, without the password/)
  assert.equal(warningsOfManyPorts('udp'), '')
})

const db = service({}, { Name: 's_db', network: 'back' })
const withLoginServer = [
  service({}, { Name: 'auth' }),
  service({
    ...router('site', host, { tls: 'true', middlewares: 'sso' }),
    'traefik.http.middlewares.sso.forwardauth.address': 'http://auth/',
  }),
]

/** By case: the services before and after, and the changes. */
const changeCases: Record<string, [ServiceView[], ServiceView[], ...string[]]> = {
  'a renamed router': [[service(login)], [service(guarded('other', host))]],
  "a new stack's own network": [[], [db, service({}, { network: 'back' })]],
  'a new site': [[], [service(login)], 'opens https://a.test to s_web:80, guarded by password'],
  'another key in a rule, without showing it': [
    [service(router('r', 'Query(`key`,`old`)'))],
    [service(router('r', 'Query(`key`,`new`)'))],
    'opens https://* if query key to s_web:80, for anyone',
    'closes https://* if query key to s_web:80',
  ],
  'a removed port': [[service({}, { Ports })], [service({})], 'closes port 8081 to s_web:80'],
  'a removed password': [
    [service(login)],
    [service(site)],
    'opens https://a.test to s_web:80, for anyone, without the password of route site of service s_web',
  ],
  'a removed router of a guarded path': [
    [service({ ...site, ...admin })],
    [service(site)],
    'opens https://a.test/admin to s_web:80, for anyone, without the password of route admin of service s_web',
  ],
  'a removed router that blocks a path': [
    [
      service({
        ...site,
        ...router('block', `${host} && Path(\`/x\`)`, { tls: 'true', service: 'noop@internal' }),
      }),
    ],
    [service(site)],
    'opens https://a.test/x$ to s_web:80, for anyone; until now, route block of service s_web has answered these requests itself',
  ],
  'a new router of a guarded path': [
    [service(site)],
    [service({ ...site, ...admin })],
    'restricts https://a.test/admin to s_web:80, guarded by password',
  ],
  'a shorter allow list': [
    [service(allowing('10.0.0.1,10.0.0.2'))],
    [service(allowing('10.0.0.1'))],
    'restricts https://a.test to s_web:80, guarded by allow list 10.0.0.1',
  ],
  'a longer allow list': [
    [service(allowing('10.0.0.1'))],
    [service(allowing('10.0.0.1,10.0.0.2'))],
    'opens https://a.test to s_web:80, guarded by allow list 10.0.0.1 and 10.0.0.2, in place of allow list 10.0.0.1',
  ],
  'a narrower range': [
    [service(allowing('10.0.0.0/8'))],
    [service(allowing('10.1.0.0/16'))],
    'restricts https://a.test to s_web:80, guarded by allow list 10.1.0.0/16',
  ],
  'an allow list that starts to read X-Forwarded-For': [
    [service(allowing('10.0.0.1'))],
    [
      service({
        ...allowing('10.0.0.1'),
        'traefik.http.middlewares.ip.ipallowlist.ipstrategy.depth': '1',
      }),
    ],
    'opens https://a.test to s_web:80, guarded by allow list 10.0.0.1, which now admits other clients',
  ],
  'a login that asks another server under the same name': [
    withLoginServer,
    [...withLoginServer, service({}, { Name: 's_auth' })],
    'opens https://a.test to s_web:80, guarded by login at auth, which now admits other clients',
  ],
  'an allow list for all': [
    [service(allowing('10.0.0.1'))],
    [service(allowing('0.0.0.0/0'))],
    'opens https://a.test to s_web:80, for anyone, without the allow list 10.0.0.1 of route site of service s_web',
  ],
  'another stack on a network': [
    [db],
    [db, service({}, { Name: 't_web', network: 'back' })],
    'opens network back to s_db, for t_web',
    'opens network back to t_web, for s_db',
  ],
}

for (const [name, [before, after, ...expected]] of Object.entries(changeCases)) {
  test(`tells what opens and closes with ${name}`, () => {
    const changes = diffWays(listWays(stateOf(before)), listWays(stateOf(after)))
    assert.deepEqual(changes.map(describeWayChange), expected)
  })
}

test('tells that a guard is removed although its site has too many paths to compare', () => {
  const paths = Array.from({ length: 300 }, (_, at) => `a.test/p${at}:80`)
  const others = service({ 'mesh.route': paths.join() }, { Name: 't_web' })
  const waysOf = (labels: object) => listWays(stateOf([service(labels), others]))
  const changes = diffWays(waysOf({ ...site, ...admin }), waysOf(site))
  assert.deepEqual(
    changes.flatMap(({ lifted }) => lifted?.address ?? []),
    ['https://a.test/admin'],
  )
})

test("an internal entry point is reached through the networks of the edge's aliases", () => {
  const EntryPoints = [{ Name: 'websecure', Protocol: 'tcp', Port: 443, IsInternal: true }] as const
  const clientsOf = (settings: Partial<EdgeSettings>) =>
    listWays(stateOf([service(site)], { EntryPoints, ...settings })).map(describeClients)
  assert.deepEqual(clientsOf({}), ['programs on the node'])
  assert.deepEqual(clientsOf({ Aliases: [{ Network: 'proxy', Names: ['traefik'] }] }), [
    'anyone through network proxy',
  ])
})

function waysWith(routers: object) {
  const http = {
    routers: { a: { rule: host, service: 'nas', tls: {}, middlewares: ['pw'] }, ...routers },
    services: { nas: { loadBalancer: { servers: [{ url: 'http://192.0.2.7' }] } } },
    middlewares: { pw: { basicAuth: { users: [htpasswd] } } },
  }
  return listWays(stateOf([], { Dynamic: { http } }))
}

test('tells that a new route leads past the guard of a server outside the cluster', () => {
  const changes = diffWays(
    waysWith({}),
    waysWith({ b: { rule: 'Host(`b.test`)', service: 'nas', tls: {} } }),
  )
  assert.match(
    changes.map(describeWayChange).join(),
    /b.test .* without the password of route a@file/,
  )
})

test("a move is judged by the names of Traefik's networks, and a login server may move alone", () => {
  const [auth, web] = withLoginServer.map(({ body: { Spec } }) => [
    { ...Spec, TaskTemplate: { ...Spec.TaskTemplate, Networks: [{ Target: 'back' }] } },
  ])
  assert.ok(auth && web)
  for (const network of ['back', 'proxy']) {
    for (const [moving, inSwarm] of [
      [auth, web],
      [web, auth],
    ] as const) {
      const TraefikReach = { Providers: ['swarm'], Networks: [network], OtherBridges: [] } as const
      const { changes } = accessOfMove({
        inSwarm,
        inCluster: [],
        moving: { swarm: moving, cluster: moving },
        isBack: false,
        networks: [{ Id: 'n1', Name: 'back', Driver: 'overlay', Attachable: true }],
        edge: { ...defaultEdgeSettings, TraefikReach },
        traefikNetworks: [network],
      })
      assert.deepEqual(changes, [])
    }
  }
})
