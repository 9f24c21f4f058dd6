// The rules of `meshctl swarm import`. test/e2e/edge/swarm-move.test.ts has a real Swarm and a real Traefik.
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { specOf, TwoSides } from './two-sides.ts'

const shop = ['shop_db@n2', 'shop_files@n2']
const volume = (Source: string) => ({ Mounts: [{ Type: 'volume', Source, Target: '/d' }] })
const router = (rule: string, more = {}) => ({ 'traefik.http.routers.r.rule': rule, ...more })

function assertRunsOnlyIn(side: 'swarm' | 'meshd', sides: TwoSides, message = ''): void {
  const actual = {
    swarm: sides.swarm.running,
    meshd: sides.meshd.running,
    violations: [...sides.violations],
    message,
  }
  assert.deepEqual(actual, { swarm: [], meshd: [], [side]: shop, violations: [], message })
}

async function assertRefused(sides: TwoSides, line: string, pattern: RegExp): Promise<void> {
  const { length } = sides.writes
  const { code, err } = await sides.run(line)
  assert.match(err, pattern)
  assert.deepEqual([code, sides.writes.slice(length)], [4, []])
}

for (const first of ['shop', 'shop --back']) {
  for (const next of ['shop', 'shop --back']) {
    test(`\`import ${next}\` completes \`import ${first}\` that was killed after any write`, async (t) => {
      let writes = 0
      for (let code = 1; code !== 0;) {
        assert.ok(++writes < 20)
        const sides = new TwoSides(t)
        if (first.endsWith('--back')) await sides.run('shop')
        ;({ code } = await sides.run(first, writes))
        const { err } = await sides.run(next)
        assert.equal(err, '', `after ${writes} writes: ${err}`)
        assertRunsOnlyIn(next === 'shop' ? 'meshd' : 'swarm', sides, `after ${writes} writes`)
      }
      assert.ok(writes > 7)
    })
  }
}

test('a dry run prints the plan and writes nothing, nor does the import of a stack that has moved', async (t) => {
  const sides = new TwoSides(t)
  const { out } = await sides.run('shop --dry-run')
  assert.match(
    out,
    /use volume data on n2 for shop_db\n {2}stop shop_db in the Swarm, and then start it here/,
  )
  assert.match(out, /shop_files: it gets the constraint node.hostname==n2 to stay with \/srv/)
  assert.equal(sides.writes.length, 0)
  await sides.run('shop')
  const { length } = sides.writes
  assert.equal((await sides.run('shop')).code, 0)
  assert.equal(sides.writes.length, length)
})

test('the Swarm gets back a stack that does not become healthy', async (t) => {
  const sides = new TwoSides(t)
  sides.meshd.broken.add('shop_files')
  const { code, err } = await sides.run('shop')
  assert.match(err, /shop_files runs 0 of 1 tasks/)
  assert.deepEqual([code, sides.meshd.services.size], [7, 0])
  assertRunsOnlyIn('swarm', sides)
})

for (const side of ['swarm', 'meshd'] as const) {
  test(`nothing starts while a node of ${side} does not report the end of its task`, async (t) => {
    const sides = new TwoSides(t)
    if (side === 'meshd') await sides.run('shop')
    sides[side].isSilent = true
    const { code, err } = await sides.run(side === 'swarm' ? 'shop' : 'shop --back')
    assert.match(err, /shop_db is running on n2[^]*may be stopped on both sides/)
    assert.equal(code, 6)
    assertRunsOnlyIn(side, sides)
  })
}

test('a task that the Swarm has put elsewhere since the plan is not stopped', async (t) => {
  const sides = new TwoSides(t)
  const task = sides.swarm.tasks[0] ?? assert.fail()
  sides.onRequest = ({ path }) => path === '/services/create' && (task.NodeID = 'n1')
  assert.match((await sides.run('shop')).err, /shop_db or its tasks were changed during the move/)
  assert.deepEqual([task.DesiredState, sides.meshd.tasks], ['running', []])
})

test('a volume that has moved does not go back, also if it moves after the plan', async (t) => {
  const sides = new TwoSides(t)
  await sides.run('shop')
  sides.home = 'n1'
  await assertRefused(sides, 'shop --back', /`meshctl volume move data n2`/)
  sides.home = 'n2'
  sides.onRequest = ({ method }) => method === 'POST' && (sides.home = 'n1')
  assert.match((await sides.run('shop --back')).err, /volume data has moved to n1/)
  assert.deepEqual(sides.swarm.running, [])
})

test('the plan refuses a task that has left the home of an earlier import', async (t) => {
  const sides = new TwoSides(t)
  sides.home = 'n1'
  await assertRefused(
    sides,
    'shop --dry-run',
    /shop_db runs on n2, but volume data has its home on n1/,
  )
})

test('a stack that was changed here does not go back unasked', async (t) => {
  const sides = new TwoSides(t)
  await sides.run('shop')
  sides.meshd.put(specOf('shop_db', { ...volume('data'), Image: 'a:2' }))
  await assertRefused(
    sides,
    'shop --back',
    /shop_db has another image or other mounts[^]*--accept changed:shop_db/,
  )
  sides.meshd.put(specOf('shop_new'))
  sides.meshd.put(specOf('report_job', volume('data')))
  await assertRefused(
    sides,
    'shop --back --accept changed:shop_db',
    /report exists only in meshd.*volume data[^]*no service shop_new/,
  )
})

test('a stack that was deployed to the Swarm again is left to the operator', async (t) => {
  const sides = new TwoSides(t)
  await sides.run('shop')
  sides.swarm.put(specOf('shop_db', volume('data')))
  for (const line of ['shop', 'shop --back']) {
    await assertRefused(sides, line, /started on both sides/)
  }
})

test('stacks that share a network, a host or a middleware are named, also through each other', async (t) => {
  const attached = { Networks: [{ Target: 'net' }] }
  const login = { 'traefik.http.middlewares.login.ipallowlist.sourcerange': '192.0.2.1' }
  const sides = new TwoSides(
    t,
    specOf('shop_web', {}, attached),
    specOf('api_web', {}, attached, router('Host(`a.test`) && PathPrefix(`/api`)')),
    specOf(
      'site_web',
      {},
      {},
      router('Host(`a.test`)', { 'traefik.http.routers.r.middlewares': 'login' }),
    ),
    specOf('auth_web', {}, {}, router('Host(`b.test`)', login)),
    specOf('blog_web', {}, {}, router('Host(`c.test`)')),
  )
  await assertRefused(
    sides,
    'shop',
    /^error: api .*network back.*\n.*site .*host a.test.*\n.*auth .*middleware login.*\n.*nothing/,
  )
})

test('a service that could start without its data, or its secret, is refused', async (t) => {
  const cases = [
    [volume('v-{{.Node.ID}}'), /holds an id that changes/],
    [volume('v-{{.Task.Slot}}'), /gap in its slots/],
    [{ Image: 'redis' }, /loses its anonymous volume at \/data/],
    [{ Secrets: [{ SecretID: 's', SecretName: 'token' }] }, /secret token has no value/],
  ] as const
  for (const [container, pattern] of cases) {
    const sides = new TwoSides(t, specOf('shop_other', container))
    for (const task of sides.swarm.tasks) task.Slot = 2
    await assertRefused(sides, 'shop', pattern)
  }
  const sides = new TwoSides(t)
  sides.swarm.broken.add('shop_db')
  sides.swarm.tasks.shift()
  sides.meshd.nodes.pop()
  await assertRefused(
    sides,
    'shop',
    /n2 is no ready node of meshd.*\n.*shop_db lacks a running task/,
  )
})

test('a job stays as it is in the Swarm, and ids and chosen ports are translated', async (t) => {
  const port = { Protocol: 'tcp', TargetPort: 80, PublishMode: 'ingress' } as const
  const web = specOf('shop_web', {}, { Placement: { Constraints: ['node.id==n2'] } })
  const sides = new TwoSides(t, { ...web, EndpointSpec: { Ports: [port] } })
  const Ports = [{ ...port, PublishedPort: 30_007 }]
  Object.assign(sides.swarm.services.get('shop_web') ?? {}, { Endpoint: { Ports } })
  sides.swarm.broken.add('shop_job')
  sides.swarm.put({ ...specOf('shop_job'), Mode: { ReplicatedJob: {} } })
  await sides.run('shop')
  assert.deepEqual(sides.meshd.running, [...shop, 'shop_web@n2'])
  assert.deepEqual(sides.meshd.services.get('shop_web')?.Spec.EndpointSpec, { Ports })
  assert.ok(sides.meshd.services.has('shop_job'))
  await sides.run('shop --back')
  assert.equal(sides.swarm.services.get('shop_job')?.Version.Index, 1)
})

/** `shop` and `blog` have a site behind a Traefik, whose settings the edge has. */
function behindTraefik(t: TestContext, container: object, rule = 'Host(`a.test`)'): TwoSides {
  const attached = { Networks: [{ Target: 'net' }] }
  const traefik = specOf('proxy_traefik', { Image: 'traefik:v3', ...container }, attached)
  const sides = new TwoSides(
    t,
    {
      ...traefik,
      EndpointSpec: { Ports: [{ Protocol: 'tcp', TargetPort: 8000, PublishedPort: 80 }] },
    },
    specOf('shop_web', {}, attached, router(rule)),
    specOf('blog_web', {}, attached, router('Host(`b.test`)')),
  )
  sides.edge = { ...sides.edge, RuleSyntax: 'v3' }
  return sides
}

test("Traefik must trust the nodes and their bridges, and a static file is the operator's to change", async (t) => {
  const sides = behindTraefik(t, {
    Configs: [{ ConfigID: 'static', File: { Name: '/etc/traefik/traefik.yml' } }],
  })
  sides.staticFile =
    'entryPoints: { in: { address: ":8000", proxyProtocol: { trustedIPs: [192.0.2.1] } } }'
  await assertRefused(sides, 'shop', /add the options above to \/etc\/traefik\/traefik.yml/)
  assert.match(
    (await sides.run('shop')).out,
    /entryPoints.in.proxyProtocol.trustedIPs=192.0.2.1,172.18.0.1,192.0.2.2\n/,
  )
  const transport = 'transport: { keepAliveMaxTime: 4s, respondingTimeouts: { idleTimeout: 4s } }'
  sides.staticFile = sides.staticFile.replace('1] }', `0/24, 172.18.0.1] }, ${transport}`)
  sides.edge = { ...sides.edge, EntryPointDefaults: { web: { OtherName: 'in', AsDefault: true } } }
  const { out, err } = await sides.run('shop --dry-run')
  assert.equal(err, '')
  assert.match(out, /restart proxy_traefik behind it on 18080\n/)
  assert.match(out, /start shop_web here, switch a.test, and then stop it in the Swarm/)
  assert.doesNotMatch(out, /blog_web/)
})

test("a socket proxy that only Traefik's static file names moves with Traefik", async (t) => {
  const sides = behindTraefik(t, {
    Configs: [{ ConfigID: 'static', File: { Name: '/etc/traefik/traefik.yml' } }],
  })
  sides.staticFile = `entryPoints: { web: { address: ":8000" } }
providers: { swarm: { endpoint: "tcp://socket_proxy:2375" } }`
  sides.swarm.put(specOf('socket_proxy', {}, { Networks: [{ Target: 'net' }] }))
  await assertRefused(sides, 'socket', /proxy must move too.*Traefik needs socket_proxy/)
})

const routed = {
  'traefik.enable': 'true',
  'traefik.http.services.shop.loadbalancer.server.port': '80',
}
const onProxyNetwork = { Networks: [{ Target: 'net' }] }

for (const [name, spec, pattern] of [
  [
    'a path that another stack guards on all hosts',
    specOf('gate_web', {}, onProxyNetwork, {
      'traefik.enable': 'true',
      'traefik.http.services.gate.loadbalancer.server.port': '80',
      'traefik.http.routers.gate.rule': 'PathPrefix(`/admin`)',
      'traefik.http.routers.gate.middlewares': 'office',
      'traefik.http.middlewares.office.ipallowlist.sourcerange': '10.0.0.0/8',
    }),
    /opens http:..a.test.admin to shop_web:80, for anyone, without the allow list 10.0.0.0.8 of route gate of service gate_web/,
  ],
  [
    "a service outside Traefik's networks",
    specOf('shop_web', {}, {}, router('Host(`a.test`)', routed)),
    /opens http:..a.test to shop_web:80.*Traefik is on none of its networks/,
  ],
  [
    'a site that Traefik has not read',
    specOf('shop_api', {}, onProxyNetwork, { 'mesh.route': 'api.test:80' }),
    /opens https:..api.test to shop_api:80.*does not read mesh.route/,
  ],
  [
    'a router that Traefik has dropped for its name',
    specOf('blog_web', {}, onProxyNetwork, router('Host(`b.test`)', { 'traefik.enable': 'true' })),
    /opens http:..a.test to shop_web:80.*drops the http router r@swarm/,
  ],
] as const) {
  test(`an import stops before it opens ${name}, unless that is accepted`, async (t) => {
    const sides = behindTraefik(t, { Args: ['--entrypoints.web.address=:8000'] })
    sides.swarm.put(specOf('shop_web', {}, onProxyNetwork, router('Host(`a.test`)', routed)))
    sides.edge = { ...sides.edge, EntryPointDefaults: { web: { AsDefault: true } } }
    assert.doesNotMatch((await sides.run('shop --dry-run')).out, /opens|closes/)

    sides.swarm.put(spec)
    await assertRefused(sides, 'shop', pattern)
    const [flags] = /--accept access:.*/.exec((await sides.run('shop')).err) ?? assert.fail()
    const accepted = await sides.run(`shop --dry-run ${flags}`)
    assert.match(accepted.out, /^ {2}opens http/m)
    assert.equal(accepted.code, 0)
  })
}

test('Traefik moves last, with what it needs and with the routers that have no host', async (t) => {
  const Args = ['--entrypoints.web.address=:8000']
  const sides = behindTraefik(t, { Args })
  await assertRefused(sides, 'proxy shop', /blog must move too.*would lose its routes/)
  await assertRefused(
    behindTraefik(t, { Args }, 'PathPrefix(`/a`)'),
    'shop',
    /proxy must move too.*without a host name/,
  )
  const needing = behindTraefik(t, {
    Args: [...Args, '--providers.swarm.endpoint=tcp://shop_db:2375'],
  })
  await assertRefused(needing, 'shop', /Traefik needs shop_db/)
  sides.edge = { ...defaultEdgeSettings, Enabled: true }
  await assertRefused(sides, 'shop', /`meshctl edge import proxy_traefik`/)
})

test("the dynamic file routes a service by its name, or by a backend in the service's labels", async (t) => {
  const sides = behindTraefik(t, { Args: ['--entrypoints.web.address=:8000'] })
  const labels = { 'traefik.http.services.api.loadbalancer.server.port': '80' }
  sides.swarm.put(specOf('shop_api', {}, {}, labels))
  sides.swarm.put(specOf('shop_help'))
  const routers = {
    api: { rule: 'Host(`api.test`)', service: 'api@swarm' },
    help: { rule: 'Host(`b.test`) && Path(`/help`)', service: 'help' },
  }
  const services = { help: { loadBalancer: { servers: [{ url: 'http://tasks.shop_help' }] } } }
  sides.edge = { ...sides.edge, Dynamic: { http: { routers, services } } }
  const { out, err } = await sides.run('shop --dry-run')
  assert.match(out, /start shop_api here, switch .*api.test/)
  assert.match(out, /start shop_help here, switch b.test,/)
  assert.match(err, /blog must move too.*host b.test/)
})

test('a deploy to the Swarm does not find a moved service in its stack', async (t) => {
  const sides = new TwoSides(t)
  const stackIn = (side: 'swarm' | 'meshd') =>
    sides[side].services.get('shop_db')?.Spec.Labels?.['com.docker.stack.namespace']
  await sides.run('shop')
  assert.deepEqual([stackIn('swarm'), stackIn('meshd')], ['shop.moved-to-meshd', 'shop'])
  await sides.run('shop --back')
  assert.equal(stackIn('swarm'), 'shop')
})

test('a guard that Traefik has got since `edge import` stops the move', async (t) => {
  const Args = ['--entrypoints.web.address=:8000', '--entrypoints.web.http.middlewares=office@file']
  const sides = behindTraefik(t, { Args })
  await assertRefused(sides, 'shop', /entry points differ.*`meshctl edge import proxy_traefik`/)
  sides.edge = {
    ...sides.edge,
    EntryPointDefaults: { web: { AsDefault: true, Middlewares: ['office@file'] } },
  }
  assert.equal((await sides.run('shop --dry-run')).err, '')
})

test('a login service moves with the sites and the entry points that use it', async (t) => {
  const Args = ['--entrypoints.web.address=:8000', '--entrypoints.web.http.middlewares=sso@swarm']
  const sides = behindTraefik(t, { Args })
  const login = { 'traefik.http.middlewares.sso.forwardauth.address': 'http://tasks.shop_web/' }
  sides.swarm.put(specOf('wiki_web', {}, {}, router('Host(`c.test`)', login)))
  await assertRefused(sides, 'shop', /wiki must move too.*service shop_web/)
  await assertRefused(sides, 'wiki', /shop must move too.*\n.*Traefik needs wiki_web/)
})

test('a service without a running task in the Swarm does not fail the move of its stack', async (t) => {
  const withTasks = (container: object, ...states: (readonly [string, string])[]): TwoSides => {
    const sides = new TwoSides(t)
    const spec = specOf('shop_task', container, { RestartPolicy: { Delay: 3600e9 } })
    for (const side of [sides.swarm, sides.meshd]) side.broken.add(spec.Name)
    sides.swarm.put(spec)
    const task = { ServiceID: spec.Name, NodeID: 'n2', Spec: spec.TaskTemplate }
    sides.swarm.fixedTasks = states.map(([DesiredState, State]) => ({
      ...task,
      DesiredState,
      Status: { State },
    }))
    return sides
  }
  const failed = withTasks({}, ['shutdown', 'failed'])
  assert.match((await failed.run('shop')).out, /leave shop_task stopped here/)
  const periodic = withTasks(volume('dumps'), ['shutdown', 'complete'], ['ready', 'ready'])
  assert.match((await periodic.run('shop')).out, /shop_task: it runs at once/)
  const pending = withTasks({}, ['running', 'pending'])
  await assertRefused(
    pending,
    'shop',
    /shop_task has no running task[^]*--accept no-task:shop_task/,
  )
  await pending.run('shop --accept no-task:shop_task')
  for (const sides of [failed, periodic, pending]) assertRunsOnlyIn('meshd', sides)
})

test('the reader of secrets that a killed import has left does not move in', async (t) => {
  const sides = new TwoSides(t, specOf('meshd-read-secrets'))
  assert.match((await sides.run('--dry-run')).out, /^To move shop to meshd/)
})

test('an unreachable Swarm and an unknown stack are reported', async (t) => {
  const { err } = await meshctl('/missing.sock', [
    'swarm',
    'import',
    '--from',
    'unix:///missing.sock',
  ])
  assert.match(err, /cannot read the Swarm/)
  assert.match((await new TwoSides(t).run('shob')).err, /no stack shob\n.*one of: shop/)
})
