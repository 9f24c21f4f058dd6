// How `meshctl swarm import` hands over ports 80 and 443 and the hosts, in both directions.
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { guardsInLabels } from '#model/access/container-guards.ts'
import type { PortConfig, ServiceSpec } from '#model/docker.ts'
import { parseConfig } from '#clients/meshctl/edge/dynamic-files.ts'
import { specOf, TwoSides } from './two-sides.ts'

const attached = { Networks: [{ Target: 'net' }] }
const Args = ['--entrypoints.web.address=:80', '--entrypoints.websecure.address=:443']

const portOf = (port: number, PublishMode: 'host' | 'ingress' = 'host'): PortConfig => ({
  Protocol: 'tcp',
  TargetPort: port,
  PublishedPort: port,
  PublishMode,
})

const traefikOf = (
  container: object = { Args },
  Ports = [portOf(80), portOf(443)],
): ServiceSpec => ({
  ...specOf('proxy_traefik', { Image: 'traefik:v3', ...container }, attached),
  EndpointSpec: { Ports },
})

/** Builds the service `STACK_web`, which has the host `STACK.test`. */
const siteOf = (stack: string, container = {}, labels = {}): ServiceSpec =>
  specOf(`${stack}_web`, container, attached, {
    'traefik.enable': 'true',
    [`traefik.http.routers.${stack}.rule`]: `Host(\`${stack}.test\`)`,
    [`traefik.http.services.${stack}.loadbalancer.server.port`]: '80',
    ...labels,
  })

/** `shop` and `blog` have a site behind a Traefik, whose settings the edge has. */
function withTraefik(t: TestContext, ...more: readonly ServiceSpec[]): TwoSides {
  const sides = new TwoSides(t, traefikOf(), siteOf('shop'), siteOf('blog'), ...more)
  sides.edge = { ...sides.edge, RuleSyntax: 'v3' }
  return sides
}

/** Says which proxies have ports 80 and 443, and which side serves each site. */
const stateOf = (sides: TwoSides): string =>
  [
    ...[80, 443].map((port) => sides.holdersOf(port).join('+')),
    ...['shop_web', 'blog_web'].map((name) => sides.serverOf(name) ?? 'down'),
    ...sides.violations,
  ].join(' ')

const stateAfter = {
  shop: 'edge edge meshd swarm',
  'shop blog proxy': 'edge edge meshd meshd',
  '--back': 'traefik traefik swarm swarm',
}

/** Traefik has a static file that the import cannot change. */
function withStaticFile(t: TestContext): TwoSides {
  const sides = withTraefik(
    t,
    traefikOf({ Configs: [{ ConfigID: 'static', File: { Name: '/traefik.yml' } }] }),
  )
  sides.staticFile = 'entryPoints: { web: { address: ":80" }, websecure: { address: ":443" } }'
  return sides
}

for (const [first, next, setUp = withTraefik] of [
  ['shop', 'shop'],
  ['shop blog proxy', 'shop blog proxy'],
  ['shop blog proxy', '--back'],
  ['--back', '--back'],
  ['--back', 'shop blog proxy'],
  ['shop blog proxy', 'shop blog proxy', withStaticFile],
  ['shop blog proxy', '--back', withStaticFile],
  ['--back', '--back', withStaticFile],
] as const) {
  test(`one proxy has the ports if \`import ${next}\` follows \`import ${first}\` that was killed after any write (${setUp.name})`, async (t) => {
    let writes = 0
    for (let code = 1; code !== 0;) {
      assert.ok(++writes < 60)
      const sides = setUp(t)
      if (first === '--back') await sides.run('')
      ;({ code } = await sides.run(first, writes))
      const { err } = await sides.run(next)
      assert.deepEqual([writes, err, stateOf(sides)], [writes, '', stateAfter[next]])
    }
    assert.ok(writes > 15)
  })
}

const folder = { Mounts: [{ Type: 'bind', Source: '/srv/site', Target: '/d' }] }

/** Runs a command while a service gets no task on its new side, and returns the state late in that wait. */
async function stateWhileWaiting(sides: TwoSides, line: string, slow: string): Promise<string> {
  const { broken } = line.includes('--back') ? sides.swarm : sides.meshd
  broken.add(slow)
  let requests = 0
  let state = ''
  sides.onRequest = () => {
    if (++requests !== 500) return
    state = stateOf(sides)
    broken.clear()
  }
  assert.equal((await sides.run(`${line} --timeout=10m`)).err, '')
  return state
}

for (const [order, container] of Object.entries({ 'stop-first': folder, 'start-first': {} })) {
  test(`the host of a ${order} service does not wait for a slower service, in either direction`, async (t) => {
    const sides = withTraefik(t, siteOf('shop', container))
    assert.equal(await stateWhileWaiting(sides, 'shop blog', 'blog_web'), 'edge edge meshd swarm')
    assert.equal(
      await stateWhileWaiting(sides, 'shop blog --back', 'blog_web'),
      'edge edge swarm meshd',
    )
  })
}

test('in the last import, routes without an exact host do not wait for a stopped service', async (t) => {
  const sides = withTraefik(t)
  sides.meshd.broken.add('shop_files')
  sides.onRequest = () => sides.edge.Fallback?.IsDraining && sides.meshd.broken.clear()
  assert.equal((await sides.run('')).err, '')
})

test("on the way back, the hosts wait for Traefik's socket proxy", async (t) => {
  const traefik = traefikOf({
    Args: [...Args, '--providers.swarm.endpoint=tcp://proxy_socket:2375'],
  })
  const sides = withTraefik(t, traefik, specOf('proxy_socket', {}, attached))
  await sides.run('')
  assert.equal(await stateWhileWaiting(sides, '--back', 'proxy_socket'), 'edge edge meshd meshd')
})

test('on the way back, a host stays here while Traefik says that it has no route', async (t) => {
  for (const isRemote of [false, true]) {
    const sides = withTraefik(t)
    if (isRemote) sides.networkId = 'another'
    await sides.run('shop blog')

    const states: string[] = []
    sides.statusOf = (name, side) => {
      if (name !== 'shop_web' || side !== 'swarm' || states.length === 10) return undefined
      states.push(stateOf(sides))
      return 404
    }
    assert.equal((await sides.run('shop blog --back')).err, '')
    assert.deepEqual(
      [states.at(-1), stateOf(sides)],
      ['edge edge meshd swarm', 'edge edge swarm swarm'],
    )
  }
})

test('a route that Traefik never gets does not block the way back', async (t) => {
  const sides = withTraefik(t)
  await sides.run('shop')
  sides.statusOf = (name, side) => (name === 'shop_web' && side === 'swarm' ? 404 : undefined)
  const { err } = await sides.run('shop --back --timeout=5s')
  assert.match(err, /shop.test\/ no longer works/)
  assert.equal(sides.meshd.services.size, 0)
})

test('a host waits for its login service, and for another service on that host', async (t) => {
  const login = {
    'traefik.http.middlewares.sso.forwardauth.address': 'http://blog_web/',
    'traefik.http.routers.shop.middlewares': 'sso',
  }
  const path = { 'traefik.http.routers.news.rule': 'Host(`shop.test`) && Path(`/news`)' }
  for (const spec of [siteOf('shop', {}, login), siteOf('blog', {}, path)]) {
    assert.equal(
      await stateWhileWaiting(withTraefik(t, spec), 'shop blog', 'blog_web'),
      'edge edge swarm swarm',
    )
  }
})

test('a closed port fails the move, unless it was closed before, is a placeholder, or is accepted', async (t) => {
  const codeOf = async (line: string, status: number, labels = {}): Promise<number> => {
    const old = { 'traefik.http.routers.old.rule': 'Host(`old.test`)', ...labels }
    const sides = withTraefik(t, siteOf('shop', {}, old))
    sides.closedRouters.add('old')
    sides.statusOf = (name) => (name === 'old_web' ? status : undefined)
    return (await sides.run(line)).code
  }
  const redirect = {
    'traefik.http.routers.old.middlewares': 'away',
    'traefik.http.middlewares.away.redirectregex.regex': '.*',
    'traefik.http.middlewares.away.redirectregex.replacement': 'http://shop.test/',
  }
  assert.equal(await codeOf('shop', 401), 7)
  assert.equal(await codeOf('shop --accept route:old', 401), 0)
  assert.equal(await codeOf('shop', 502), 0)
  assert.equal(await codeOf('shop', 302, redirect), 0)
})

for (const [before, after, verdict] of [
  [200, 500, 'no longer works'],
  [401, 200, 'no longer refuses'],
  [504, 200, 'did not answer before'],
] as const) {
  test(`the stacks go back if a site ${verdict}, unless that is accepted`, async (t) => {
    for (const [sides, state] of [
      [withTraefik(t), 'edge edge swarm swarm'],
      [withStaticFile(t), stateAfter['--back']],
    ] as const) {
      sides.statusOf = (name, side) =>
        name !== 'shop_web' ? undefined : side === 'swarm' ? before : after
      const { code, out } = await sides.run('')
      assert.match(out, new RegExp(`http://shop.test/ +${before} +${after} +${verdict}`))
      assert.deepEqual([code, stateOf(sides), sides.meshd.services.size], [7, state, 0])
      assert.equal((await sides.run('--accept site:shop.test')).code, 0)
    }
  })
}

test('Traefik gets its ports back if a site fails behind the edge', async (t) => {
  const sides = withTraefik(t)
  sides.statusOf = () => (sides.edge.Enabled ? 502 : undefined)
  const { code } = await sides.run('shop')
  assert.deepEqual([code, stateOf(sides), sides.meshd.tasks], [7, stateAfter['--back'], []])
})

test('going back reports a lost site, and does not undo itself', async (t) => {
  const sides = withTraefik(t)
  await sides.run('')
  sides.statusOf = (_name, side) => (side === 'swarm' ? 502 : undefined)
  const { code, err } = await sides.run('--back')
  assert.match(err, /shop.test\/ no longer works/)
  assert.deepEqual([code, stateOf(sides)], [6, stateAfter['--back']])
})

test('a Traefik with a third port never has two tasks in the routing mesh', async (t) => {
  const sides = withTraefik(
    t,
    traefikOf(
      { Args },
      [80, 443, 8080].map((it) => portOf(it, 'ingress')),
    ),
  )
  assert.match((await sides.run('shop')).out, /^1 of 1 site answered as before/m)
  const { out, code } = await sides.run('')
  assert.match(out, /^To move blog, proxy to meshd[^]*port 8080 closes with Traefik/)
  assert.equal(code, 0)
  assert.match((await sides.run('--back')).out, /port 8080 +connection refused +open +ok/)
  assert.equal(stateOf(sides), stateAfter['--back'])
})

test('the plan names a route that the edge would close', async (t) => {
  for (const option of ['plugin.geo.allow', 'forwardauth.address']) {
    const labels = {
      [`traefik.http.middlewares.guard.${option}`]: 'http://gone/',
      'traefik.http.routers.shop.middlewares': 'guard',
    }
    const sides = withTraefik(t, siteOf('shop', {}, labels))
    assert.match(
      (await sides.run('shop --dry-run')).err,
      /route shop would fail.*risk site:shop.test/,
    )
    assert.equal((await sides.run('shop --dry-run --accept site:shop.test')).code, 0)
    assert.equal((await sides.run('blog --dry-run')).code, 0)

    sides.statusOf = () => 404
    assert.match((await sides.run('shop --dry-run')).out, /route shop works neither[^]*dry run/)
  }
})

test('the edge replaces a Traefik whose own image holds its providers, but no companion', async (t) => {
  const own = traefikOf({
    Image: 'ops/our-traefik:1',
    Configs: [{ ConfigID: 'static', File: { Name: '/etc/traefik/traefik.toml' } }],
  })
  const sides = withTraefik(t, own, specOf('login_web', { Image: 'ops/traefik-login:1' }))
  sides.staticFile = 'entrypoints.web.address = ":80"\nentrypoints.websecure.address = ":443"'
  const { out, err } = await sides.run('--dry-run')
  assert.equal(err, '')
  assert.match(out, /stop proxy_traefik, and give its ports to the edge/)
})

test('only a Docker provider in Swarm mode gets the option for its poll interval', async (t) => {
  const planWith = async (flag: string) =>
    (await withTraefik(t, traefikOf({ Args: [...Args, flag] })).run('shop --dry-run')).out
  assert.match(await planWith('--providers.docker.swarmMode'), /swarmModeRefreshSeconds/)
  assert.doesNotMatch(await planWith('--providers.docker'), /swarmModeRefreshSeconds/)
})

test('a missing entry point is a risk only if Traefik has it', async (t) => {
  const site = siteOf('shop', {}, { 'traefik.http.routers.shop.entrypoints': 'Lan' })
  const { out } = await withTraefik(t, site).run('--dry-run')
  assert.match(out, /route shop works neither[^]*dry run/)

  const traefik = traefikOf({ Args: [...Args, '--entryPoints.Lan.address=:81'] })
  assert.match((await withTraefik(t, site, traefik).run('--dry-run')).err, /route shop would fail/)
})

test("a route outside Traefik's networks stays closed, and is a risk if its service has no network", async (t) => {
  const planWith = (site: ServiceSpec, Networks: string[]) => {
    const sides = withTraefik(t, site)
    sides.edge = {
      ...sides.edge,
      TraefikReach: { Networks, OtherBridges: [], Providers: ['swarm'] },
    }
    return sides.run('--dry-run')
  }
  assert.match(
    (await planWith(siteOf('shop'), ['front'])).out,
    /route shop works neither.*--reach-add[^]*dry run/,
  )

  const { code, err } = await planWith(specOf('shop_web', {}, {}, siteOf('shop').Labels), ['back'])
  assert.match(err, /opens http:..shop.test.*Traefik is on none of its networks/)
  assert.equal(code, 4)
})

test("routers in a task's container labels are a risk if Traefik reads them", async (t) => {
  const { Labels } = siteOf('shop')
  const errorOf = async (provider: string, site: ServiceSpec) => {
    const traefik = traefikOf({ Args: [...Args, `--providers.${provider}`] })
    return (await withTraefik(t, traefik, site).run('shop --dry-run')).err
  }
  const site = specOf('shop_web', { Labels }, attached)
  assert.match(await errorOf('docker', site), /shop_web would lose its routes.*risk route:shop_web/)
  assert.equal(await errorOf('swarm', site), '')
  assert.equal(await errorOf('docker', siteOf('shop', { Labels })), '')
})

test("an import stops before a site loses a stand-alone container's guard", async (t) => {
  const errorOf = async (provider: string, options: Record<string, string> = {}) => {
    const router = { rule: 'PathPrefix(`/admin`)', middlewares: 'lan@file', ...options }
    const labels = Object.entries(router).map(([key, it]) => [`traefik.http.routers.a.${key}`, it])
    const Guards = guardsInLabels({
      ...Object.fromEntries(labels),
      'traefik.http.middlewares.tls.redirectscheme.scheme': 'https',
    })
    const traefik = traefikOf({ Args: [...Args, `--providers.${provider}`] })
    const sides = withTraefik(t, traefik, siteOf('shop'))
    sides.standAlone = [{ Name: 'gate', NetworkIDs: [], Guards }]
    return (await sides.run('shop --dry-run')).err
  }
  assert.match(await errorOf('docker'), /gate .* may guard requests of route shop.*access:gate/)
  assert.equal(await errorOf('swarm'), '')
  assert.equal(await errorOf('docker', { priority: '1' }), '')
  assert.equal(await errorOf('docker', { middlewares: 'tls' }), '')
  assert.equal(await errorOf('docker', { rule: 'Host(`another-site.test`)' }), '')
})

test('a service without a port is no risk, although Traefik exposes it by default', async (t) => {
  const sides = withTraefik(t, specOf('shop_cache', {}, attached))
  sides.edge = { ...sides.edge, ExposedByDefault: true }
  assert.equal((await sides.run('--dry-run')).err, '')
})

for (const [Name, content] of Object.entries({
  '/traefik.yml': 'entrypoints: { web: { address: ":80" }, websecure: { address: ":443" } }',
  '/traefik.toml': 'entrypoints.web.address = ":80"\nentrypoints.websecure.address = ":443"',
})) {
  test(`Traefik runs behind the edge with a changed copy of the config at ${Name}`, async (t) => {
    const Configs = [{ ConfigID: 'own', ConfigName: 'own', File: { Name } }]
    const sides = withTraefik(t, traefikOf({ Configs }))
    sides.configs.set('own', content)
    sides.gatewayBridge = '172.19.0.1'
    const configsOf = () =>
      sides.swarm.services.get('proxy_traefik')?.Spec.TaskTemplate.ContainerSpec.Configs

    assert.equal((await sides.run('shop')).err, '')
    const copy = await parseConfig(Name, sides.configs.get(configsOf()?.[0]?.ConfigID ?? '') ?? '')
    const { web } = copy['entrypoints'] as { web: object }
    assert.deepEqual(web, {
      address: ':80',
      proxyProtocol: { trustedIPs: ['172.19.0.1', '192.0.2.1', '192.0.2.2'] },
      transport: { keepAliveMaxTime: '4s', respondingTimeouts: { idleTimeout: '4s' } },
    })

    await sides.run('--back')
    assert.deepEqual([configsOf(), [...sides.configs.keys()]], [Configs, ['own']])
  })
}

test("the edge has Traefik's names until the way back", async (t) => {
  const sides = withTraefik(t)
  await sides.run('shop')
  assert.deepEqual(sides.edge.Aliases, [
    { Network: 'back', Names: ['proxy_traefik'], Ports: { web: 80, websecure: 443 } },
  ])
  await sides.run('--back')
  assert.deepEqual(sides.edge.Aliases, [])
})

test("a trusted network of Traefik stays trusted with its new subnet, and the edge's address is named", async (t) => {
  const sides = withTraefik(t)
  sides.edge = { ...sides.edge, Trust: ['10.0.0.0/16'], ProxyProtocolTrust: ['10.0.1.7'] }
  const { out } = await sides.run('shop')
  assert.match(out, /trust proxies on the network back/)
  assert.match(out, /^shop_web will see the proxy at 10.9.0.1, on the network back$/m)

  assert.doesNotMatch((await sides.run('blog')).out, /trust proxies/)
  assert.deepEqual(sides.edge.Trust, ['10.0.0.0/16', '10.9.0.0/24'])
  assert.deepEqual(sides.edge.ProxyProtocolTrust, ['10.0.1.7'])
})

const callerOf = (url: string) => specOf('tool_main', { Env: [`URL=${url}`] }, attached)

test('Traefik does not stop while a service needs what the edge cannot replace', async (t) => {
  const errorOf = async (line: string, ...specs: ServiceSpec[]): Promise<string> =>
    (await withTraefik(t, ...specs).run(`${line} --dry-run`)).err
  assert.equal(await errorOf('', callerOf('http://proxy_traefik:80')), '')
  assert.equal(await errorOf('shop', callerOf('http://proxy_traefik:8080')), '')
  assert.match(
    await errorOf('', callerOf('http://proxy_traefik:8080')),
    /tool_main names port 8080/,
  )
  assert.match(
    await errorOf('shop blog proxy', callerOf('http://proxy_traefik')),
    /tool must move too/,
  )

  const acme = ['storage=/d/acme.json', 'tlschallenge=true'].map(
    (it) => `--certificatesresolvers.le.acme.${it}`,
  )
  assert.match(
    await errorOf(
      '',
      traefikOf({ ...folder, Args: [...Args, ...acme] }),
      specOf('mail_dumper', folder),
    ),
    /mail_dumper mounts \/srv\/site, whose certificates are no longer renewed/,
  )
})

test('a tunnel is not left in the Swarm while a host is in meshd', async (t) => {
  for (const tunnel of [
    callerOf('http://proxy_traefik:80'),
    callerOf('http://proxy_traefik,proxy_traefik:8080'),
    specOf('tool_main', { Image: 'cloudflare/cloudflared:latest' }, attached),
    specOf('tool_main', { Env: ['TUNNEL_TOKEN=x'] }, attached),
  ]) {
    const sides = withTraefik(t, tunnel)
    assert.match((await sides.run('shop')).err, /everything together.*link:tool_main:proxy_traefik/)
  }

  const sides = withTraefik(t, callerOf('http://proxy_traefik'))
  assert.equal((await sides.run('shop tool')).code, 0)
  assert.match((await sides.run('tool --back')).err, /would get 404/)
})

test("a stand-alone container on Traefik's network is a risk", async (t) => {
  const sides = withTraefik(t)
  sides.standAlone = ['net', 'other'].map((id) => ({ Name: `on-${id}`, NetworkIDs: [id] }))
  for (const line of ['shop', '']) {
    assert.match((await sides.run(line)).err, /add --accept link:on-net:proxy_traefik\n/)
  }
})

test('a Traefik that is kept as a service starts last, and its sites are asked', async (t) => {
  const sides = new TwoSides(t, traefikOf(), siteOf('shop'))
  const { out } = await sides.run('')
  assert.match(out, /4 of 4 sites answered as before/)
  assert.equal(sides.meshd.tasks.at(-1)?.ServiceID, 'proxy_traefik')
})

test('going back forces new tasks of a global service, and leaves no mark in a previous spec', async (t) => {
  const sides = withTraefik(t, { ...specOf('shop_agent'), Mode: { Global: {} } })
  await sides.run('')
  const previous = new Map<string, unknown>()
  sides.onRequest = ({ path, isUnversioned }) => {
    const [, id] = /^\/services\/(\w+)\/update/.exec(path) ?? []
    if (id && isUnversioned) previous.set(id, sides.swarm.services.get(id)?.Spec)
  }
  await sides.run('--back')
  for (const { ID, Spec } of sides.swarm.services.values()) assert.deepEqual(previous.get(ID), Spec)
  assert.equal(sides.swarm.services.get('shop_agent')?.Spec.TaskTemplate.ForceUpdate, 1)
})

test('a Traefik without a task is refused, without advice on its ports', async (t) => {
  const sides = withTraefik(t)
  sides.swarm.broken.add('proxy_traefik')
  const { out, err } = await sides.run('shop')
  assert.match(err, /proxy_traefik must run/)
  assert.doesNotMatch(out, /must be open/)
})

test('the node asks the sites if its socket is forwarded', async (t) => {
  const sides = withTraefik(t)
  sides.networkId = 'another'
  sides.statusOf = (_name, side) => (side === 'meshd' ? 502 : undefined)
  const { code, out } = await sides.run('shop')
  assert.match(out, /shop.test. +200 +502/)
  assert.equal(code, 7)
})

test('a resumed import fails for a site that is down, and is not undone', async (t) => {
  for (const [line, code] of [
    ['shop', 6],
    ['shop --accept site:shop.test', 0],
  ] as const) {
    const sides = withTraefik(t)
    sides.onRequest = () => assert.ok(!sides.meshd.runs('shop_web'), 'killed')
    await sides.run('shop')
    sides.onRequest = () => {}
    sides.statusOf = (name) => (name === 'shop_web' ? 502 : undefined)
    assert.deepEqual([(await sides.run(line)).code, stateOf(sides)], [code, stateAfter.shop])
  }
})

test('a stopped Traefik whose script hides its flags still gets its sites back', async (t) => {
  const Command = ['sh', '-c', `exec traefik ${Args.join(' ')}`]
  const unread = await withTraefik(t, traefikOf({ Command })).run('--dry-run')
  assert.match(unread.err, /a shell starts .* hides its flags/)

  const sides = withTraefik(t)
  await sides.run('')
  const { Spec } = sides.swarm.services.get('proxy_traefik') ?? assert.fail()
  Object.assign(Spec.TaskTemplate.ContainerSpec, { Command, Args: [] })
  assert.deepEqual([(await sides.run('--back')).err, stateOf(sides)], ['', stateAfter['--back']])
})

test("a route to Traefik's own pages is asked in neither direction", async (t) => {
  const sides = withTraefik(
    t,
    siteOf('shop', {}, { 'traefik.http.routers.shop.service': 'api@internal' }),
  )
  sides.statusOf = (name, side) => (name === 'shop_web' && side === 'swarm' ? 404 : undefined)
  const { out, err } = await sides.run('')
  assert.match(out, /route shop ends/)
  assert.deepEqual([err, (await sides.run('--back')).err], ['', ''])
})

test('the plan names a site that Traefik has dropped for the name of its entry point', async (t) => {
  const sides = withTraefik(
    t,
    siteOf('shop', {}, { 'traefik.http.routers.shop.entrypoints': 'http' }),
  )
  const TraefikReach = {
    Networks: ['back'],
    OtherBridges: [],
    Providers: ['swarm'],
    EntryPoints: ['web'],
  } as const
  sides.edge = { ...sides.edge, TraefikReach }
  assert.match((await sides.run('--dry-run')).err, /no entry point http .risk access:shop.test/)
})
