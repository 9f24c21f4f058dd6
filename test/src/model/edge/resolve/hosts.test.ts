// What the host of a URL means.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findNameWarnings } from '#model/edge/name-warnings.ts'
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

test('a name stands for the replicas of one project, and is ambiguous in two projects', () => {
  const site = new OwnedEdge().run('p', 'sso').configure(fileFor('sso', 'sso'))
  site
    .run('p', 'sso', {}, { name: 'second' })
    .run('p', 'sso', {}, { name: 'shell', isOneOff: true })
  site.run('', 'lone', {}, { aliases: ['sso'] })
  assert.equal(site.get('b.test'), 'login(p-sso,second) p-sso,second')
  assert.equal(site.run('other', 'sso').get('b.test'), '503')
})

test('an alias and NAME.NETWORK name a container, but a domain name does not', () => {
  const fields = { aliases: ['wiki', 'login.example.com'], ...on('proxy', 'com') }
  const site = new OwnedEdge().run('p', 'web', {}, fields)
  const targetOf = (host: string) => site.configure(fileFor(host)).get('a.test')
  for (const host of ['wiki', 'wiki.proxy', 'web.proxy', 'p-web.proxy']) {
    assert.equal(targetOf(host), 'p-web', host)
  }
  for (const host of ['wiki.com', 'web.back', 'login.example.com']) {
    assert.equal(targetOf(host), 'dns', host)
  }
})

test("the file sees a short name only on the edge's networks", () => {
  const site = new OwnedEdge().configure(fileFor('web', 'auth'))
  site.deploy('payroll', 'web')
  site.deploy('payroll', 'auth')
  assert.equal(site.get('b.test'), 'login(dns) dns')
  assert.match(findNameWarnings(site.edge).join(), /web is left to the DNS.*write payroll_web/)
  assert.equal(site.run('blog', 'web').run('sso', 'auth').get('b.test'), 'login(sso-auth) blog-web')
})

test('a login works once its server exists, and doctor asks for the full name', () => {
  const site = new OwnedEdge().configure(fileFor('192.0.2.7', 'auth'))
  site.deploy('sso', 'auth', {}, 'proxy')
  assert.equal(site.get('b.test'), 'login(sso_auth) dns')
  assert.match(findNameWarnings(site.edge).join(), /asks auth.*write the full name sso_auth/)

  assert.match(site.deploy('other', 'auth', {}, 'proxy'), /auth may be other_auth or sso_auth/)
  assert.equal(site.get('b.test'), '503')

  site.configure(fileFor('192.0.2.7', 'sso_auth'))
  assert.deepEqual([site.get('b.test'), findNameWarnings(site.edge)], ['login(sso_auth) dns', []])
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
