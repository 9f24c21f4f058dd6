// Gives the labels of every case to the compiler, and its routes to a real ingress worker.
import assert from 'node:assert/strict'
import { request, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { after, test } from 'node:test'
import { responseTo } from '#platform/runtime/http-request.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { testCredentials } from '../../ingress/entry-point/test-certificate.ts'
import { buildEdgeTable } from '../../ingress/router/edge-table.ts'
import { TestNode } from '../../ingress/test-node.ts'
import { freePort } from '../../ingress/test-tasks.ts'
import { compileLabels, problemsOf } from './compile-labels.ts'
import { allCases, type ServiceLabels } from './label-cases.ts'
import { probe, startEchoTask } from './probe.ts'

const host = '127.0.0.1'
const node = new TestNode(await new TestCluster().member(), {
  address: host,
  port: await freePort(),
})
const proxy = { host, web: await freePort(), websecure: await freePort() }
const tasks = new Map<string, Server>()
for (const name of new Set(allCases.flatMap(({ services }) => Object.keys(services)))) {
  tasks.set(name, await startEchoTask(name, host, 0))
}
after(() => {
  node.worker.stop()
  for (const server of tasks.values()) server.close().closeAllConnections()
})

function deploy(services: ServiceLabels): void {
  const EntryPoints = (['web', 'websecure'] as const).map(
    (Name) => ({ Name, Protocol: 'tcp', Port: proxy[Name] }) as const,
  )
  const { routes, upstreams } = compileLabels(services, { EntryPoints })
  const specs = upstreams.map(({ key, members }) => {
    const addresses = members
      .filter(({ isIdle }) => !isIdle)
      .map(({ serviceName }) => {
        const address = tasks.get(serviceName)?.address() as AddressInfo
        return [serviceName, `${host}:${address.port}`] as const
      })
    return [key, { tasks: Object.fromEntries(addresses) }] as const
  })
  const table = buildEdgeTable(node.id, { ...routes, upstreams: Object.fromEntries(specs) })
  node.worker.receive({ kind: 'routes', table })
}

deploy({})
node.worker.receive({ kind: 'edge-credentials', version: 1, credentials: testCredentials() })
node.listen([proxy.web, proxy.websecure].map((port) => ({ protocol: 'tcp', host, port })))
await eventually(() =>
  Promise.all(['http', 'https'].map((one) => probe(proxy, `${one}://a.test/`))),
)

for (const { name, services, probes, shows } of allCases) {
  test(name, async () => {
    deploy(services)
    for (const [url, outcome] of probes) {
      assert.equal(await probe(proxy, url, shows), String(outcome), url)
    }
  })
}

const meshRoute = (value: string) => ({ 'mesh.route': value, 'traefik.enable': 'false' })

test('mesh.route serves whole path segments over HTTPS, and redirects HTTP', async () => {
  deploy({ a: meshRoute('A.test:80, *.w.test:80'), b: meshRoute('a.test/api/:81') })
  const paths = ['a.test/', 'a.test/apix', 'a.test/api', 'a.test/api/x', 'x.w.test/', 'b.test/']
  const outcomes = await Promise.all(paths.map((path) => probe(proxy, `https://${path}`, ['>url'])))
  assert.deepEqual(outcomes, ['a /', 'a /apix', 'b /api', 'b /api/x', 'a /', '404 -'])
  const location = `https://a.test:${proxy.websecure}/api?q`
  assert.equal(await probe(proxy, 'http://a.test/api?q', ['location']), `301 ${location}`)
})

test('a hash that lost its dollar signs admits no user, and is reported', async () => {
  const a = {
    'r.a.rule': 'Host(`a.test`)',
    'r.a.middlewares': 'auth',
    'm.auth.basicauth.users': 'user:apr1H6uskkkW',
  }
  deploy({ a })
  assert.equal(await probe(proxy, 'http://a.test/'), '401')
  const login = {
    host,
    port: proxy.web,
    headers: { host: 'a.test' },
    auth: 'user:apr1H6uskkkW',
    agent: false,
  }
  assert.equal((await responseTo(request(login))).resume().statusCode, 401)
  assert.match(problemsOf(compileLabels({ a })), /cannot log in/)
})

const brokenGuards: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  'a user without a hash': { 'm.auth.basicauth.users': 'user:' },
  'a misspelt option': { 'm.auth.basicauth.user': 'x' },
  'a misspelt kind': { 'm.auth.basicauht.users': 'x' },
  'a users file': { 'm.auth.basicauth.usersfile': '/etc/users' },
  'a plugin': { 'm.auth.plugin.oidc.issuer': 'x' },
  'an address that is no URL': { 'm.auth.forwardauth.address': 'authelia:9091' },
  'an invalid range': { 'm.auth.ipallowlist.sourcerange': '127.0.0.0/8,10.0.0/8' },
  'a cycle of chains': { 'm.auth.chain.middlewares': 'auth' },
  'a chain with a missing link': { 'm.auth.chain.middlewares': 'sso@file' },
  'an invalid rule': { 'r.admin.rule': 'PathPrefix(/admin)' },
  'a missing service': { 'r.admin.service': 'gone' },
  'an invalid priority': { 'r.admin.priority': 'high' },
  'unknown TLS options': { 'r.admin.middlewares': '', 'r.admin.tls.options': 'mtls@file' },
  'a misspelt list of middlewares': { 'r.admin.middlewares': '', 'r.admin.middleware': 'auth' },
}

for (const [name, labels] of Object.entries(brokenGuards)) {
  test(`a restricted router with ${name} answers 503, and not through a lower route`, async () => {
    const guard = Object.keys(labels).some((key) => key.startsWith('m.'))
      ? {}
      : { 'm.auth.ipallowlist.sourcerange': '127.0.0.0/8' }
    const admin = { 'r.admin.rule': 'Host(`a.test`) && Path(`/admin`)', 'r.admin.tls': 'true' }
    deploy({
      a: {
        'mesh.route': 'a.test:80',
        ...admin,
        'r.admin.middlewares': 'auth',
        ...guard,
        ...labels,
      },
      b: { 'mesh.route': 'b.test:80' },
    })
    assert.equal(await probe(proxy, 'https://a.test/admin'), '503')
    assert.equal(await probe(proxy, 'https://b.test/'), 'b')
  })
}
