// Sends every route of the API as each role, and compares the result with docs/dev/authorization.md.
import assert from 'node:assert/strict'
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { request, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { test } from 'node:test'
import { gunzipSync } from 'node:zlib'
import type { LogLine } from '#model/container-status.ts'
import { routes } from '#api/routes.ts'
import { serviceByName } from '#model/service.ts'
import { userCaOf, userRoles, type UserRole } from '#model/cluster/user.ts'
import { toJson, type CatalogKind } from '#model/catalog-object.ts'
import { kindsWhere } from '#model/kinds.ts'
import { selfSigned } from '#test/support/acme/key-pairs.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { userCallerOf } from '../user-caller.ts'

type Route = (typeof routes)[number]

/** The pieces of text that must stay with some roles, by their row in the page. */
type Canaries = Readonly<Record<string, string>>

/** The roles of which each includes the role before it. */
const rankedRoles = userRoles.filter((role) => role !== 'releaser')

/** The kinds that hold no credential and no value of a spec. `plantCanaries` must mark each other kind. */
const plainKinds: readonly CatalogKind[] = [
  // Names, addresses and digests.
  'address',
  'image',
  'image-tag',
  'image-set',
  'volume',
  // It has only the ids of its specs, which are marked as `release-spec`.
  'release',
  // The texts of `doctor`, and public certificates.
  'alerts',
  'user',
  // Counters, times and empty objects.
  'data-name',
  'fence',
  'renewal-info',
  'stack-deploy',
]

/** The log of every task. `--log-opt env=A` gives a line the value of that variable. */
async function* taskLogs(): AsyncGenerator<LogLine> {
  const at = '2026-01-01T00:00:00.000000000Z'
  yield { at, stream: 'stdout', attributes: 'A=canary-of-variable', text: Buffer.from('up\n') }
}

const keyedRule = [
  'Host(`a.test`)',
  'PathRegexp(`^/query(/.*)?`)',
  ...['Header', '!HeaderRegexp', 'Query', 'queryregexp'].map(
    (it) => `${it}("k", "canary-of-a-rule")`,
  ),
  'Query(`v2=canary-of-a-rule`)',
].join(' && ')

const keyLine = (pem = ''): string => pem.split('\n')[2] ?? ''

async function send(server: ApiServer, method: string, path: string, more: object, body = '') {
  const outgoing = request({ socketPath: server.socketPath, method, path, agent: false, ...more })
  const [response] = (await once(outgoing.end(body), 'response')) as [IncomingMessage]
  const chunks: Buffer[] = []
  for await (const chunk of response as AsyncIterable<Buffer>) {
    chunks.push(chunk)
    // These streams have no end. The first line has the whole state.
    if (['/mesh/watch', '/mesh/tap'].includes(path) && chunk.includes('\n')) break
  }
  return { status: response.statusCode, bytes: Buffer.concat(chunks) }
}

/** Deploys two releases of the stack `canary`, which differ in every value. */
async function plantReleases({ socketPath }: ApiServer): Promise<void> {
  for (const version of [1, 2]) {
    const web = {
      image: `released:${version}`,
      environment: { A: `canary-of-variable-${version}` },
      command: `serve -p canary-of-a-command-${version}`,
      logging: { driver: 'splunk', options: { token: `canary-of-a-driver-${version}` } },
      deploy: { labels: { key: `canary-of-a-label-${version}` } },
      configs: ['settings'],
    }
    const configs = { settings: { content: `canary-of-config-${version}` } }
    const input = JSON.stringify({ services: { web }, configs })
    const words = 'stack deploy -d -c - canary'.split(' ')
    await succeeded(meshctl(socketPath, words, { input, hasVirtualTime: true }))
  }
}

/** Stores the credentials that only the leader writes, or that need a program of the host. */
function plantLeadersObjects({ mesh }: ApiServer, ChainPem: string, KeyPem: string): void {
  const { id, body } = serviceByName(mesh.view().catalog, 'canary') ?? assert.fail()
  const Password = 'canary-of-backups'
  const plant = (kind: CatalogKind, id: string, body: object): void =>
    void mesh.apply([{ kind: 'create', object: { kind, id, claims: [], body: toJson(body) } }])

  const schedule = { Schedule: '@daily', TimeZone: 'UTC' }
  plant('backup-target', 'canary', { Name: 'canary', Address: 's3:host/a', ...schedule, Password })
  plant('backup-access', 'canary/canary', { Nodes: [], Password })
  plant('backup-repository', 'canary/canary', {
    Target: 'canary',
    Name: 'canary',
    Volume: { ID: 'canary', Name: 'canary' },
    Labels: { 'mesh.backup.dump': 'dump -p canary-of-a-label' },
    Backups: [],
  })

  const home = { Name: 'canary', Home: mesh.self, Epoch: 1 }
  plant('volume', 'canary', { ...home, Services: [id] })
  plant('restore-point', 'canary', {
    Id: 'canary',
    Stack: 'canary',
    Owner: 'canary',
    Index: 1,
    Specs: { [id]: body.Spec },
    Volumes: [{ ID: 'canary', ...home }],
    Omitted: [],
    Phase: 'ready',
    Step: 1,
    StepAtMs: Date.now(),
    FinishedAtMs: Date.now(),
  })
  const step = { Version: 1, Since: 1, Step: 0, Percent: 10 }
  plant('traffic', id, { Canary: { ...step, Previews: ['canary-of-secret'] } })

  plant('acme-account', 'acme-account', { KeyPem })
  const Attempt = { Directory: 'https://ca.test', Url: 'https://ca.test/1', KeyPem }
  plant('acme-order', 'canary', { Name: 'canary', Attempt })
  plant('edge-keys', 'edge-keys', {
    DefaultCertificate: { ChainPem, KeyPem },
    TicketKeys: [],
    TicketKeysAtMs: 0,
    Holders: [],
  })
}

/** Stores one of each credential. The user `admin` must be the caller. */
async function plantCanaries(server: ApiServer): Promise<Canaries> {
  const post = async (path: string, body: object, headers = {}): Promise<string> => {
    const { status = 0, bytes } = await send(
      server,
      'POST',
      path,
      { headers },
      JSON.stringify(body),
    )
    assert.ok(status < 300, `${path}: ${String(bytes)}`)
    return String(bytes)
  }
  await plantReleases(server)

  const Options = { o: 'password=canary-of-a-driver' }
  const labelled = { Labels: { key: 'canary-of-a-label' } }
  const named = { Name: 'canary', ...labelled }
  server.mesh.patchNodes((node) => ({
    ...node,
    Spec: { ...node.Spec, ...labelled },
    Description: { ...node.Description, Engine: { ...node.Description.Engine, ...labelled } },
  }))
  await post('/mesh/node-presets/canary', labelled)
  const { ID } = JSON.parse(
    await post('/secrets/create', { ...named, Data: btoa('canary-of-secret') }),
  ) as { ID: string }
  await post('/configs/create', { ...named, Data: btoa('canary-of-config') })
  await post('/networks/create', { ...named, Driver: 'overlay', Options })
  const File = { Name: 'a', UID: '0', GID: '0', Mode: 0o444 }
  const Secrets = [{ SecretID: ID, SecretName: 'canary', File }]
  const VolumeOptions = { DriverConfig: { Name: 'local', Options } }
  const middleware = 'traefik.http.middlewares'
  const Labels = {
    'homepage.widget.key': 'canary-of-a-label',
    'mesh.backup.dump': 'dump -p canary-of-a-label',
    'traefik.enable': 'true',
    'traefik.http.routers.own.rule': 'Host(`b.test`) && Header(`X-Key`, `canary-of-a-label`)',
    'traefik.http.routers.own.middlewares': 'bans,token,login',
    'traefik.http.services.own.loadbalancer.server.port': '80',
    [`${middleware}.bans.plugin.bouncer.crowdsecLapiKey`]: 'canary-of-a-label',
    [`${middleware}.token.headers.customRequestHeaders.X-Token`]: 'canary-of-a-label',
    [`${middleware}.login.forwardauth.address`]:
      'http://me:canary-of-a-label@192.0.2.7/?key=canary-of-a-label',
    [`${middleware}.malformed.basicauth.users`]: 'canary-of-a-label',
  }
  const ContainerSpec = {
    Image: 'a',
    Env: ['A=canary-of-variable'],
    Args: ['--requirepass', 'canary-of-a-command'],
    Healthcheck: { Test: ['CMD-SHELL', 'ping -p canary-of-a-command'] },
    Mounts: [{ Type: 'volume', Source: 'canary', Target: '/data', VolumeOptions }],
    Labels,
    Secrets,
  }
  const auth = btoa(JSON.stringify({ username: 'a', password: 'canary-of-registry' }))
  const service = {
    Name: 'canary',
    Labels,
    TaskTemplate: { ContainerSpec, LogDriver: { Name: 'splunk', Options } },
  }
  await post('/services/create', service, { 'x-registry-auth': auth })
  const headers = { customRequestHeaders: { 'X-Token': 'canary-of-dynamic-file' } }
  const routers = {
    keyed: { rule: keyedRule, service: 'nas', middlewares: ['a'] },
    rival: { rule: keyedRule, service: 'nas' },
    unserved: { rule: keyedRule, service: 'absent' },
  }
  const services = { nas: { loadBalancer: { servers: [{ url: 'http://192.0.2.7' }] } } }
  await post('/mesh/edge', {
    Enabled: true,
    DefaultRule: 'Header(`X-Key`, `canary-of-a-rule`)',
    TraefikLabels: { 'traefik.http.routers.broken.rule': `${keyedRule} &&` },
    Dynamic: { http: { routers, services, middlewares: { a: { headers } } } },
  })
  const { cert, key } = selfSigned(['canary'])
  await post('/mesh/certificates', { ChainPem: cert, KeyPem: key })
  plantLeadersObjects(server, cert, key)
  const Url = 'https://canary-of-receiver.example.com/canary-of-receiver'
  await post('/mesh/notifications/receivers', { Name: 'canary', Url })
  const { JoinTokens, Version, Spec } = (await server.call('GET', '/swarm')).json as {
    JoinTokens: { Manager: string }
    Version: { Index: number }
    Spec: object
  }
  const EncryptionConfig = { AutoLockManagers: true }
  const TaskDefaults = { LogDriver: { Name: 'splunk', Options } }
  const settings = { ...Spec, ...labelled, TaskDefaults, EncryptionConfig }
  await post(`/swarm/update?version=${Version.Index}`, settings)
  const { UnlockKey } = (await server.call('GET', '/swarm/unlockkey')).json as { UnlockKey: string }
  const { catalog } = server.mesh.view()
  const cluster = JSON.stringify(catalog.list('cluster'))
  // An ML-DSA key is only a seed, most of which is in the first line.
  const caKey = /PRIVATE KEY-----\\n(.*?)\\n/.exec(cluster)?.[1]
  return {
    'The values of variables': 'canary-of-variable',
    Commands: 'canary-of-a-command',
    'The options of drivers': 'canary-of-a-driver',
    'Credentials in labels': 'canary-of-a-label',
    'The data of configs': 'canary-of-config',
    "The edge's dynamic file": 'canary-of-dynamic-file',
    'Keys in the rules of that file': 'canary-of-a-rule',
    'The data of secrets': 'canary-of-secret',
    'Passwords of registries': 'canary-of-registry',
    "Keys of the edge's certificates": keyLine(key),
    'Passwords of backup targets': 'canary-of-backups',
    'URLs of receivers': 'canary-of-receiver',
    'Join tokens': JoinTokens.Manager.split('-').at(-1) ?? '',
    'The unlock key': UnlockKey.replace('SWMKEY-1-', ''),
    "The key of the nodes' CA": caKey ?? '',
    "The key of the users' CA": keyLine(userCaOf(catalog)?.KeyPem),
  }
}

/** Returns the text of a response, and whatever it holds in gzip or base64. */
function decodedText(bytes: Buffer): string {
  const at = bytes.indexOf(Buffer.from([0x1f, 0x8b, 0x08]))
  const text = String(at === -1 ? bytes : gunzipSync(bytes.subarray(at)))
  const words = text.match(/[\w+/-]{16,}/g) ?? []
  return [text, ...words.map((word) => String(Buffer.from(word, 'base64')))].join('\n')
}

const queries: Readonly<Record<string, string>> = {
  '/mesh/routes/explain': `?request=${encodeURIComponent('{"URL":"http://a.test/"}')}`,
  '/mesh/routes/inspect': '?name=keyed@file',
  '/events': '?since=1&until=0s',
  '/services/{}/logs': '?stdout=1&details=1',
  '/tasks/{}/logs': '?stdout=1&details=1',
}

/** A read names each object in turn. A write has an invalid body, and names no object. */
function pathsOf({ method, path }: Route, names: readonly string[]): string[] {
  const parameters = method === 'GET' ? names : ['absent']
  const paths = parameters.map((name) => path.replace(/\{\*?\}/, name) + (queries[path] ?? ''))
  return [...new Set(paths)]
}

/** The first segment of a path, or the first two of meshd's own. */
const resourceOf = ({ path }: Route): string => /^(?:\/mesh)?\/[^/]+/.exec(path)?.[0] ?? path

/** Returns the rows of the table whose first heading is `heading`, without padding. */
function tableOfPage(heading: string): string[][] {
  const page = readFileSync(
    join(import.meta.dirname, '../../../../docs/dev/authorization.md'),
    'utf8',
  )
  const table = page.split('\n\n').find((block) => block.startsWith(`| ${heading} `)) ?? ''
  const rows = table.trim().split('\n').slice(2)
  return rows.map((row) => row.split(/ *\| */).slice(1, -1))
}

async function addUsers(server: ApiServer): Promise<Map<UserRole, string>> {
  const { publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  const PublicKeyPem = publicKey.export({ type: 'spki', format: 'pem' })
  const ids = new Map<UserRole, string>()
  for (const Role of rankedRoles) {
    const { json } = await server.call('POST', '/mesh/users/create', {
      Name: Role,
      Role,
      PublicKeyPem,
    })
    ids.set(Role, (json as { ID: string }).ID)
  }
  return ids
}

test('every kind of the catalog has a marked value, unless it is listed as holding none', async () => {
  await using server = await startApi({}, { nodes: ['n1'] })
  await addUsers(server)
  const canaries = Object.values(await plantCanaries(server))

  const { catalog } = server.mesh.view()
  const unmarked = kindsWhere(() => true).filter((kind) => {
    const text = decodedText(Buffer.from(JSON.stringify(catalog.list(kind))))
    return !canaries.some((canary) => text.includes(canary))
  })
  assert.deepEqual(unmarked.toSorted(), plainKinds.toSorted())
})

test('each role reaches the routes and the credentials that the page lists, and no others', async () => {
  const options: Parameters<typeof startApi>[1] & { caller: object } = { caller: { kind: 'local' } }
  await using server = await startApi({ taskLogs }, { ...options, nodes: ['n1'] })
  const users = await addUsers(server)
  const canaries = await plantCanaries(server)
  for (const [name, text] of Object.entries(canaries)) assert.ok(text.length > 15, name)
  const { catalog } = server.mesh.view()
  const ids = ['node', 'task', 'certificate']
    .flatMap((kind) => catalog.list(kind))
    .map(({ id }) => id)

  const lowestRoles = new Map<Route, UserRole>()
  const responses = new Map<UserRole, string>()
  for (const [role, id] of users) {
    Object.assign(options.caller, { kind: 'user', id, address: '192.0.2.1' })
    let seen = ''
    // Reads come first, because some writes need no body.
    for (const route of routes.toSorted((a, b) => +(b.method === 'GET') - +(a.method === 'GET'))) {
      for (const path of pathsOf(route, ['canary', ...ids])) {
        const { status, bytes } = await send(
          server,
          route.method,
          path,
          {},
          route.method === 'POST' ? '[' : '',
        )
        seen += decodedText(bytes)
        assert.notEqual(status, 500, `${route.method} ${path}: ${String(bytes)}`)
        if (status !== 403) lowestRoles.getOrInsert(route, role)
        else assert.ok(!lowestRoles.has(route), `${role} may not ${route.method} ${path}`)
      }
    }
    responses.set(role, seen)
  }

  const rolesOf = (group: readonly Route[]): string =>
    rankedRoles.filter((role) => group.some((route) => lowestRoles.get(route) === role)).join(', ')
  const actual = [...Map.groupBy(routes, resourceOf)].map(([resource, group]) => [
    resource,
    rolesOf(group.filter(({ method }) => method === 'GET')),
    rolesOf(group.filter(({ method }) => method !== 'GET')),
  ])
  const documented = tableOfPage('Paths').flatMap(([paths = '', ...roles]) =>
    paths.split(', ').map((path) => [path.replaceAll('`', ''), ...roles]),
  )
  assert.deepEqual(
    actual.map((row) => row.join(' | ')).toSorted(),
    documented.map((row) => row.join(' | ')).toSorted(),
  )
  const closed = routes.filter((route) => !lowestRoles.has(route)).map(({ path }) => path)
  assert.deepEqual(closed, ['/swarm/leave'], 'the routes that need the socket')

  // The reader has got the history and a log, and not only errors.
  assert.match(responses.get('reader') ?? '', /"Service":"canary_web","Image":"released:1/)
  assert.match(responses.get('reader') ?? '', /task\.id=\w+ up/)
  const found = Object.entries(canaries).map(([name, text]) => [
    name,
    ...rankedRoles.map((role) => (responses.get(role)?.includes(text) ? 'yes' : 'no')),
  ])
  assert.deepEqual(found, tableOfPage('In a response'))
})

test('a releaser reaches only the routes that the page lists, and no credential outside its stack', async () => {
  const caller = { kind: 'local' } as const
  await using server = await startApi({}, { caller, nodes: ['n1'] })
  const releaser = await userCallerOf(server, 'releaser')
  const canaries = await plantCanaries(server)
  const ids = ['service', 'task', 'config'].flatMap((kind) => server.mesh.view().catalog.list(kind))
  Object.assign(caller, releaser)

  const open = new Set<string>()
  for (const route of routes) {
    for (const path of pathsOf(route, ['canary', ...ids.map(({ id }) => id)])) {
      const body = route.method === 'POST' ? '[' : ''
      const { status, bytes } = await send(server, route.method, path, {}, body)
      if (status !== 403) open.add(`${route.method} ${route.path}`)
      const found = Object.values(canaries).filter((text) => decodedText(bytes).includes(text))
      assert.deepEqual(found, [], path)
    }
  }
  const documented = tableOfPage('Method').flatMap(([method, paths = '']) =>
    paths.split(', ').map((path) => `${method} ${path.replaceAll('`', '')}`),
  )
  assert.deepEqual([...open].toSorted(), documented.toSorted())

  for (const path of [
    '/containers/json',
    '/images/json',
    '/volumes',
    '/distribution/a/../../json',
  ]) {
    assert.equal((await send(server, 'GET', path, {})).status, 403, path)
  }
  const headers = { connection: 'Upgrade', upgrade: 'tcp' }
  for (const path of ['/services', '/session', '/containers/a/attach']) {
    assert.equal((await send(server, 'GET', path, { headers })).status, 403, path)
  }
})
