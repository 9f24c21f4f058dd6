// `meshctl edge`, `route ls` and `--route` against the API of a fake cluster.
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { rootCertificates } from 'node:tls'
import { accessCheck } from '#manager/health/access-rules.ts'
import type { Reachability } from '#manager/health/check.ts'
import type { Examination } from '#model/diagnosis/observations.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { expiriesOf } from '#manager/notify/expiries.ts'
import { examineRoutes } from '#api/edge/route-list.ts'
import { compiledEdgeOf, compileServices, storedEdgeSettings } from '#model/cluster/edge.ts'
import { reduceService } from '#model/cluster/projection.ts'
import { serviceView } from '#model/service.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl, type MeshctlResult } from '#test/support/fakes/fake-io.ts'
import { reportListening } from '#test/support/fakes/listening-tasks.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { testCertificate } from '../../ingress/entry-point/test-certificate.ts'
import { htpasswd, labelsOf } from '../../model/edge/label-cases.ts'

const run = (api: ApiServer, line: string, input = ''): Promise<MeshctlResult> =>
  meshctl(api.socketPath, line.split(' '), { input })

async function fails(api: ApiServer, line: string, code: number, pattern: RegExp): Promise<void> {
  const result = await run(api, line)
  assert.match(result.err, pattern)
  assert.equal(result.code, code)
}

/** Creates a service as Docker's CLI does, and returns the warnings. */
async function create(
  api: ApiServer,
  Name: string,
  short: Record<string, string>,
): Promise<unknown> {
  const spec = {
    Name,
    Labels: labelsOf(Name, short),
    TaskTemplate: { ContainerSpec: { Image: 'x' } },
  }
  const { status, json } = await api.call('POST', '/services/create', spec)
  assert.equal(status, 201)
  return (json as { Warnings: unknown }).Warnings
}

test('edge update changes only the named settings, and edge enable and disable keep them', async () => {
  await using api = await startApi()
  await succeeded(
    run(
      api,
      'edge update --entrypoint-opt web.redirect-to=websecure --entrypoint-opt websecure.tls=true --entrypoint-add websecure=8443 --trust 10.0.0.0/8,::1',
    ),
  )
  await succeeded(
    run(
      api,
      'edge update --entrypoint-opt websecure.tls=false --entrypoint-add log=514/udp --entrypoint-add db=5432',
    ),
  )
  await succeeded(run(api, 'edge update --entrypoint-rm db --entrypoint-add http=8000'))
  assert.equal(storedEdgeSettings(api.mesh.view().catalog).Enabled, false)
  await succeeded(run(api, 'edge enable'))
  await succeeded(run(api, 'edge disable'))
  assert.deepEqual(JSON.parse((await succeeded(run(api, 'edge inspect -f json'))).out), {
    ...defaultEdgeSettings,
    EntryPointDefaults: { web: { RedirectTo: 'websecure' } },
    Trust: ['10.0.0.0/8', '::1'],
    EntryPoints: [
      { Name: 'web', Protocol: 'tcp', Port: 8000 },
      { Name: 'websecure', Protocol: 'tcp', Port: 8443 },
      { Name: 'log', Protocol: 'udp', Port: 514 },
    ],
  })
})

test('edge update sets and resets limits, the network and the entry point of /ping', async () => {
  await using api = await startApi()
  await succeeded(
    run(
      api,
      'edge update --limit body-timeout=2h --limit max-body-size=1g --services-opt network=proxy --ping http',
    ),
  )
  await succeeded(run(api, 'edge update --limit max-body-size= --limit idle-timeout=none'))
  await succeeded(run(api, 'edge update --entrypoint-add web=81'))
  await succeeded(run(api, 'edge update --entrypoint-add web='))
  await succeeded(run(api, 'edge enable'))
  await fails(api, 'edge update --limit body-timout=1h', 1, /did you mean body-timeout/)
  await fails(api, 'edge update --limit body-timeout=none', 1, /protects the ingress/)
  await fails(api, 'edge update --limit body-timeout', 2, /body-timeout=2h/)
  await fails(
    api,
    'edge update --limit header-timeout=soon',
    1,
    /header-timeout must be a duration/,
  )
  await fails(api, 'edge update --ping lb', 1, /needs the TCP entry point lb/)
  assert.deepEqual(JSON.parse((await succeeded(run(api, 'edge inspect -f json'))).out), {
    ...defaultEdgeSettings,
    Enabled: true,
    Limits: { 'body-timeout': '2h', 'idle-timeout': 'none' },
    Network: 'proxy',
    PingEntryPoint: 'web',
  })
  const warnings = await create(api, 'web', { 'traefik.docker.network': 'other' })
  assert.match(String(warnings), /not on the network other/)
  assert.match((await succeeded(run(api, 'route ls'))).out, /not on the network other/)
})

test('refuses invalid settings, and stores nothing', async () => {
  await using api = await startApi()
  await fails(api, 'edge update --entrypoint-add web=443', 1, /web and websecure both use port 443/)
  await fails(api, 'edge update', 2, /nothing to change/)
  await fails(api, 'edge update --trust 10.0.0/8', 1, /address or a CIDR/)
  await fails(api, 'edge update --entrypoint-rm https', 1, /websecure cannot be removed/)
  await fails(api, 'edge update --entrypoint-add db', 2, /postgres=5432/)
  assert.equal(storedEdgeSettings(api.mesh.view().catalog), defaultEdgeSettings)
  await succeeded(run(api, 'edge enable'))
  await fails(api, 'edge update --entrypoint-add web=2377', 1, /API and join port/)
})

for (const mode of ['ingress', 'host']) {
  test(`a conflict with a port in mode ${mode} names the holder, in both directions`, async () => {
    await using api = await startApi()
    const createProxy = `service create -d --name proxy -p published=443,target=443,mode=${mode} x`
    await succeeded(run(api, createProxy))
    await fails(api, 'edge enable', 4, /port 443\/tcp[^]*service proxy publishes it/i)
    await succeeded(run(api, 'service rm proxy'))
    await succeeded(run(api, 'edge enable'))
    await fails(api, createProxy, mode === 'host' ? 1 : 4, /the edge's entry point websecure/)
    await succeeded(run(api, 'edge disable'))
    await succeeded(run(api, createProxy))
  })
}

test('--route, --route-add and --route-rm edit the label', async () => {
  await using api = await startApi()
  const labels = async (): Promise<unknown> =>
    JSON.parse(
      (await meshctl(api.socketPath, ['service', 'inspect', '-f', '{{json .Spec.Labels}}', 'web']))
        .out,
    )
  const { err } = await succeeded(
    run(api, 'service create -d --name web --route a.test:80 --route b.test/x:81 x'),
  )
  assert.match(err, /no effect until you run `meshctl edge enable`/)
  await succeeded(run(api, 'edge update --entrypoint-add websecure=8443'))
  await succeeded(run(api, 'edge enable'))
  reportListening(api.mesh, [80, 81])
  const { out } = await succeeded(
    run(api, 'service update --route-rm a.test --route-add b.test/x:80,c.test:81 web'),
  )
  assert.match(out, /reachable at:\n {2}https:\/\/b.test:8443\/x\n/)
  assert.deepEqual(await labels(), { 'mesh.route': 'b.test/x:80,c.test:81' })
  await fails(api, 'service update -d --route-rm a.test web', 2, /name a route of the service/)
  await fails(
    api,
    'service update -d --label-add mesh.route=a.test web',
    1,
    /HOST\[\/PREFIX\]:PORT/,
  )
  await succeeded(run(api, 'service update -d --route-rm b.test/x --route-rm c.test:81 web'))
  assert.deepEqual(await labels(), {})
})

test('shows the problems of a service at deploy and in route ls, without password hashes', async () => {
  await using api = await startApi()
  await succeeded(run(api, 'edge enable'))
  assert.equal(
    await create(api, 'good', { 'r.good.middlewares': 'auth', 'm.auth.basicauth.users': htpasswd }),
    null,
  )
  assert.deepEqual(await create(api, 'typo', { 'r.typo.rul': 'x' }), [
    'traefik.http.routers.typo.rul is unknown (did you mean rule?)',
    'route typo is not served: its service has an invalid label',
  ])
  assert.match(
    String(await create(api, 'sso', { 'r.sso.middlewares': 'sso@file' })),
    /route sso answers 503.*edge apply/,
  )
  const { out } = await succeeded(
    run(api, 'route ls --format {{.Service}}:{{.Name}}:{{.State}}:{{.Destination}}'),
  )
  assert.deepEqual(out.trim().split('\n'), [
    'good:good:active:good:8080',
    'sso:sso:closed:',
    'typo:typo:off:',
    'typo:::',
  ])
  assert.match((await succeeded(run(api, 'route ls -f service=typo'))).out, /did you mean rule/)
  assert.doesNotMatch((await api.call('GET', '/mesh/routes')).text, /qUqP/)
})

const site = 'Host(`a.test`)'
const guardedSite = { 'r.z.rule': site, 'r.z.middlewares': 'm', 'm.m.basicauth.users': htpasswd }

const examine = ({ mesh }: ApiServer) => examineRoutes(mesh.view(), new Map(), mesh.self)

const statesOf = async (api: ApiServer): Promise<string> =>
  (await succeeded(run(api, 'route ls --format {{.Name}}:{{.State}}'))).out
    .trim()
    .split('\n')
    .sort()
    .join(' ')

test('the deploy, route ls and doctor say why a route to guarded tasks is closed, until a label allows it', async () => {
  await using api = await startApi()
  await succeeded(run(api, 'edge enable'))
  await create(api, 'old', guardedSite)
  const why = /would reach the tasks behind the guarded route z of service old.*share-with=new/
  const warnings = String(
    await create(api, 'new', { 'r.a.rule': 'Host(`b.test`)', 'r.a.service': 'old' }),
  )
  assert.match(warnings, /^route a answers 503/)
  assert.match(warnings, why)
  assert.match((await succeeded(run(api, 'route ls'))).out, why)
  assert.match(examine(api)?.broken.join() ?? '', why)
  assert.equal(await statesOf(api), 'a:closed z:active')

  await api.call('DELETE', '/services/old')
  await create(api, 'old', { ...guardedSite, 'mesh.route.share-with': 'new' })
  assert.equal(await statesOf(api), 'a:active z:active')
})

test('route ls and doctor name the labels that docker stack deploy leaves on the containers', async () => {
  await using api = await startApi()
  await succeeded(run(api, 'edge enable'))
  const enable = 'traefik.enable=true'
  const guard = 'traefik.http.routers.a.middlewares=login'
  const flags = `--container-label ${enable} --container-label ${guard}`
  const { err } = await succeeded(run(api, `service create -d --name web ${flags} x`))
  const unread = /labels of its containers \(traefik\.enable and 1 more\); move them under deploy/
  assert.match(err, unread)
  assert.match((await succeeded(run(api, 'route ls'))).out, unread)
  assert.match(examine(api)?.conflicts.join() ?? '', unread)
  await succeeded(run(api, `service update -d --label-add ${enable} web`))
  assert.match(examine(api)?.conflicts.join() ?? '', /^service web: .*routers\.a\.middlewares\)/)
  await succeeded(run(api, `service update -d --label-add ${guard} web`))
  assert.deepEqual(examine(api)?.conflicts, [])
})

test('edge update and doctor say which networks a trusted range leaves out', async () => {
  await using api = await startApi()
  await succeeded(run(api, 'network create --subnet 10.200.1.0/24 tunnel'))
  const leftOut = /10.128.0.0\/9 leaves out 10.200.1.0\/24/
  await succeeded(run(api, 'edge enable'))
  assert.match((await run(api, 'edge update --trust 10.128.0.0/9')).err, leftOut)
  assert.match(examine(api)?.trust.join() ?? '', leftOut)
  await succeeded(run(api, 'edge update --trust 10.128.0.0/9,10.200.1.0/24'))
  assert.deepEqual(examine(api)?.trust, [])
})

test('a worker compiles the same routes as a manager', async () => {
  await using api = await startApi()
  await succeeded(run(api, 'edge enable'))
  await create(api, 'old', guardedSite)
  await create(api, 'new', { 'r.a.rule': site })
  const { catalog } = api.mesh.view()
  const viewer = { catalog, worker: api.mesh.self, isGranted: false }
  const reversed = catalog
    .list('service')
    .toReversed()
    .map((it) => serviceView(reduceService(it, viewer)))
  const { routes } = compileServices(storedEdgeSettings(catalog), reversed)
  assert.deepEqual(
    routes.http.map(({ name }) => name),
    ['z', 'a'],
  )
  assert.deepEqual(routes, compiledEdgeOf(catalog)?.routes)
})

const allowListFile = (range: string): string =>
  `tcp:\n  serversTransports: {}\nhttp:\n  middlewares:\n    office:\n      ipAllowList:\n        sourceRange: [${range}]\n`

test('edge apply defines NAME@file, and refuses a file with an error as a whole', async () => {
  await using api = await startApi()
  await succeeded(run(api, 'edge enable'))
  await create(api, 'web', { 'r.web.middlewares': 'office@file' })
  const state = async (): Promise<string> =>
    (await succeeded(run(api, 'route ls --format {{.State}}'))).out.trim()
  assert.match(
    (await succeeded(run(api, 'edge apply -', allowListFile('10.0.0.0/8')))).err,
    /tcp.serversTransports is not supported/,
  )
  assert.equal(await state(), 'active')
  assert.match(
    (await run(api, 'edge apply -', allowListFile('office'))).err,
    /not applied[^]*office@file/,
  )
  assert.equal(await state(), 'active')
  assert.match(
    (await succeeded(run(api, 'edge apply --accept route:web:web -', ''))).err,
    /service web: route web answers 503/,
  )
  assert.equal(await state(), 'closed')
})

test('route ls shows the routers of the file, with the servers that fail', async () => {
  const failures = new Map([['192.0.2.8:80 of http/nas@file', 'status 500']])
  await using api = await startApi({ failingServers: () => failures })
  await succeeded(run(api, 'edge enable'))
  await create(api, 'web', { 'traefik.enable': 'false' })
  const servers = ['192.0.2.7:5000', '192.0.2.8', 'web:81'].map((host) => ({
    url: `http://${host}`,
  }))
  const http = {
    routers: { nas: { rule: 'Host(`nas.test`)', service: 'nas' } },
    services: { nas: { loadBalancer: { servers } } },
  }
  await succeeded(run(api, 'edge apply -', JSON.stringify({ http })))
  const { out } = await succeeded(
    run(api, 'route ls --format {{.Name}}|{{.Destination}}|{{.Tasks}}|{{.Problems}}'),
  )
  assert.equal(
    out,
    'nas@file|web:81,192.0.2.7:5000,192.0.2.8:80|1|the server 192.0.2.8:80 fails its health check: status 500\n',
  )
})

test('edge apply stores no private key of the file', async () => {
  await using api = await startApi()
  await succeeded(
    run(api, 'edge apply -', 'tls:\n  options: { modern: {} }\n  certificates: [keyFile: KEY]\n'),
  )
  const { Dynamic } = storedEdgeSettings(api.mesh.view().catalog)
  assert.deepEqual(Dynamic, { tls: { options: { modern: {} } } })
})

test('edge apply resolves merge keys, and drops the sections that hold anchors', async () => {
  await using api = await startApi()
  const file =
    'x-base: &base { attempts: 2 }\nhttp: { middlewares: { again: { retry: { <<: *base } } } }'
  await succeeded(run(api, 'edge apply -', file))
  const { Dynamic } = storedEdgeSettings(api.mesh.view().catalog)
  assert.deepEqual(Dynamic, { http: { middlewares: { again: { retry: { attempts: 2 } } } } })
})

test('edge apply reads the certificates of caFiles, and no key beside them', async () => {
  await using api = await startApi()
  using folder = mkdtempDisposableSync(join(tmpdir(), 'edge-apply-'))
  const { chainPem, keyPem } = testCertificate('Office', 'ca.test')
  const path = join(folder.path, 'dynamic.yml')
  writeFileSync(path, 'tls: { options: { mtls: { clientAuth: { caFiles: [ca.pem] } } } }')
  await succeeded(run(api, 'edge enable'))
  assert.match((await run(api, `edge apply ${path}`)).err, /cannot read the CA file ca.pem/)
  writeFileSync(join(folder.path, 'ca.pem'), chainPem.replace(/\n.{8}/, '\n'))
  assert.match((await run(api, `edge apply ${path}`)).err, /has a CA that is no valid certificate/)
  writeFileSync(join(folder.path, 'ca.pem'), keyPem + chainPem)
  await succeeded(run(api, `edge apply ${path}`))
  assert.doesNotMatch(JSON.stringify(storedEdgeSettings(api.mesh.view().catalog)), /PRIVATE/)
  await create(api, 'web', { 'r.web.rule': 'Host(`a.test`)', 'r.web.tls.options': 'mtls@file' })
  assert.match((await run(api, 'route ls')).out, / mutual .* active/)
  assert.partialDeepStrictEqual(expiriesOf(api.mesh.view().catalog), [{ key: 'client-ca/mtls' }])
})

const verifying = (name: string): string =>
  JSON.stringify({
    tls: { options: { [name]: { clientAuth: { caFiles: [rootCertificates[0]] } } } },
  })

const requiring = (name: string, type = 'RequireAnyClientCert'): string =>
  `tls: { options: { ${name}: { clientAuth: { clientAuthType: ${type} } } } }`

test('edge apply removes the default requirement of a certificate only if that is accepted', async () => {
  await using api = await startApi()
  await succeeded(run(api, 'edge enable'))
  await succeeded(run(api, 'edge apply -', verifying('default')))
  await create(api, 'web', { 'r.web.rule': 'Host(`a.test`)', 'r.web.tls': 'true' })

  for (const file of ['http: {}', requiring('default'), requiring('default', 'NoClientCert')]) {
    const { code, err } = await run(api, 'edge apply -', file)
    assert.match(err, /removes the client certificate from a.test/)
    assert.equal(code, 4)
  }
  const opened = await succeeded(run(api, 'edge apply --accept guard:a.test:web -', 'http: {}'))
  assert.match(opened.err, /default no longer requires a client certificate/)
})

test('the deploy and doctor name the ways past a client certificate', async () => {
  await using api = await startApi()
  await succeeded(run(api, 'edge enable'))
  await succeeded(run(api, 'edge apply -', verifying('staff')))
  await create(api, 'web', {
    'r.web.rule': 'Host(`a.test`)',
    'r.web.tls.options': 'staff@file',
    's.web.loadbalancer.server.port': '80',
  })
  const change = '--publish-add 8080:80 --label-add mesh.route=b.test:80'
  const accept = '--accept guard:b.test:web --accept guard:published-port/8080:web'
  const { err } = await succeeded(run(api, `service update --detach ${change} ${accept} web`))
  const findings = accessCheck.findings(
    { view: api.mesh.view() } as Examination,
    {} as Reachability,
  )
  for (const text of [err, findings[0]?.what ?? '']) {
    assert.match(text, /through https:..b.test.* port 8080, without the client certificate/)
  }
})

test('the access log has a format, or is off', async () => {
  await using api = await startApi()
  const after = async (flags: string): Promise<unknown> => {
    await succeeded(run(api, `edge update ${flags}`))
    return storedEdgeSettings(api.mesh.view().catalog).AccessLogFormat
  }
  assert.equal(await after('--access-log json'), 'json')
  assert.equal(await after('--ping web'), 'json')
  assert.equal(await after('--access-log none'), '')
  assert.match((await run(api, 'edge update --access-log all')).err, /use common, json or none/)
})

test("edge update --fallback-rm stops passing hosts to a Swarm's Traefik", async () => {
  await using api = await startApi()
  const stored = () => storedEdgeSettings(api.mesh.view().catalog).Fallback
  const Fallback = { Servers: [], Ports: { web: 18_080 }, Nodes: [], Services: [] }
  await api.call('POST', '/mesh/edge', { Fallback })
  assert.deepEqual(stored(), Fallback)
  await succeeded(run(api, 'edge update --fallback-rm'))
  assert.equal(stored(), null)
})

const serviceWith = (labels: object) => ({ image: 'x', deploy: { labels } })

test('stack deploy drops a warning about a route that a later service of the stack resolves', async () => {
  await using api = await startApi()
  await succeeded(run(api, 'edge enable'))
  const office = { 'traefik.http.middlewares.office.ipallowlist.sourcerange': '192.0.2.0/24' }
  const services = {
    a: serviceWith(labelsOf('a', { 'r.a.middlewares': 'office' })),
    b: serviceWith({ ...labelsOf('b', { 'r.b.middlewares': 'absent' }), ...office }),
  }
  const { err } = await run(api, 'stack deploy -d -c - s', JSON.stringify({ services }))
  assert.match(err, /s_b: route .*absent/)
  assert.doesNotMatch(err, /office/)
})

test('a service that lets requests past a guard is warned once', async () => {
  await using api = await startApi()
  await succeeded(run(api, 'edge enable'))
  const createInStack = (Name: string, labels: object) => {
    const Labels = {
      'com.docker.stack.namespace': 's',
      'traefik.enable': 'true',
      [`traefik.http.routers.${Name}.rule`]: `Host(\`${Name}.test\`)`,
      'traefik.http.services.app.loadbalancer.server.port': '80',
      ...labels,
    }
    const TaskTemplate = { ContainerSpec: { Image: 'x' } }
    return api.call('POST', '/services/create', { Name, Labels, TaskTemplate })
  }
  await createInStack('guarded', {
    'traefik.http.routers.guarded.middlewares': 'login',
    'traefik.http.middlewares.login.basicauth.users': htpasswd,
  })
  const { text } = await createInStack('open', {})
  assert.equal(text.match(/without the password/g)?.length, 1, text)
})
