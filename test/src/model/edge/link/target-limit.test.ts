// The edge's reach for services and addresses. `containers.test.ts` has it for containers.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { CompiledEdge } from '#model/edge/compile.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'
import { lookUpRemoteHost } from '#platform/runtime/name-lookup.ts'
import { compileViews, problemsOf, serviceWith } from '../compile-labels.ts'
import { labelsOf } from '../label-cases.ts'

const importedFrom = (...Networks: string[]): Partial<EdgeSettings> => ({
  TraefikReach: {
    Networks,
    Providers: ['swarm'],
    OtherBridges: [{ Name: 'back', Subnet: '172.21.0.0/16', Gateway: '172.21.0.1' }],
  },
})
const imported = importedFrom('proxy')

const forwarding = ({ routers }: CompiledEdge): string[] =>
  routers.flatMap(({ name, target }) => (target.kind === 'forward' ? name : [])).sort()

const serviceAt = (url: string) => ({ loadBalancer: { servers: [{ url }] } })

/** Compiles a file that has `host` as a server, as a login and as the server of error pages. */
function compileFor(host: string, settings: Partial<EdgeSettings>): CompiledEdge {
  const url = `http://${host}:8080`
  const http = {
    routers: {
      server: { rule: 'Host(`a.test`)', service: 'own' },
      login: { rule: 'Host(`b.test`)', service: 'nas', middlewares: ['login'] },
      pages: { rule: 'Host(`c.test`)', service: 'nas', middlewares: ['pages'] },
    },
    services: { own: serviceAt(url), nas: serviceAt('http://192.0.2.7') },
    middlewares: {
      login: { forwardAuth: { address: url } },
      pages: { errors: { service: 'own', status: ['404'] } },
    },
  }
  return compileViews([], { ...settings, Dynamic: { http } })
}
const all = ['login@file', 'pages@file', 'server@file']

test("no spelling of the loopback and no other bridge is dialled, unless Traefik had the host's network", () => {
  const hosts = `127.0.0.1 127.9.9.9 127.1 2130706433 0x7f.1 0177.0.0.1 0.0.0.0 0 [::1] [::] [0:0::1]
    [::ffff:127.0.0.1] [::ffff:7f00:1] LocalHost localhost. app.localhost ip6-localhost 172.21.0.2`
  for (const host of hosts.split(/\s+/)) {
    const edge = compileFor(host, imported)
    assert.deepEqual(forwarding(edge), ['pages@file'], host)
    assert.equal(edge.routes.http.length, 3, 'a closed route keeps its place')
    assert.deepEqual(
      edge.upstreams.flatMap(({ servers }) => servers),
      [{ host: '192.0.2.7', port: 80 }],
    )
    assert.deepEqual(forwarding(compileFor(host, importedFrom('host'))), all, host)
  }
  assert.deepEqual(forwarding(compileFor('172.21.0.1', imported)), all)
})

const allowing = (target: string) =>
  forwarding(compileFor('localhost', { ...imported, Reach: [target] }))

test('a target with a port admits only that port', () => {
  assert.deepEqual(allowing('localhost:8080'), all)
  assert.deepEqual(allowing('localhost:8081'), ['pages@file'])
})

test('a DNS name loses its loopback addresses', async () => {
  assert.match(JSON.stringify(compileFor('me.test', imported).routes), /"avoidsLoopback":true/)
  assert.doesNotMatch(JSON.stringify(compileFor('me.test', {}).routes), /avoidsLoopback/)
  await assert.rejects(lookUpRemoteHost('localhost'), /is the host's loopback/)
})

const services = [
  serviceWith('site', labelsOf('site', {}), { network: 'proxy' }),
  serviceWith('admin', labelsOf('admin', {}), { network: 'back' }),
  serviceWith(
    'db',
    { 'traefik.http.services.db.loadbalancer.server.port': '80' },
    { network: 'back' },
  ),
]
const byDefault = { ExposedByDefault: true, Network: 'proxy' }
const servedWith = (settings: Partial<EdgeSettings>): string =>
  forwarding(compileViews(services, { ...byDefault, ...settings })).join(' ')

test('imported and default routes reach only the services that Traefik could', () => {
  assert.equal(servedWith(imported), 'site')
  assert.equal(servedWith(importedFrom()), '')
  assert.equal(servedWith({ ...imported, Reach: ['back'] }), 'admin db site')
  assert.equal(servedWith({ ...imported, Reach: ['unlimited'] }), 'admin db site')
  assert.equal(servedWith({}), 'admin site')
  const withoutNetwork = serviceWith('new', labelsOf('new', {}))
  const explicit = serviceWith('own', { 'mesh.route': 'own.test:80' }, { network: 'back' })
  assert.equal(forwarding(compileViews([withoutNetwork, explicit], imported)).length, 2)
})

test('the problem of a route outside the reach names the network to add', () => {
  assert.match(problemsOf(compileViews(services, imported)), /--reach-add back`/)
})
