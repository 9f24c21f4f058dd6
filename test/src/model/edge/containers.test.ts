// Routes to stand-alone containers, from the engine's listing to the route table.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ContainerInfo } from 'dockerode'
import { hash } from 'node:crypto'
import type { Json } from '#mesh/base/json.ts'
import { accessStateOf } from '#model/access/access-state.ts'
import { listWays } from '#model/access/list-ways.ts'
import { traefikRefusalOf } from '#model/access/traefik-refusals.ts'
import { demandOf } from '#model/certificates/order-plan.ts'
import { servedEdgeOf } from '#model/cluster/edge-containers.ts'
import { compiledEdgeOf, edgeObject, storedEdgeSettings } from '#model/cluster/edge.ts'
import type { ContainerProvider } from '#model/edge/container-record.ts'
import { containerReachOf } from '#model/edge/link/reach/reach.ts'
import { overlapOf } from '#model/edge/rule-overlap.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import { parseConstraints } from '#model/edge/read/traefik/constraints.ts'
import { labelsNamedBy } from '#model/edge/read/traefik/default-rule.ts'
import { backupCheckLabels, isOwnedBy } from '#node/containers/docker/container-state.ts'
import { listingOf } from '#node/containers/standalone/container-listing.ts'
import { RouteDeriver } from '#node/routing/derive-routes.ts'
import { hasUnreportedTasks } from '#node/state/restoring.ts'
import { deriveRoutes } from '#test/support/derive-tables.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { decodeEdgeContainerRecord } from '#wire/records.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { problemsOf } from './compile-labels.ts'

type Labels = Record<string, string>

interface ContainerSpec {
  /** Those that begin with `routers.`, `services.` or `middlewares.` get `traefik.http.` in front. */
  readonly labels?: Labels
  /** In place of `labels`, and without `traefik.enable`. */
  readonly rawLabels?: Labels
  readonly ports?: readonly string[]
  readonly networks?: Labels
  readonly mode?: string
  readonly state?: string
  readonly status?: string
}

const expand = (short: Labels): Labels => ({
  'traefik.enable': 'true',
  ...Object.fromEntries(
    Object.entries(short).map(([name, value]) => [
      /^(?:routers|services|middlewares)\./.test(name) ? `traefik.http.${name}` : name,
      value,
    ]),
  ),
})

function infoOf(name: string, spec: ContainerSpec, at: number): ContainerInfo {
  const { labels, ports = ['80/tcp'], networks = { proxy: `172.20.0.${at + 2}` } } = spec
  const Networks = Object.entries(networks).map(([network, IPAddress]) => [network, { IPAddress }])
  return {
    Id: hash('sha256', name),
    Names: [`/${name}`],
    Created: at,
    Labels: labels === undefined ? (spec.rawLabels ?? {}) : expand(labels),
    State: spec.state ?? 'running',
    Status: spec.status ?? 'Up 2 seconds',
    Ports: ports.map((port) => ({ PrivatePort: Number.parseInt(port), Type: port.slice(-3) })),
    HostConfig: { NetworkMode: spec.mode ?? 'default' },
    NetworkSettings: { Networks: Object.fromEntries(Networks) },
  } as ContainerInfo
}

/** Of three nodes, `n1` and `n2` are chosen. */
class Site extends FakeCluster {
  readonly #options: Omit<ContainerProvider, 'Node'>

  constructor(options: Omit<ContainerProvider, 'Node'> = {}, settings: Partial<EdgeSettings> = {}) {
    super()
    this.#options = options
    for (const name of ['n1', 'n2', 'n3']) this.addNode(name)
    const Containers = ['n1', 'n2'].map((name) => ({ Node: idOf(name), ...options }))
    const object = edgeObject({ ...defaultEdgeSettings, Enabled: true, Containers, ...settings })
    this.apply([{ kind: 'create', object }])
  }

  /** Replaces the containers of a node. Its records pass the decoder. */
  run(specs: Record<string, ContainerSpec>, node = 'n1'): this {
    const infos = Object.entries(specs).map(([name, spec], at) => infoOf(name, spec, at))
    const bridges = new Set(['proxy', 'back', 'shop_front'])
    const listing = listingOf(
      infos,
      bridges,
      { Node: idOf(node), ...this.#options },
      labelsNamedBy(storedEdgeSettings(this.catalog).DefaultRule),
      containerReachOf(storedEdgeSettings(this.catalog), { Node: idOf(node), ...this.#options }),
      new Map([
        ['proxy', '172.20.0.1'],
        ['bridge', '172.17.0.1'],
      ]),
    )
    const records = (this.listings.get(idOf(node))?.records ?? new Map()) as Map<string, unknown>
    records.clear()
    for (const [id, record] of listing.records) {
      records.set(id, decodeEdgeContainerRecord(record as unknown as Json) ?? assert.fail(id))
    }
    this.listings.set(idOf(node), { ...listing, records } as typeof listing)
    return this
  }

  deploy(name: string, labels: Labels): this {
    const port = { [`services.${name}.loadbalancer.server.port`]: '80' }
    this.addService(name, { Labels: expand({ ...port, ...labels }) })
    this.converge()
    return this
  }

  table(node = 'n3'): RouteTable {
    return deriveRoutes({ view: this.view, self: idOf(node), version: 1 })
  }

  get problems(): string {
    return problemsOf(servedEdgeOf(this.view) ?? assert.fail())
  }

  /** Says where `n3` sends a request: the middlewares, and then the addresses that nodes dial, or a status. */
  get(name: string, path = '/'): string {
    const { edge, edgeUpstreams } = this.table()
    const term = {
      conditions: [],
      host: { kind: 'host', name },
      path: { kind: 'path', path },
    } as const
    const route = edge?.http.find(({ matcher }) => overlapOf(matcher, term) === 'all')
    if (route === undefined) return '404'
    const dial = (key: string): string => {
      const { endpoints = [] } = edgeUpstreams?.find((one) => one.key === key) ?? {}
      const addresses = endpoints.map(({ task, node, targetPort, server }) => {
        if (server !== undefined) return `server ${server.host}`
        if (this.catalog.get('task', task) !== undefined) return 'task'
        const { localTasks } = deriveRoutes({ view: this.view, self: node, version: 1 })
        return localTasks.find((one) => one.task === task)?.targets[targetPort] ?? 'gone'
      })
      return addresses.join(',') || '503'
    }
    const { action, middlewares } = route
    const steps = middlewares.map((step) =>
      'upstream' in step && step.upstream ? `${step.kind}(${dial(step.upstream)})` : step.kind,
    )
    const end =
      action.kind === 'forward' ? dial(action.upstream) : 'status' in action && action.status
    return [...steps, end].join(' ')
  }
}

const host = (name: string, more: Labels = {}): Labels => ({
  [`routers.${name}.rule`]: `Host(\`${name}.test\`)`,
  ...more,
})
const compose = (service: string): Labels => ({
  'com.docker.compose.project': 'my_shop',
  'com.docker.compose.service': service,
})
const office = { 'middlewares.office.ipallowlist.sourcerange': '192.0.2.0/24' }
const first = '172.20.0.2:80'
const second = '172.20.0.3:80'

/** What Traefik 3.7.1 did on Engine 28.5.2 is in the name, where the edge differs. */
const cases: Record<string, readonly [Record<string, ContainerSpec>, Labels, RegExp?]> = {
  'a container is exposed only by traefik.enable': [
    { a: { labels: host('a') }, b: { labels: host('b', { 'traefik.enable': 'false' }) }, c: {} },
    { 'a.test': first, 'b.test': '404', c: '404' },
  ],
  'the default host is SERVICE-PROJECT, else the name, whatever container_name says': [
    { named: { labels: compose('web.app') }, 'my_app.1': { labels: {} } },
    { 'web-app-my-shop': first, 'my-app-1': second, named: '404' },
  ],
  'the default port is the lowest TCP port (Traefik takes a lower UDP port)': [
    { a: { labels: host('a'), ports: ['9000/tcp', '53/udp', '8080/tcp'] } },
    { 'a.test': '172.20.0.2:8080' },
  ],
  'a container with only UDP ports gets no HTTP route (Traefik dials that port)': [
    { a: { labels: host('a'), ports: ['53/udp'] } },
    { 'a.test': '404' },
    /the port is not known/,
  ],
  'a container without a port keeps its middlewares (Traefik drops all its labels)': [
    {
      a: { labels: host('a', { 'routers.a.middlewares': 'office@docker' }) },
      b: { labels: office, ports: [] },
    },
    { 'a.test': `ip-allow-list ${first}` },
  ],
  'a replica that is not ready gets no request (with allowEmptyServices, Traefik answers half with 500)':
    [
      {
        a1: { labels: host('a', compose('a')), status: 'Up 1 second (health: starting)' },
        a2: { labels: host('a', compose('a')), status: 'Up 1 minute (healthy)' },
      },
      { 'a.test': second },
    ],
  'an unhealthy, paused or restarting container answers 503 and keeps its middlewares (Traefik drops both)':
    [
      {
        a: { labels: host('a', { 'routers.a.middlewares': 'office' }) },
        b: { labels: host('b', office), status: 'Up 1 minute (unhealthy)' },
        c: { labels: host('c'), state: 'paused' },
        d: { labels: host('d'), state: 'restarting', networks: { proxy: '' } },
      },
      { 'a.test': `ip-allow-list ${first}`, 'b.test': '503', 'c.test': '503', 'd.test': '503' },
    ],
  'a route whose middleware is gone is closed (Traefik leaves its requests to a wider router)': [
    {
      a: {
        labels: host('a', {
          'routers.b.rule': 'Host(`a.test`) && Path(`/`)',
          'routers.b.middlewares': 'gone',
        }),
      },
    },
    { 'a.test': '503' },
    /middleware gone does not exist/,
  ],
  "network_mode: service:X has X's address and X's network label, but not X's ports": [
    {
      vpn: {
        labels: { 'traefik.enable': 'false', 'traefik.docker.network': 'back' },
        networks: { proxy: '172.20.0.2', back: '172.21.0.2' },
      },
      a: {
        labels: host('a'),
        mode: `container:${hash('sha256', 'vpn')}`,
        networks: {},
        ports: ['9091/tcp'],
      },
      b: { labels: host('b'), mode: 'container:vpn', networks: {}, ports: [] },
    },
    { 'a.test': '172.21.0.2:9091', 'b.test': '404' },
  ],
  "the host's network is dialled at a bridge's gateway, and needs a port label": [
    {
      a: {
        labels: host('a', { 'services.a.loadbalancer.server.port': '8123' }),
        mode: 'host',
        networks: { host: '' },
        ports: [],
      },
      b: { labels: host('b'), mode: 'host', networks: { host: '' }, ports: [] },
      loop: { labels: host('loop'), mode: 'host', networks: { host: '' } },
    },
    { 'a.test': '172.17.0.1:8123', 'b.test': '404', 'loop.test': '404' },
  ],
  'of several networks the label chooses, and without it none is used (Traefik picks at random)': [
    {
      a: {
        labels: host('a', { 'traefik.docker.network': 'back' }),
        networks: { proxy: '172.20.0.2', back: '172.21.0.2' },
      },
      b: { labels: host('b'), networks: { proxy: '172.20.0.3', back: '172.21.0.3' } },
      c: { labels: host('c'), networks: { macvlan: '192.0.2.9', back: '172.21.0.4' } },
      d: { labels: host('d'), networks: { macvlan: '192.0.2.8' } },
    },
    { 'a.test': '172.21.0.2:80', 'b.test': '503', 'c.test': '172.21.0.4:80', 'd.test': '503' },
    /several networks[^]*no bridge network/,
  ],
  'only TCP labels give no default HTTP router, and only middlewares give one': [
    {
      a: { labels: { 'traefik.tcp.services.a.loadbalancer.server.port': '5' } },
      b: { labels: office },
    },
    { a: '404', b: second },
  ],
  'one service name on two containers is balanced, even with different ports': [
    {
      a: { labels: host('a', { 'services.s.loadbalancer.server.port': '80' }) },
      b: { labels: host('a', { 'services.s.loadbalancer.server.port': '81' }) },
    },
    { 'a.test': `${first},172.20.0.3:81` },
  ],
  'of equal routers with different default services, the first by name serves (Traefik drops both)':
    [{ a: { labels: host('a') }, b: { labels: host('a') } }, { 'a.test': first }],
  'a middleware that two containers define differently closes the routes of the others': [
    {
      a: { labels: office },
      b: { labels: { 'middlewares.office.ipallowlist.sourcerange': '0.0.0.0/0' } },
      c: { labels: host('c', { 'routers.c.middlewares': 'office' }) },
    },
    { 'c.test': '503' },
  ],
  'a router that names neither of two services is lost, and so is a container with an unknown field':
    [
      {
        a: {
          labels: host('a', {
            'services.x.loadbalancer.server.port': '1',
            'services.y.loadbalancer.server.port': '2',
          }),
        },
        b: { labels: host('b', { 'routers.b.colour': 'red' }) },
        c: { labels: host('c', { 'traefik.foo': 'bar' }) },
      },
      { 'a.test': '404', 'b.test': '404', 'c.test': '172.20.0.4:80' },
    ],
  'forward authentication finds a container without labels by its name': [
    {
      a: {
        labels: host('a', {
          'routers.a.middlewares': 'sso',
          'middlewares.sso.forwardauth.address': 'http://auth:9091/',
        }),
      },
      auth: {},
    },
    { 'a.test': `forward-auth(172.20.0.3:9091) ${first}` },
  ],
  'mesh.route works on a container': [
    { a: { labels: { 'mesh.route': 'a.test:8080' } } },
    { 'a.test': '172.20.0.2:8080' },
  ],
}

for (const [name, [containers, expected, problem]] of Object.entries(cases)) {
  test(name, () => {
    const site = new Site().run(containers)
    const found = Object.keys(expected).map((one) => [one, site.get(one)])
    assert.deepEqual(Object.fromEntries(found), expected, site.problems)
    if (problem !== undefined) assert.match(site.problems, problem)
  })
}

test("the provider's options expose by default, choose the network and select by labels", () => {
  const networks = { proxy: '172.20.0.2', back: '172.21.0.2' }
  const site = new Site({
    ExposedByDefault: true,
    Network: 'back',
    Constraints: '!Label(`zone`, `private`)',
  })
  site.run({
    a: { networks },
    b: { labels: host('b', { zone: 'private' }) },
    c: { labels: { zone: 'Private' } },
  })
  assert.deepEqual(
    ['a', 'b.test', 'c'].map((name) => site.get(name)),
    ['172.21.0.2:80', '404', '172.20.0.4:80'],
  )
})

test("outside the provider's networks, a container without labels is not exposed by default", () => {
  const site = new Site({ ExposedByDefault: true, Network: 'proxy' })
  site.run({ a: {}, adminer: { networks: { back: '172.21.0.2' } } })
  assert.deepEqual([site.get('a'), site.get('adminer')], [first, '404'])
})

const back = { networks: { back: '172.21.0.2' } }
const beyondProxy: Record<string, ContainerSpec> = {
  plain: back,
  cache: { ...back, rawLabels: { 'traefik.docker.network': 'proxy' } },
  queue: { ...back, rawLabels: { 'traefik.http.services.q.loadbalancer.server.port': '80' } },
  a: { ...back, labels: host('a') },
  own: { ...back, rawLabels: { 'mesh.route': 'own.test:80' } },
  h: { labels: host('h'), mode: 'host', networks: { host: '' }, ports: ['9100/tcp'] },
}
const importedFrom = (...Networks: string[]): Partial<EdgeSettings> => ({
  TraefikReach: { Networks, Providers: ['docker'], OtherBridges: [] },
})
const byDefault = { ExposedByDefault: true, Network: 'proxy' }

/** Says where the hosts of `beyondProxy` lead. */
const reachedBy = (site: Site): string =>
  ['plain', 'cache', 'queue', 'a.test', 'own.test', 'h.test']
    .map((name) => site.run(beyondProxy).get(name).replace('172.21.0.2:80', 'back'))
    .join(' ')

test('imported and default routes reach only the containers that Traefik could', () => {
  const rows = [
    [importedFrom('proxy'), '404 404 404 503 back 172.20.0.1:9100'],
    [importedFrom('host'), 'back back back back back 127.0.0.1:9100'],
    [{ ...importedFrom('proxy'), Reach: ['back'] }, 'back back back back back 172.20.0.1:9100'],
    [{ ...importedFrom('proxy'), Reach: ['localhost'] }, '404 404 404 503 back 127.0.0.1:9100'],
    [{}, '404 404 404 back back 172.20.0.1:9100'],
  ] as const
  for (const [settings, expected] of rows) {
    assert.equal(reachedBy(new Site(byDefault, settings)), expected)
  }
  const unknown = new Site({ ExposedByDefault: true }, importedFrom())
  assert.equal(reachedBy(unknown), '404 404 404 503 back 172.17.0.1:9100')
})

test('the default rule reads the names and the labels of a container', () => {
  const DefaultRule =
    'Host(`{{ .Name }}.{{ normalize .ContainerName }}.{{ index .Labels "zone" }}`)'
  const site = new Site({}, { DefaultRule }).run({
    my_web: { labels: { ...compose('web'), zone: 'test' } },
  })
  assert.equal(site.get('web-my-shop.my-web.test'), first)
})

test('the guard of an entry point precedes the routes of containers, and no container replaces an imported one', () => {
  const EntryPointDefaults = {
    web: { Middlewares: ['office@docker'] },
    websecure: { Middlewares: ['office'] },
  }
  const a = { labels: host('a') }
  const site = new Site({}, { EntryPointDefaults })
  assert.equal(site.run({ a }).get('a.test'), '503')
  assert.equal(site.run({ a, b: { labels: office } }).get('a.test'), `ip-allow-list ${first}`)
  const imported = new Site({}, { EntryPointDefaults, TraefikLabels: expand(office) })
  assert.equal(
    imported.run({ a, traefik: { labels: office } }).get('a.test'),
    `ip-allow-list ${first}`,
  )
  imported.run({ a, b: { labels: host('b', { 'middlewares.office.headers.framedeny': 'true' }) } })
  assert.deepEqual(
    [imported.get('a.test'), imported.get('b.test')],
    [`ip-allow-list ${first}`, `ip-allow-list ${second}`],
  )
})

const meets = (text: string): unknown => {
  const parsed = parseConstraints(text)
  return typeof parsed === 'string' ? parsed : parsed({ zone: 'public' })
}

test('in constraints case counts and a pattern is not anchored, as in Traefik 3.7.1', () => {
  assert.equal(meets('Label(`zone`, `public`) && !Label(`Zone`, `public`)'), true)
  assert.equal(meets('Label(`zone`, `Public`) || LabelRegex(`zone`, `^ub`)'), false)
  assert.equal(meets('LabelRegex("zone", "ub") && Label(`none`, ``)'), true)
  for (const text of ['Tag(`a`)', 'Label(`a`)', 'LabelRegex(`a`, `(`)', 'Label(`a`, `b`) &&']) {
    assert.equal(typeof meets(text), 'string', text)
  }
})

test('the records of a node that is not chosen have no effect', () => {
  const site = new Site().run({ a: { labels: host('a') } }, 'n3')
  assert.equal(servedEdgeOf(site.view), compiledEdgeOf(site.catalog))
  assert.deepEqual(site.table('n3').localTasks, [])
})

test('a peer can open only the ports that routes use, and no other label leaves the node', () => {
  const site = new Site().run({
    a: { labels: host('a', { token: 'secret' }), ports: ['80/tcp', '5432/tcp'] },
    db: {},
  })
  assert.deepEqual(
    site.table('n1').localTasks.map(({ targets }) => targets),
    [{ 80: first }],
  )
  assert.doesNotMatch(JSON.stringify([...(site.listings.get(idOf('n1'))?.records ?? [])]), /secret/)
})

test('the hosts of containers get certificates', () => {
  const site = new Site().run({ a: { labels: host('a', { 'routers.a.tls.certresolver': 'le' }) } })
  assert.deepEqual(demandOf(site.view).names, ['a.test'])
})

test('two nodes share a service name only for the same routers', () => {
  const port = { 'services.app.loadbalancer.server.port': '80' }
  const other = { networks: { proxy: '172.30.0.2' } }
  const site = new Site().run({ a: { labels: host('a', port) } })
  assert.equal(
    site.run({ a: { labels: host('a', port), ...other } }, 'n2').get('a.test'),
    `${first},172.30.0.2:80`,
  )
  site.run({ b: { labels: host('b', port), ...other } }, 'n2')
  assert.deepEqual([site.get('a.test'), site.get('b.test')], [first, '172.30.0.2:80'])
})

test('a project gets no guarded backend of its namesake on another node', () => {
  const project = { 'com.docker.compose.project': 'app', 'com.docker.compose.service': 'web' }
  const a = {
    labels: host('a', {
      ...project,
      'routers.a.middlewares': 'lan',
      'middlewares.lan.ipallowlist.sourcerange': '10.0.0.0/8',
      'services.app.loadbalancer.server.port': '80',
    }),
  }
  const b = { labels: host('b', { ...project, 'routers.b.service': 'app' }) }
  assert.equal(new Site().run({ a, b }).get('b.test'), first)
  assert.equal(new Site().run({ a }).run({ b }, 'n2').get('b.test'), '503')
})

const intrusions: Record<string, Labels> = {
  'the same host': { 'routers.x.rule': 'Host(`web.test`)' },
  'a path of it': { 'routers.x.rule': 'Host(`web.test`) && PathPrefix(`/other`)' },
  'another entry point': { 'routers.x.rule': 'Host(`web.test`)', 'routers.x.tls': 'true' },
  'a TCP router': {
    'traefik.tcp.routers.x.rule': 'HostSNI(`*`)',
    'traefik.tcp.routers.x.entrypoints': 'web',
  },
  passthrough: {
    'traefik.tcp.routers.x.rule': 'HostSNI(`web.test`)',
    'traefik.tcp.routers.x.tls.passthrough': 'true',
  },
  'its tasks': host('x', { 'routers.x.service': 'web@swarm' }),
  'its tasks as error pages': host('x', {
    'routers.x.middlewares': 'e',
    'middlewares.e.errors.service': 'web',
    'middlewares.e.errors.status': '404',
  }),
  'its tasks as authentication': host('x', {
    'routers.x.middlewares': 'e',
    'middlewares.e.forwardauth.address': 'http://web/',
  }),
}

for (const [name, labels] of Object.entries(intrusions)) {
  test(`a container gets nothing of a service by ${name}`, () => {
    const site = new Site().run({ x: { labels } })
    site.deploy('web', {
      'routers.web.rule': '(Host(`web.test`) || Host(`*.apps.test`)) && PathPrefix(`/app`)',
    })
    const { edge, edgeUpstreams } = site.table()
    const served = [...(edge?.http ?? []), ...(edge?.tcp ?? [])].filter(
      (one) => !('action' in one) || one.action.kind === 'forward',
    )
    assert.deepEqual(
      served.map((one) => one.name),
      ['web'],
    )
    assert.equal(edgeUpstreams?.length, 1)
    assert.match(
      site.problems,
      /web.test is reserved by route web|a container's labels cannot name/,
    )
  })
}

for (const rule of [
  'Host(`*.test`)',
  'HostRegexp(`test`)',
  '!Host(`own.test`)',
  'PathPrefix(`/`)',
]) {
  test(`a container's rule ${rule} gets no path of a service's hosts, and keeps the others`, () => {
    const labels = { 'routers.x.rule': rule, 'routers.x.priority': '900' }
    const site = new Site().run({ x: { labels } }).deploy('web', {
      'routers.web.rule': '(Host(`web.test`) || Host(`*.apps.test`)) && PathPrefix(`/app`)',
    })
    assert.deepEqual([site.get('web.test', '/app'), site.get('web.test')], ['task', '404'])
    assert.equal(site.get('other.test'), first)
  })
}

test("a container's names replace no middleware, backend or authentication server of a service", () => {
  const site = new Site().deploy('web', {
    ...host('web', { 'routers.web.middlewares': 'office', ...office }),
    ...host('closed', { 'routers.closed.middlewares': 'missing@docker' }),
    ...host('sso', {
      'routers.sso.middlewares': 'sso',
      'middlewares.sso.forwardauth.address': 'http://auth/',
    }),
  })
  const before = site.table()
  const labels = {
    'routers.web.rule': 'Host(`own.test`)',
    'routers.web.middlewares': 'office',
    'services.web.loadbalancer.server.port': '80',
    'middlewares.office.headers.framedeny': 'true',
    'middlewares.missing.headers.framedeny': 'true',
  }
  site.run({ auth: { labels } })
  assert.deepEqual(
    site.table().edge?.http.filter(({ name }) => name !== 'web@docker'),
    before.edge?.http,
  )
  assert.deepEqual(
    ['web.test', 'closed.test', 'sso.test', 'own.test'].map((name) => site.get(name)),
    ['ip-allow-list task', '503', 'forward-auth task', `headers ${first}`],
  )
})

test("a service's wildcard, pattern or catch-all names no host, so the priority decides", () => {
  for (const rule of ['PathPrefix(`/`)', 'Host(`*.test`)', 'HostRegexp(`test$`)']) {
    const targetAt = (priority: string): string =>
      new Site()
        .run({ a: { labels: host('a') } })
        .deploy('web', { 'routers.web.rule': rule, 'routers.web.priority': priority })
        .get('a.test')
    assert.deepEqual([targetAt('1'), targetAt('900')], [first, 'task'])
  }
})

test('a container serves a shared site while the service has no ready task, unless only the service is guarded', () => {
  const guard = { 'routers.a.middlewares': 'office', ...office }
  for (const [ofContainer, ofService, meanwhile] of [
    [{}, {}, 'a@docker'],
    [guard, guard, 'a@docker'],
    [guard, {}, 'a@docker'],
    [{}, guard, 'a'],
  ] as const) {
    const site = new Site().run({ old: { labels: host('a', ofContainer) } })
    const deriver = new RouteDeriver()
    const firstRoute = () =>
      deriver.derive({ view: site.view, self: idOf('n3'), version: 1 }).edge?.http[0]?.name

    const shared = { 'mesh.route.share-with': 'old', 'services.a.loadbalancer.server.port': '80' }
    site.addService('web', { Labels: expand(host('a', { ...shared, ...ofService })) })
    assert.equal(firstRoute(), meanwhile)
    site.converge()
    assert.equal(firstRoute(), 'a')
    site.scale('web', 0)
    site.converge()
    assert.equal(firstRoute(), meanwhile)
  }
})

test('a guarded router that loses one host to a service keeps its other hosts', () => {
  const admin = {
    'routers.admin.rule': '(Host(`a.test`) || Host(`web.test`)) && PathPrefix(`/admin`)',
    'routers.admin.middlewares': 'office',
    ...office,
  }
  const site = new Site().run({ a: { labels: host('a', admin) } })
  assert.equal(site.get('a.test', '/admin'), `ip-allow-list ${first}`)
  site.deploy('web', host('web'))
  assert.deepEqual(
    [site.get('a.test', '/admin'), site.get('web.test', '/admin')],
    [`ip-allow-list ${first}`, 'task'],
  )
})

test('the last problem of a closed router is its cause, and not a later warning', () => {
  const labels = {
    'routers.a.rule': 'Host(`a.test`) || Host(`web.test`)',
    'routers.a.middlewares': 'absent',
  }
  const site = new Site().run({ a: { labels } }).deploy('web', host('web'))
  assert.match(site.problems, /web.test is reserved by route web.*absent/s)
})

const guardedRoute = (name: string, service: string) => ({
  rule: `Host(\`${name}.test\`)`,
  service,
  middlewares: ['office@docker'],
})

test('the dynamic file may name containers, but not on the way to a service', () => {
  const http = {
    routers: {
      a: guardedRoute('a', 'app@docker'),
      b: guardedRoute('b', 'nas'),
      c: guardedRoute('c', 'web@swarm'),
    },
    services: { nas: { loadBalancer: { servers: [{ url: 'http://nas:5000' }] } } },
  }
  const site = new Site({}, { Dynamic: { http } }).run({ app: { labels: office }, nas: {} })
  site.deploy('web', host('web', host('d', { 'routers.d.service': 'nas@file' })))
  assert.deepEqual(
    ['a', 'b', 'c', 'd'].map((name) => site.get(`${name}.test`)),
    [`ip-allow-list ${first}`, 'ip-allow-list 172.20.0.3:5000', '503', 'server nas'],
  )
})

test('a change of health compiles nothing anew, and reaches the table', () => {
  const site = new Site().run({ a: { labels: host('a') } })
  const deriver = new RouteDeriver()
  const endpoints = (): unknown =>
    deriver.derive({ view: site.view, self: idOf('n3'), version: 1 }).edgeUpstreams?.[0]?.endpoints
      .length
  const compiled = servedEdgeOf(site.view)
  assert.equal(endpoints(), 1)
  site.run({ a: { labels: host('a'), state: 'paused' } })
  assert.equal(endpoints(), 0)
  site.run({ a: { labels: host('a') } })
  assert.equal(endpoints(), 1)
  site.members.set(idOf('n1'), {
    ...(site.members.get(idOf('n1')) ?? assert.fail()),
    state: 'dead',
  })
  assert.equal(endpoints(), 0)
  assert.equal(servedEdgeOf(site.view), compiled)
})

const large = (name: string, size: number) =>
  [name, { labels: host(name, { 'traefik.x': 'x'.repeat(size) }) }] as const

test('a node cannot add rules without bound that every request is tested against', () => {
  const patterns = Array.from({ length: 65 }, (_, at) => `HostRegexp(\`^x${at}$\`)`)
  const site = new Site().run({
    a: { labels: host('a') },
    b: { labels: { 'routers.b.rule': patterns.join('||') } },
  })
  assert.deepEqual([site.get('a.test'), site.get('x1')], [first, '404'])
  assert.match(site.problems, /64 rules without a host name/)
})

test('labels cannot use up the records of their node, and a restart waits for the listing', () => {
  const site = new Site()
  assert.equal(hasUnreportedTasks(site.view, idOf('n1')), true)
  site.run(
    Object.fromEntries([
      large('huge', 16_000),
      ...Array.from({ length: 20 }, (_, at) => large(`c${at}`, 15_000)),
    ]),
  )
  assert.equal(hasUnreportedTasks(site.view, idOf('n1')), false)
  assert.deepEqual(
    [site.get('huge.test'), site.get('c0.test'), site.get('c19.test')],
    ['404', second, '404'],
  )
  assert.match(site.problems, /exceed 15 KB/)
  assert.equal(site.listings.get(idOf('n1'))?.omitted, 8)
})

const db = (label: string) => ({ db: { rawLabels: { [label]: 'false' } } })

test('a misspelt traefik.enable keeps a container private, as in Traefik 2.11 and 3.7', () => {
  const site = new Site(byDefault)
  assert.equal(site.run(db('traefik.other')).get('db'), first)
  assert.equal(site.run(db('traefik.enabled')).get('db'), '404')
  assert.match(site.problems, /traefik.enabled is unknown/)
})

test('an import knows that Traefik has dropped a router with the name of its own router', () => {
  const labels = host('dash', { 'routers.dash.service': 'api@internal' })
  const site = new Site({}, { TraefikLabels: expand(labels) })
  const state = accessStateOf(site.run({ app: { labels: { 'routers.dash.priority': '5' } } }).view)
  const way = listWays(state).find(({ route }) => route) ?? assert.fail()
  assert.match(
    traefikRefusalOf(state.edge ?? assert.fail())(way) ?? '',
    /drops the router dash@docker/,
  )
})

test("the route of Traefik's dashboard answers 404 without its login, and keeps its place", () => {
  const dash = host('dash', {
    'routers.dash.service': 'api@internal',
    'routers.dash.middlewares': 'gone',
  })
  const all = { 'routers.all.rule': 'PathPrefix(`/`)', 'routers.all.priority': '1' }
  const site = new Site().run({ all: { labels: all }, dash: { labels: dash } })
  assert.deepEqual([site.get('dash.test'), site.get('other.test')], ['404', first])
})

const routesOf = (rawLabels: Labels): number =>
  servedEdgeOf(new Site().run({ a: { rawLabels } }).view)?.routers.length ?? 0

test("the labels of its image give a backup's check no route, and do not make it a task", () => {
  const owner = { cluster: 'cluster', node: 'node' }
  const routed = { 'mesh.route': 'a.test:80', 'com.docker.swarm.task.name': 'other' }
  assert.ok(routesOf(routed) > 0)
  assert.equal(routesOf({ ...routed, ...backupCheckLabels(owner) }), 0)

  const owned = { 'mesh.cluster': 'cluster', 'mesh.node': 'node', 'mesh.task': 'task' }
  const isTask = (rawLabels: Labels): boolean => isOwnedBy(infoOf('a', { rawLabels }, 0), owner)
  assert.ok(isTask(owned))
  assert.ok(!isTask({ ...owned, ...backupCheckLabels(owner) }))
})
