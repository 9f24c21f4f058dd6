// `meshctl edge import --switch` and `--back` against the API of a fake cluster, on a simulated machine.
import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { pack } from 'tar-stream'
import { nodeId } from '#mesh/base/ids.ts'
import { HttpClient, type ApiCall } from '#clients/api-client/http-client.ts'
import { prober } from '#wire/site-probe/prober.ts'
import { describeSite, type Site } from '#clients/meshctl/migration/sites.ts'
import type { SiteAnswer } from '#model/diagnosis/site-answer.ts'
import { toJson, typedBody } from '#model/catalog-object.ts'
import { certificatesOf } from '#model/certificates/certificate.ts'
import { storedEdgeSettings } from '#model/cluster/edge.ts'
import type { EdgeContainerRecord } from '#model/edge/container-record.ts'
import { selfSigned } from '#test/support/acme/key-pairs.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { waitFor } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { acceptFlagsIn, succeeded } from '#test/support/meshctl.ts'
import { testCertificate } from '../../ingress/entry-point/test-certificate.ts'
import { labelsOf } from '../../model/edge/label-cases.ts'

const status = (code: number): SiteAnswer => ({ kind: 'response', status: code })
const policy = { Name: 'on-failure', MaximumRetryCount: 3 }

/** A node with Traefik and one site. It answers the calls of meshctl that need an engine or an ingress. */
class TraefikMachine {
  readonly network = { Id: 'n', Name: 'proxy', Driver: 'bridge' }
  readonly traefik = {
    Id: 'c0ffee',
    Name: '/traefik',
    Path: 'traefik',
    Args: ['--entrypoints.web.address=:80', '--providers.docker'],
    Config: { Image: 'traefik:v3.7', Labels: {} },
    State: { Running: true, Restarting: false },
    Mounts: [{ Source: '/srv/acme', Destination: '/acme' }],
    HostConfig: {
      RestartPolicy: policy,
      AutoRemove: false,
      ExtraHosts: [] as string[],
      PortBindings: { '80/tcp': [{ HostPort: '80' }] },
    },
    NetworkSettings: { Networks: { proxy: { NetworkID: 'n', IPAddress: '172.18.0.9' } } },
  }
  readonly app = {
    Id: 'app',
    Names: ['/app'],
    Name: '/app',
    Config: { Env: [] as string[] },
    Labels: labelsOf('app', { 'r.app.rule': 'Host(`app.test`)' }),
    Mounts: [{ Source: '/srv/acme/le.json', Destination: '/le.json' }],
    HostConfig: { NetworkMode: 'proxy' },
    NetworkSettings: { Networks: { proxy: { IPAddress: '172.18.0.2' } } },
  }
  readonly others: object[] = []
  /** Responses of the engine that replace the usual responses, by path. */
  readonly responses = new Map<string, unknown>()
  /** The content of the container's files, by path. */
  readonly files = new Map<unknown, string>()
  readonly answers = { traefik: status(401), trial: status(401), edge: status(401) }
  readonly listed = new Map<string, EdgeContainerRecord>()
  /** How many more writes succeed. After that, meshctl counts as killed. */
  writesLeft = Infinity
  stopCount = 0
  canStart = true
  crashes = false
  /** The alias's state after Traefik has stopped, and for how many polls it lasts. */
  slowAlias = { state: 'starting', polls: 0 }

  /** How many probes a restarted Traefik answers before it has read its routes. */
  probesUntilLoaded = 0
  /** The hosts that only Traefik serves. */
  readonly lostHosts = new Set<string>()
  /** Traefik's answers that replace the usual answer, by the name of the site. */
  readonly inTraefik = new Map<string, SiteAnswer>()
  readonly #api: ApiServer
  readonly #node: { readonly id: string; readonly hostname: string }

  constructor(t: TestContext, api: ApiServer) {
    const object = api.mesh.view().catalog.list('node')[0] ?? assert.fail()
    const node = typedBody('node', object)
    const body = toJson({ ...node, Description: { ...node.Description, Runtime: 'docker' } })
    api.mesh.apply([{ kind: 'update', object: { ...object, body }, ifVersion: null }])
    api.mesh.listings.set(nodeId(object.id), { records: this.listed, omitted: 0 })
    this.#api = api
    this.#node = { id: object.id, hostname: node.Description.Hostname }

    const real = new HttpClient([{ kind: 'unix', path: api.socketPath }])
    const callApi = real.call.bind(real)
    t.after(() => real[Symbol.dispose]())
    t.mock.method(HttpClient.prototype, 'call', async (call: ApiCall) => {
      if (call.method === 'POST' && this.writesLeft-- <= 0) throw new Error('killed')
      if (call.isUnversioned) return structuredClone(this.#callEngine(call))
      if (call.path === '/mesh/edge/aliases') this.slowAlias.polls--
      return this.#reports[call.path] ?? callApi(call)
    })
    t.mock.method(HttpClient.prototype, 'stream', async ({ query }: ApiCall) => {
      const content = this.files.get(query?.['path'])
      if (content === undefined) return null
      const chunks = pack()
      chunks.entry({ name: 'file' }, content)
      chunks.finalize()
      return { chunks }
    })
    t.mock.method(prober, 'ask', async (site: Site) => this.ask(site))
  }

  get edge() {
    return storedEdgeSettings(this.#api.mesh.view().catalog)
  }

  run(line: string) {
    return meshctl(this.#api.socketPath, line.split(' '), { hasVirtualTime: true })
  }

  /** Adds a container with a router for the host `NAME.test`. */
  addSite(name: string, labels: Record<string, string> = {}): void {
    const Labels = labelsOf(name, { [`r.${name}.rule`]: `Host(\`${name}.test\`)`, ...labels })
    this.others.push({ ...this.app, Id: name, Names: [`/${name}`], Labels })
  }

  /** Gives Traefik a published entry point. */
  addEntryPoint(name: string, port: number): void {
    this.traefik.Args.push(`--entrypoints.${name}.address=:${port}`)
    Object.assign(this.traefik.HostConfig.PortBindings, {
      [`${port}/tcp`]: [{ HostPort: `${port}` }],
    })
  }

  /** Asserts who has port 80 and Traefik's name, now and after a reboot. */
  assertServedBy(proxy: 'traefik' | 'edge'): void {
    const { Enabled, EntryPoints, Aliases = [], Switch } = this.edge
    const { State, HostConfig } = this.traefik
    assert.equal(EntryPoints[0]?.Port === 80 || !Enabled, true)
    assert.deepEqual(
      [State.Running, HostConfig.RestartPolicy, Enabled, Aliases.length, Switch?.Phase],
      proxy === 'edge'
        ? [false, { Name: 'no' }, true, 1, 'done']
        : [true, policy, false, 0, undefined],
    )
  }

  get #reports(): Record<string, object> {
    const { EntryPoints = [], Aliases = [] } = this.edge.Enabled ? this.edge : {}
    const { Running } = this.traefik.State
    const afterStop = this.slowAlias.polls > 0 ? this.slowAlias.state : 'active'
    const portsOn = (id: string) =>
      EntryPoints.map((it) => ({
        ...it,
        Bound: it.Port !== 80 || !Running || id !== this.#node.id,
      }))
    const nodes = this.#api.mesh.view().catalog.list('node')
    return {
      '/mesh/ingress': nodes.map(({ id }) => ({ NodeID: id, Ports: portsOn(id) })),
      '/mesh/edge/aliases': Aliases.map((it) => ({
        ...it,
        Addresses: Running ? [] : ['172.18.0.3'],
        State: Running ? 'waiting' : afterStop,
      })),
    }
  }

  #callEngine({ path, body }: ApiCall): unknown {
    const { State, HostConfig } = this.traefik
    if (this.responses.has(path)) return this.responses.get(path)
    if (path === '/info') return { Name: this.#node.hostname }
    if (path === '/containers/json') return [this.app, ...this.others]
    if (path === '/containers/app/json') return this.app
    if (path.startsWith('/networks')) return path === '/networks' ? [this.network] : this.network

    if (path.endsWith('/update')) Object.assign(HostConfig, body)
    if (path.endsWith('/stop')) {
      State.Running = false
      this.stopCount++
    }
    if (path.endsWith('/start')) {
      assert.ok(this.canStart)
      assert.ok(!this.edge.Enabled, 'the port is taken')
      State.Running = true
      State.Restarting = this.crashes
    }
    return this.traefik
  }

  ask(site: Site): SiteAnswer {
    const { port, connectPort = port, address } = site
    const { State, HostConfig } = this.traefik
    const isReached = address !== undefined || '80/tcp' in HostConfig.PortBindings
    const { address: _, ...named } = site
    const special = this.inTraefik.get(describeSite(named))
    if (special && State.Running && connectPort === port) return special

    if (connectPort === 80 && State.Running && isReached) {
      const isLoading = site.kind !== 'tcp' && this.stopCount > 0 && this.probesUntilLoaded-- > 0
      return isLoading ? { kind: 'no-route' } : this.answers.traefik
    }

    if ('host' in site && this.lostHosts.has(site.host)) return status(404)
    const isOpen =
      this.edge.Enabled && this.edge.EntryPoints.some(({ Port }) => Port === connectPort)
    if (!isOpen) return { kind: 'failed', code: 'ECONNREFUSED' }
    return connectPort === 80 ? this.answers.edge : this.answers.trial
  }
}

const toEdge = 'edge import traefik --switch --yes'
const toTraefik = 'edge import --back --yes'

test('a switch that is killed after any write can be finished or undone', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  for (const [killed, next] of [
    [toEdge, toEdge],
    [toEdge, toTraefik],
    [toTraefik, toTraefik],
    [toTraefik, toEdge],
  ] as const) {
    for (let writes = 2, isKilled = true; isKilled; writes++) {
      await machine.run(killed === toEdge ? toTraefik : toEdge)
      machine.assertServedBy(killed === toEdge ? 'traefik' : 'edge')

      machine.writesLeft = writes
      await machine.run(killed)
      isKilled = machine.writesLeft < 0
      machine.writesLeft = Infinity
      await machine.run(next)
      machine.assertServedBy(next === toEdge ? 'edge' : 'traefik')
    }
  }
})

test('Traefik is not stopped without a yes, or if the edge admits what it refuses', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  const declined = await machine.run('edge import traefik --switch')
  assert.match(declined.out, /(\d) of \1 sites? answered as before/)
  machine.assertServedBy('traefik')

  machine.answers.trial = status(200)
  const refused = await machine.run(toEdge)
  assert.match(refused.err, /app.test\/ no longer refuses/)
  assert.deepEqual([declined.code, refused.code, machine.stopCount], [1, 7, 0])
  machine.assertServedBy('traefik')
})

test('a lost site undoes the switch unless it is accepted, but never the way back', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  machine.answers.edge = status(502)
  assert.deepEqual([(await machine.run(toEdge)).code, machine.stopCount], [7, 1])
  machine.assertServedBy('traefik')
  await succeeded(machine.run(`${toEdge} --accept site:app.test`))

  Object.assign(machine.answers, { edge: status(200), traefik: status(502) })
  assert.equal((await machine.run(toTraefik)).code, 6)
  machine.assertServedBy('traefik')
})

test('if an application on the host refuses the edge, the hint names the address to trust before --accept', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  const Addr = '198.51.100.1'
  const object = api.mesh.view().catalog.list('node')[0] ?? assert.fail()
  const node = typedBody('node', object)
  const body = toJson({ ...node, Status: { ...node.Status, Addr } })
  api.mesh.apply([{ kind: 'update', object: { ...object, body }, ifVersion: null }])

  Object.assign(machine.network, {
    IPAM: { Config: [{ Subnet: '172.18.0.0/16' }] },
  })
  Object.assign(machine.app.NetworkSettings.Networks.proxy, { Gateway: '172.18.0.1' })
  machine.addSite('labelled')
  Object.assign(machine.others[0] ?? {}, {
    HostConfig: { NetworkMode: 'host' },
    NetworkSettings: { Networks: { host: {} } },
  })

  const http = { routers: {}, services: {} }
  for (const [name, host] of Object.entries({
    home: Addr,
    gateway: '172.18.0.1',
    nas: '192.0.2.77',
  })) {
    Object.assign(http.routers, { [name]: { rule: `Host(\`${name}.test\`)`, service: name } })
    Object.assign(http.services, {
      [name]: { loadBalancer: { servers: [{ url: `http://${host}:8123` }] } },
    })
  }
  machine.files.set('/d.yml', JSON.stringify({ http }))
  machine.traefik.Args.push('--providers.file.filename=/d.yml')
  Object.assign(machine.answers, { traefik: status(200), trial: status(200) })
  machine.lostHosts.add('home.test').add('nas.test')

  const { code, out, err } = await machine.run(toEdge)
  assert.equal(code, 7, err)
  const advised = new RegExp(
    `(?<=route )\\w+(?=\\S* is on the host, and sees the edge at ${Addr})`,
    'g',
  )
  assert.deepEqual(out.match(advised)?.toSorted(), ['gateway', 'home', 'labelled'])
  assert.deepEqual(err.match(advised), ['home'])
  assert.match(err, /^try: .*trusted proxies.*--accept site:home\.test/m)
})

test('a resumed switch fails for a site that is down, and is not undone', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  await succeeded(machine.run(toEdge))
  machine.answers.edge = status(502)
  assert.equal((await machine.run(toEdge)).code, 6)
  machine.assertServedBy('edge')
  await succeeded(machine.run(`${toEdge} --accept site:app.test`))
})

test('the edge serves again if Traefik does not start', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  await succeeded(machine.run(toEdge))
  machine.canStart = false
  assert.notEqual((await machine.run(toTraefik)).code, 0)
  assert.deepEqual([machine.edge.Enabled, machine.edge.Aliases?.length], [true, 1])
})

test("the switch knows the sites of containers after a change of their node's options", async (t) => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const machine = new TraefikMachine(t, api)
  await succeeded(machine.run('edge import traefik'))
  await succeeded(machine.run('edge update --containers-rm n1'))
  assert.match((await machine.run(toEdge)).err, /containers on n1 get no routes/)
  await succeeded(machine.run('edge update --containers-add n1'))
  assert.match((await succeeded(machine.run(toEdge))).out, /(\d) of \1 sites? answered as before/)
})

test("the switch names what needs Traefik's container", async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  machine.network.Driver = 'macvlan'
  machine.app.HostConfig.NetworkMode = 'container:traefik'
  machine.traefik.HostConfig.AutoRemove = true
  machine.traefik.Args.push('--certificatesresolvers.le.acme.storage=/acme/le.json')

  const { code, out, err } = await machine.run(toEdge)
  assert.match(err, /172.18.0.9 on the macvlan.*app uses the network stack.*started with --rm/s)
  assert.match(out, /app mounts \/acme\/le.json/)
  assert.deepEqual([code, machine.stopCount], [4, 0])
  assert.match((await machine.run('edge import traefik')).out, /cannot replace its container.*\n$/)
})

test("the switch prints the edits of the Compose file, and the way back needs Traefik's network", async (t) => {
  await using api = await startApi()
  using folder = mkdtempDisposableSync(join(tmpdir(), 'switch-'))
  const file = join(folder.path, 'compose.yaml')
  writeFileSync(
    file,
    `services:
  proxy: { image: traefik }
  db: { image: x, links: ['proxy:sso'] }
  app: { image: x, depends_on: [db, proxy] }`,
  )
  const machine = new TraefikMachine(t, api)
  machine.traefik.Config.Labels = {
    'com.docker.compose.service': 'proxy',
    'com.docker.compose.project.config_files': file,
  }

  const { out } = await succeeded(machine.run(toEdge))
  assert.deepEqual(out.match(/(?<=compose.yaml:).*/g), [
    '2: services.proxy: add `profiles: [retired]`',
    '3: services.db.links: remove this key, and add `external_links: ["traefik:sso"]`',
    '4: services.app.depends_on: remove proxy',
  ])

  machine.network.Id = 'recreated'
  assert.match((await machine.run(toTraefik)).err, /lost a network.*--force-recreate proxy/s)
  machine.assertServedBy('edge')
})

test('doctor names a Traefik that has come back, and an unfinished switch', async (t) => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const machine = new TraefikMachine(t, api)
  const report = async () => (await api.call('GET', '/mesh/doctor')).text
  await succeeded(machine.run(toEdge))
  assert.doesNotMatch(await report(), /container traefik/)

  machine.listed.set('traefik', {
    name: 'traefik',
    createdAt: 0,
    access: { published: [], networks: [], openWays: [] },
    isReady: true,
    ports: [],
  })
  assert.match(await report(), /runs again, as the container traefik/)
  machine.writesLeft = 3
  await machine.run(toTraefik)
  assert.match(await report(), /switch back to the container traefik on \S+ is not finished/)
})

test('a broken route fails the import only if Traefik serves it', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  machine.app.Labels = {
    ...machine.app.Labels,
    'traefik.http.services.app.loadbalancer.server.url': 'http://192.0.2.7',
  }
  const dryRun = 'edge import traefik --dry-run'
  assert.match((await machine.run(dryRun)).err, /error: route app\S* is not served/)
  assert.match((await machine.run(toEdge)).err, /risk route:app/)
  for (const answer of [status(502), { kind: 'no-route' }] as const) {
    machine.answers.traefik = answer
    assert.match((await succeeded(machine.run(dryRun))).out, /route app\S* works neither/)
  }
})

test('the way back can be repeated after Traefik has started and exited', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  await succeeded(machine.run(toEdge))
  machine.crashes = true
  assert.match((await machine.run(toTraefik)).err, /started and exited.*docker logs traefik/s)
  machine.assertServedBy('edge')

  machine.crashes = false
  await succeeded(machine.run(toTraefik))
  machine.assertServedBy('traefik')
})

test('a port, address, link, network or host that ends with Traefik is a risk', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  const { app, traefik, network } = machine
  app.Config.Env = ['SITE=http://traefik:80', 'OTHER=172.18.0.90']
  traefik.HostConfig.ExtraHosts = ['sso:192.0.2.7']
  const { out } = await succeeded(machine.run(`${toEdge} --dry-run`))
  assert.match(out, /lacks sso:192.0.2.7.*dynamic address 172.18.0.9;/s)

  app.Config.Env = ['API=http://me:hunter2@traefik:8080/api', 'TRUST=172.18.0.9/32']
  app.Labels = { ...app.Labels, 'traefik.http.middlewares.a.forwardauth.address': 'http://sso/' }
  Object.assign(app.HostConfig, { Links: ['/traefik:/app/traefik'] })
  Object.assign(app.NetworkSettings.Networks, { bridge: {} })
  const { err } = await machine.run(toEdge)
  assert.match(err, /extra_hosts.sso.*--link.*port 8080 .*variable API.*variable TRUST/s)
  assert.doesNotMatch(err, /hunter2/)

  network.Driver = 'overlay'
  assert.match((await machine.run(toEdge)).err, /risk network:proxy/)
  assert.equal(machine.stopCount, 0)
})

test('behind a tunnel, the switch says that it has compared nothing yet', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  Object.assign(machine.traefik.HostConfig, { PortBindings: {} })
  const { out } = await machine.run('edge import traefik --switch')
  assert.match(out, /No site can be compared.*only after Traefik has stopped/s)
})

test('with Traefik stopped, a route that it would drop is a note, and an inactive route is lost', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  const dryRun = 'edge import traefik --dry-run'
  const add = (Id: string, Labels: object) =>
    machine.others.push({ ...machine.app, Id, Names: [`/${Id}`], Labels })
  machine.traefik.State.Running = false

  add('db', { 'traefik.enabled': 'false', 'traefik.http.routers.db.rule': 'Host(`db.test`)' })
  assert.match((await succeeded(machine.run(dryRun))).out, /note: route db\S* works neither/)

  const label = '--label mesh.route=app.test:80'
  await succeeded(machine.run(`service create --detach --name shop ${label} nginx`))
  assert.match((await machine.run(dryRun)).err, /error: route app\S* is not served/)
})

test("Traefik's own subnets in a trusted range stay trusted, and the new address is named", async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  const Config = [{ Subnet: '172.18.0.0/16' }, { Subnet: '192.168.0.0/20' }]
  Object.assign(machine.network, { IPAM: { Config } })
  machine.traefik.Args.push(
    '--entrypoints.web.forwardedHeaders.trustedIPs=172.16.0.0/12',
    '--entrypoints.web.proxyProtocol.trustedIPs=172.18.0.7,192.168.0.0/16',
  )

  const { out } = await succeeded(machine.run(toEdge))
  assert.deepEqual(machine.edge.Trust, ['172.16.0.0/12', '172.18.0.0/16', '127.0.0.1', '::1'])
  assert.deepEqual(machine.edge.ProxyProtocolTrust, [
    '172.18.0.7',
    '192.168.0.0/16',
    '192.168.0.0/20',
    '127.0.0.1',
    '::1',
  ])
  assert.match(out, /network proxy, .* at 172.18.0.3, and not at 172.18.0.9/)
})

test("a watcher reads Traefik's files through its mounts, until a file is applied by hand", async (t) => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const machine = new TraefikMachine(t, api)
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-follow-'))
  const write = (name: string, content: string): void => {
    writeFileSync(join(dir.path, name), content)
    machine.files.set(`/conf/${name}`, content)
  }
  const renew = (name: string): void => {
    const { chainPem, keyPem } = testCertificate(name, name)
    write('a.pem', chainPem + keyPem)
  }
  const isWarned = async () => (await api.call('GET', '/mesh/doctor')).text.includes('no watcher')

  renew('first.test')
  write('a.yml', `tls: {certificates: [{certFile: /conf/a.pem, keyFile: '{{ env "KEY" }}'}]}`)
  machine.traefik.Args.push('--providers.file.filename=/conf/a.yml')
  machine.traefik.Mounts.push({ Source: dir.path, Destination: '/conf' })
  Object.assign(machine.traefik.Config, { Env: ['KEY=conf/a.pem', 'TOKEN=hunter2'] })
  assert.match((await succeeded(machine.run(toEdge))).out, /systemctl enable --now meshd-routes/)
  assert.deepEqual(machine.edge.FileSource?.Env, { KEY: 'conf/a.pem' })
  assert.doesNotMatch((await api.call('GET', '/mesh/edge?brief=1')).text, /a\.pem/)
  assert.equal(await isWarned(), true)

  const watching = meshctl(api.socketPath, ['edge', 'apply', '--watch'], { interrupt: t.signal })
  for (const name of ['second.test', 'third.test']) {
    renew(name)
    await waitFor(name, () => certificatesOf(api.mesh.view().catalog)[0]?.body.Names[0] === name)
  }
  assert.equal(await isWarned(), false)

  write('own.yml', 'http: {}')
  await succeeded(machine.run(`edge apply ${dir.path}/own.yml`))
  assert.deepEqual([(await watching).code, machine.edge.FileSource], [2, null])

  // A later import follows the files again, unless the edge keeps a dynamic file that differs.
  assert.match((await succeeded(machine.run('edge import traefik'))).out, /now meshd-routes/)
  assert.equal(machine.edge.FileSource?.Path, '/conf/a.yml')
  write('own.yml', 'http: {middlewares: {own: {compress: {}}}}')
  await succeeded(machine.run(`edge apply ${dir.path}/own.yml`))
  assert.doesNotMatch((await succeeded(machine.run('edge import traefik'))).out, /To follow/)
  assert.equal(machine.edge.FileSource, null)
})

test('a switch outwaits a slow engine, but neither a hung engine nor a blocked alias', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  for (const [state, polls, proxy] of [
    ['waiting', 300, 'traefik'],
    ['starting', Infinity, 'traefik'],
    ['starting', 300, 'edge'],
  ] as const) {
    machine.slowAlias = { state, polls }
    await machine.run(toEdge)
    machine.assertServedBy(proxy)
  }
})

for (const [files, configs, advice] of [
  ['a mounted folder', [], 'systemctl'],
  ['a mounted folder with a config in it', ['/conf/b.yml'], 'meshctl'],
  ['only configs', ['/conf/a.yml'], undefined],
] as const) {
  test(`the import of a Swarm's Traefik that reads ${files} records only files that the host has`, async (t) => {
    await using api = await startApi({}, { nodes: ['n1'] })
    const machine = new TraefikMachine(t, api)
    using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-follow-'))
    writeFileSync(join(dir.path, 'a.yml'), '')

    const ContainerSpec = {
      Image: 'traefik:v3.7',
      Args: ['--entrypoints.web.address=:80', '--providers.file.directory=/conf'],
      Mounts: [{ Type: 'bind', Source: dir.path, Target: '/conf' }],
      Configs: configs.map((Name) => ({ ConfigID: 'c', ConfigName: 'c', File: { Name } })),
    }
    const EndpointSpec = { Ports: [{ TargetPort: 80, PublishedPort: 80 }] }
    machine.traefik.Config.Labels = { 'com.docker.swarm.service.id': 's' }
    machine.traefik.Mounts = [{ Source: dir.path, Destination: '/conf' }]
    machine.responses
      .set('/containers/proxy/json', null)
      .set('/containers/json', [machine.traefik])
      .set('/configs/c', { Spec: {} })
      .set('/services/proxy', {
        ID: 's',
        Spec: { Name: 'proxy', TaskTemplate: { ContainerSpec }, EndpointSpec },
      })

    const { out } = await succeeded(machine.run('edge import proxy'))
    assert.equal(/as Traefik did, run: (\w+)/.exec(out)?.[1], advice)
    assert.deepEqual(
      machine.edge.FileSource?.Mounts,
      configs.length === 0 ? { '/conf': dir.path } : undefined,
    )
  })
}

test('a default rule that the edge lacks is a risk only for a router that needs it', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  const planWith = (action: string) => {
    machine.traefik.Args.push(`--providers.docker.defaultRule=Host(\`{{ ${action} }}.test\`)`)
    return machine.run(`${toEdge} --dry-run`)
  }
  assert.doesNotMatch((await succeeded(planWith('lower .Name'))).out, /default-rule:/)

  machine.app.Labels = { 'traefik.http.services.app.loadbalancer.server.port': '80' }
  assert.match((await planWith('lower .Name')).err, /invalid default rule.*risk route:app/)
  assert.match((await succeeded(planWith('trimPrefix `/` .Name'))).out, /http:..app.test/)
  assert.match((await succeeded(planWith('trimPrefix `a` .Name'))).out, /http:..pp.test/)
})

test('a file that the engine cannot copy is named, with the reason', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  t.mock.method(machine.files, 'get', () => assert.fail('engine fault'))
  machine.traefik.Args.push('--certificatesresolvers.le.acme.storage=/acme/le.json')
  assert.match((await machine.run(toEdge)).err, /cannot read .acme.le.json .*engine fault/)

  machine.traefik.Args.push('--providers.file.filename=/a.yml')
  assert.match((await machine.run(toEdge)).err, /cannot read .a.yml .*engine fault\ntry: /)
})

test('a switch of many sites with a dashboard needs no flag, and fits on a screen', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  for (let count = 1; count < 30; count++) machine.addSite(`site${count}`)
  machine.traefik.Args.push('--api')
  machine.traefik.Config.Labels = labelsOf('dash', {
    'r.dash.rule': 'Host(`dash.test`)',
    'r.dash.service': 'api@internal',
    'm.old.forwardauth.address': 'http://host.docker.internal:1',
  })
  machine.lostHosts.add('dash.test')

  const { out, err } = await succeeded(machine.run(toEdge))
  assert.match(out, /30 routes.*resolves neither.*route dash\S* ends.*30 of 30 sites/s)
  assert.doesNotMatch(err, /dash/)
  assert.ok((out + err).split('\n').length <= 24, out + err)
  await succeeded(machine.run(toTraefik))
})

test('a site that Traefik did not serve stops the switch, but not the way back', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  machine.answers.traefik = { kind: 'no-route' }
  const { code, err } = await machine.run(toEdge)
  assert.match(err, /app.test\/ did not answer before/)
  assert.deepEqual([code, machine.stopCount], [7, 0])

  const { out } = await succeeded(machine.run(`${toEdge} --accept site:app.test`))
  assert.equal(out.match(/did not answer before/g)?.length, 1)
  Object.assign(machine.answers, { edge: status(503), traefik: status(200) })
  await succeeded(machine.run(toTraefik))
})

test('the first run names every flag that the second run needs', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  Object.assign(machine.traefik.HostConfig, { PortBindings: {} })
  machine.traefik.Args.push('--later.option', '--providers.redis.endpoints=r:1')
  machine.addSite('files', { 'r.files.entrypoints': 'https', 'r.files.tls': 'true' })
  machine.addSite('geo', { 'r.geo.middlewares': 'geo', 'm.geo.plugin.geo.allow': 'NZ' })
  machine.lostHosts.add('geo.test')

  // Behind a tunnel, no site can be compared while Traefik runs.
  assert.match((await machine.run(toEdge)).err, /Traefik has no entry point https/)
  const { err } = await machine.run('edge import traefik')
  assert.match(err, /--entrypoint-add web=80.*later.option.*access:files.*redis.*route:geo/s)
  assert.deepEqual([machine.edge.Enabled, machine.stopCount], [false, 0])

  await succeeded(machine.run([toEdge, '--entrypoint-add=web=80', ...acceptFlagsIn(err)].join(' ')))
  machine.assertServedBy('edge')
})

test("a switch stops until a CrowdSec that reads Traefik's log reads the edge's too", async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  machine.traefik.Args.push('--accesslog.filepath=/logs/access.log')
  const Mounts = [{ Source: '/srv/logs', Destination: '/logs' }]
  const crowdSec = { Id: 'cs', Names: ['/cs'], Image: 'crowdsecurity/crowdsec', Labels: {}, Mounts }
  machine.others.push({ ...machine.app, ...crowdSec })
  machine.files.set(
    '/etc/crowdsec/acquis.yaml',
    '{filenames: [/logs/*.log, /logs/meshd/*.log], force_inotify: true, labels: {type: traefik}}',
  )

  assert.match(
    (await machine.run(toEdge)).err,
    /cs reads Traefik's log.*--accept link:cs:access-log/s,
  )
  machine.assertServedBy('traefik')
  Mounts.push({ Source: '/var/log/meshd', Destination: '/logs/meshd' })
  await succeeded(machine.run(toEdge))
  machine.assertServedBy('edge')
})

test('an undone switch waits until Traefik serves its sites, or warns', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  machine.answers.edge = status(502)
  machine.probesUntilLoaded = 5
  assert.doesNotMatch((await machine.run(toEdge)).err, /after the undo/)
  assert.ok(machine.probesUntilLoaded < 0)

  Object.assign(machine, { stopCount: 0, probesUntilLoaded: Infinity })
  assert.match((await machine.run(toEdge)).err, /after the undo, http:..app.test/)
})

test('each entry point that Traefik has skipped in a router is a risk', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  machine.addEntryPoint('websecure', 443)
  machine.addEntryPoint('tunnel', 8000)
  machine.addSite('a', {
    'r.a.entrypoints': 'web,https',
    'r.a.tls': 'true',
    'r.a.rule': 'HostRegexp(`^a[.]`)',
  })
  machine.addSite('b', { 'r.b.entrypoints': 'tunnel,https', 'r.b.tls': 'true' })
  machine.addSite('c', { 'r.c.entrypoints': 'websecure,https', 'r.c.tls': 'true' })
  machine.addSite('d', { 'r.d.entrypoints': 'web,gone' })

  const { err } = await machine.run(toEdge)
  assert.deepEqual(err.match(/no entry point .*/g), [
    'no entry point https (risk access:a)',
    'no entry point https (risk access:b)',
  ])
})

test('an accepted opening excuses neither another path of its host nor a lost login', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  const accepting = `${toEdge} --accept access:a`
  Object.assign(machine.answers, { traefik: status(200), trial: status(200), edge: status(200) })
  machine.addSite('a', {
    'r.a.entrypoints': 'http,https',
    'r.a.rule': 'Host(`app.test`) && Path(`/a`)',
  })

  machine.inTraefik.set('http://app.test/a', status(401))
  assert.match((await machine.run(accepting)).err, /app.test\/a no longer refuses/)

  machine.inTraefik.set('http://app.test/a', { kind: 'no-route' })
  machine.inTraefik.set('http://app.test/', { kind: 'no-route' })
  assert.match((await machine.run(accepting)).err, /app.test\/ did not answer before/)

  machine.inTraefik.delete('http://app.test/')
  await succeeded(machine.run(accepting))
})

test('the way back closes the sites that the switch has opened, also after a repeated switch', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  machine.addSite('a', { 'r.a.entrypoints': 'http' })
  machine.addSite('b')
  for (const name of ['a', 'b']) machine.inTraefik.set(`http://${name}.test/`, { kind: 'no-route' })
  await succeeded(machine.run(`${toEdge} --accept access:a --accept site:b.test`))
  await succeeded(machine.run(`${toEdge} --accept access:a`))

  const { out } = await succeeded(machine.run(toTraefik))
  assert.match(out, /closes again: http:..a.test\/ and http:..b.test.*1 of 1 site/s)
})

test('a router that its entry points split is named once by a switch, doctor and a deploy', async (t) => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const machine = new TraefikMachine(t, api)
  machine.addEntryPoint('websecure', 443)
  machine.addEntryPoint('tunnel', 8000)
  machine.traefik.Args.push(
    '--api',
    '--entrypoints.websecure.http.tls',
    '--entrypoints.web.http.redirections.entrypoint.to=websecure',
    '--entrypoints.tunnel.http.middlewares=zip',
  )
  machine.traefik.Config.Labels = labelsOf('dash', {
    'm.zip.compress': 'true',
    'r.dash.rule': 'Host(`dash.test`)',
    'r.dash.service': 'api@internal',
    'r.dead.rule': 'Host(`dead.test`)',
    'r.dead.service': 'gone@file',
  })
  machine.ask = (site) => {
    if (site.kind === 'tcp') return { kind: 'open' }
    return site.host === 'dead.test' && site.port !== 80 ? { kind: 'no-route' } : status(200)
  }
  const namedBy = async (line: string) => {
    const { out, err } = await succeeded(machine.run(line))
    return (out + err).match(/route (dash|dead|shop)\S*|dead\.test/g)
  }

  assert.deepEqual(await namedBy(toEdge), ['route dash', 'route dead'])
  const { text } = await api.call('GET', '/mesh/doctor')
  assert.deepEqual(text.match(/[\w ]+: route dead\S*/g), ['the imported Traefik: route dead'])

  const labels = '--label traefik.enable=true --label traefik.http.routers.shop.service=gone'
  assert.deepEqual(await namedBy(`service create --detach --name shop ${labels} nginx`), [
    'route shop',
  ])
  assert.equal((await api.call('GET', '/mesh/routes/outages')).text.match(/"Cause"/g)?.length, 1)
  assert.equal(await namedBy(toTraefik), null)
})

test('an import that cannot renew its certificates ends by saying when the first expires', async (t) => {
  await using api = await startApi()
  const machine = new TraefikMachine(t, api)
  const dayMs = 86_400_000
  const issued = [10, 40, 20].map((ageDays) => {
    const main = `age-${ageDays}.example.com`
    return { main, ...selfSigned([main], Date.now() - ageDays * dayMs) }
  })
  const Certificates = issued.map(({ main, cert, key }) => ({
    domain: { main },
    certificate: btoa(cert),
    key: btoa(key),
  }))
  machine.files.set('/acme.json', JSON.stringify({ le: { Certificates } }))
  machine.traefik.Args.push('--certificatesresolvers.le.acme.dnschallenge.provider=ovh')

  const day = new X509Certificate(issued[1]?.cert ?? '').validToDate.toISOString().slice(0, 10)
  const lastLine = new RegExp(
    `not renew 3 imported certificates; the first expires on ${day} \\(age-40.*\\n$`,
  )
  for (const command of ['edge import traefik', toEdge]) {
    const { err } = await succeeded(
      machine.run(`${command} --accept option:certificatesResolvers.le`),
    )
    assert.match(err, lastLine)
  }

  const [ovh = ''] = machine.traefik.Args.splice(
    -1,
    1,
    '--certificatesresolvers.le.acme.tlschallenge',
  )
  assert.doesNotMatch((await succeeded(machine.run(toEdge))).err, /not renew/)

  // ACME is now on, but its challenge may not prove the names that needed the DNS provider.
  machine.traefik.Args.splice(-1, 1, ovh)
  const { err } = await succeeded(machine.run(`${toEdge} --accept option:certificatesResolvers.le`))
  assert.match(err, new RegExp(`may ${lastLine.source}`))
})
