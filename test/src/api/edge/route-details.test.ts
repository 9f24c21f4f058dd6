// The guards and shadows in the list of routes, and the details of one route.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ApiRouter } from '#model/responses/extensions.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'

const middlewares = {
  both: { chain: { middlewares: ['login', 'key'] } },
  login: { forwardAuth: { address: 'http://192.0.2.8/MARKER' } },
  key: { headers: { customRequestHeaders: { 'X-Key': 'MARKER' } } },
  all: { ipAllowList: { sourceRange: ['0.0.0.0/0'] } },
}
const services = { nas: { loadBalancer: { servers: [{ url: 'http://192.0.2.9:5000' }] } } }
const router = (rule: string, more = {}) => ({ rule, service: 'nas', tls: {}, ...more })

/** Stores the routers, and returns one field of each in the list, by name. */
async function listed(api: ApiServer, field: keyof ApiRouter, routers: object): Promise<object> {
  await api.call('POST', '/mesh/edge', {
    Enabled: true,
    Dynamic: { http: { routers, middlewares, services } },
  })
  const list = JSON.parse((await api.call('GET', '/mesh/routes')).text) as ApiRouter[]
  return Object.fromEntries(list.map((it) => [it.Name?.replace('@file', ''), it[field]]))
}

test('a route is shadowed only if another gets all its requests for a host', async () => {
  await using api = await startApi()
  const shadows = await listed(api, 'ShadowedBy', {
    site: router('Host(`a.test`)', { priority: 100 }),
    api: router('Host(`a.test`) && PathPrefix(`/api`)'),
    two: router('Host(`a.test`) || Host(`b.test`)'),
    above: router('Host(`a.test`) && PathPrefix(`/up`)', { priority: 200 }),
    clear: router('Host(`a.test`)', { tls: undefined, entryPoints: ['web'] }),
  })
  const site = { Name: 'site@file', Protocol: 'http', Priority: 100 }
  assert.deepEqual(shadows, {
    site: undefined,
    api: { ...site, IsPartial: false },
    two: { ...site, IsPartial: true },
    above: undefined,
    clear: undefined,
  })
})

test('a route is guarded only by what every client must pass', async () => {
  await using api = await startApi()
  const guards = await listed(api, 'Guards', {
    chained: router('Host(`a.test`)', { middlewares: ['both'] }),
    anyone: router('Host(`b.test`)', { middlewares: ['all'] }),
    office: router('Host(`c.test`) && ClientIP(`10.0.0.0/8`)'),
    either: router('Host(`d.test`) && (ClientIP(`10.0.0.0/8`) || Path(`/`))'),
  })
  assert.deepEqual(guards, {
    chained: ['login at 192.0.2.8'],
    anyone: [],
    office: ['allow list 10.0.0.0/8'],
    either: [],
  })
})

test("a route's details have its steps without options, its servers and its hosts", async () => {
  await using api = await startApi()
  await listed(api, 'Name', { a: router('Host(`a.test`)', { middlewares: ['both'] }) })
  assert.deepEqual(JSON.parse((await api.call('GET', '/mesh/routes/inspect?name=a@file')).text), {
    Middlewares: [
      { Name: 'login@file', Kind: 'forward-auth', Guard: 'login at 192.0.2.8' },
      { Name: 'key@file', Kind: 'headers' },
    ],
    Targets: [
      {
        Kind: 'server',
        Name: '192.0.2.9:5000',
        Port: 5000,
        NodeID: '',
        ServiceID: '',
        State: 'ready',
      },
    ],
    Hosts: [{ Name: 'a.test' }],
  })
  assert.equal((await api.call('GET', '/mesh/routes/inspect?name=a@file&protocol=tcp')).status, 404)
})
