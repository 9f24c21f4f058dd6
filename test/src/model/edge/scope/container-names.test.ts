// What the host of a URL means among containers.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { vacancyChangesOf } from '#model/cluster/edge-containers.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { OwnedEdge } from '#test/support/owned-edge.ts'

/** A file whose route `a.test` leads to `server`. With `login`, the route `b.test` asks that host. */
function fileFor(server: string, login?: string) {
  const guarded = { rule: 'Host(`b.test`)', service: 'a', middlewares: ['login'] }
  const http = {
    routers: { a: { rule: 'Host(`a.test`)', service: 'a' }, ...(login && { guarded }) },
    services: { a: { loadBalancer: { servers: [{ url: `http://${server}` }] } } },
    ...(login && { middlewares: { login: { forwardAuth: { address: `http://${login}` } } } }),
  }
  return { Dynamic: { http } }
}

const on = (...networks: string[]) => ({ access: { published: [], networks, openWays: [] } })

function lookUp(site: OwnedEdge, results: Record<string, boolean>): OwnedEdge {
  const changes = vacancyChangesOf(site.view, new Map(Object.entries(results)))
  if (changes.length > 0) site.apply(changes)
  return site.configure({})
}

test('a name stands for the replicas of one project, and for no other container', () => {
  const site = new OwnedEdge().run('p', 'sso').configure(fileFor('sso', 'sso'))
  site
    .run('p', 'sso', {}, { name: 'second' })
    .run('p', 'sso', {}, { name: 'shell', isOneOff: true })
  site.run('other', 'sso').run('', 'lone', {}, { aliases: ['sso'] })
  assert.equal(site.get('b.test'), 'login(p-sso,second) p-sso,second')
})

test('an alias and NAME.NETWORK name a container, but a domain name does not', () => {
  const fields = { aliases: ['wiki', 'login.example.com'], ...on('proxy', 'com') }
  const site = new OwnedEdge().run('p', 'web', {}, fields)
  site.deploy('other', 'wiki.proxy', {}, 'proxy')
  const targetOf = (host: string) => site.configure(fileFor(host)).get('a.test')
  for (const host of ['wiki', 'wiki.proxy', 'web.proxy', 'p-web.proxy']) {
    assert.equal(targetOf(host), 'p-web', host)
  }
  for (const host of ['wiki.com', 'web.back', 'login.example.com']) {
    assert.equal(targetOf(host), 'dns', host)
  }
})

test('an upgrade gives an alias no name that 0.8 has left to the DNS', () => {
  const { Bindings: _, ...former } = defaultEdgeSettings
  const site = new OwnedEdge({ ...former, ...fileFor('nas') }).run(
    'p',
    'web',
    {},
    { aliases: ['nas'] },
  )
  assert.equal(lookUp(site, { nas: false }).get('a.test'), 'dns')
})

test("a server's name goes to a later container once a lookup has found no address", () => {
  const site = new OwnedEdge().configure(fileFor('app')).run('p', 'app')
  assert.equal(lookUp(site, {}).get('a.test'), 'dns')
  assert.equal(lookUp(site, { app: false }).get('a.test'), 'p-app')
  site.removeContainer('p-app').run('other', 'app')
  assert.equal(lookUp(site, { app: false }).get('a.test'), 'dns')
})

test('a later container gets no name that has had an address, or that a login depends on', () => {
  for (const [host, hadAddress, login] of [
    ['app', true],
    ['app.proxy', true],
    ['app', false, 'app'],
    ['app', false, 'a.test'],
  ] as const) {
    const site = lookUp(new OwnedEdge().configure(fileFor(host, login)), { [host]: hadAddress })
    site.run('p', 'app', {}, on('proxy'))
    assert.equal(lookUp(site, { [host]: false }).get('a.test'), 'dns', `${host} ${login}`)
  }
})

/** Deploys a service `auth` after a file whose login names that host. */
const loginOf = (stack: string, hadAddress: boolean) => {
  const site = lookUp(new OwnedEdge().configure(fileFor('nas', 'auth')), { auth: hadAddress })
  site.deploy(stack, 'auth', {}, 'proxy')
  return lookUp(site, { auth: false }).get('b.test')
}

test("a login's name that never had an address goes only to a later service with that full name", () => {
  assert.equal(loginOf('', false), 'login(auth) dns')
  assert.equal(loginOf('', true), 'login(dns) dns')
  assert.equal(loginOf('other', false), 'login(dns) dns')
})

test('the label server.url leads only to its own container', () => {
  const site = new OwnedEdge().run('other', 'admin')
  const targetOf = (url: string) =>
    site
      .run('p', 'web', { 'r.a.rule': 'Host(`a.test`)', 's.a.loadbalancer.server.url': url })
      .get('a.test')
  assert.deepEqual(['http://web:81', 'http://admin', 'http://127.0.0.1:81'].map(targetOf), [
    'p-web',
    '404',
    '404',
  ])
})

test('an invalid health check gets a warning, and closes no route', () => {
  const site = new OwnedEdge().run('p', 'web', {
    'r.a.rule': 'Host(`a.test`)',
    's.a.loadbalancer.healthcheck.interval': 'often',
  })
  assert.equal(site.get('a.test'), 'p-web')
  assert.match([...site.edge.problems.values()].join(), /check is ignored/)
})
