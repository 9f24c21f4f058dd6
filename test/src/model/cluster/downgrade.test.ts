import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toJson } from '#model/catalog-object.ts'
import { findDowngradeLosses } from '#model/cluster/downgrade.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { OwnedEdge } from '#test/support/owned-edge.ts'

const lossesOf = ({ view }: OwnedEdge, kind = 'guard'): string[] =>
  findDowngradeLosses(view)
    .filter(({ Kind }) => Kind === kind)
    .map(({ Subject, Effect }) => `${Subject}: ${Effect}`)

const site = (name: string, rule = 'Host(`shop.test`)') => ({
  [`r.${name}.rule`]: rule,
  [`s.${name}.loadbalancer.server.port`]: '80',
})
const login = { 'r.shop.middlewares': 'login', 'm.login.forwardauth.address': 'http://auth:80' }

test('a downgrade loses nothing of what 0.8 knows', () => {
  const cluster = new OwnedEdge().run('blog', 'web', site('blog', 'Host(`blog.test`)'))
  cluster.deploy('sso', 'auth', { 'mesh.allow': '*' })
  cluster.deploy('shop', 'web', { ...site('shop'), ...login })
  assert.deepEqual(findDowngradeLosses(cluster.view), [])
})

test('a downgrade names each guard that 0.8 ignores', () => {
  const cluster = new OwnedEdge().configure({
    EntryPoints: [
      ...defaultEdgeSettings.EntryPoints,
      { Name: 'admin', Protocol: 'tcp', Port: 81, IsInternal: true },
    ],
  })
  cluster.deploy('s', 'web', { 'mesh.route': 'a.test:80', 'mesh.route.password': 'me:hash' })
  cluster.deploy('s', 'db', { 'mesh.allow': 'web', 'mesh.http': '80' })
  cluster.run('', 'wiki', { 'mesh.route': 'b.test:80', 'mesh.route.allow': '10.0.0.1' })
  const body = toJson({ Spec: { Name: 'shared' }, Subnet: '10.0.9.0/24', Isolation: {} })
  cluster.apply([{ kind: 'create', object: { kind: 'network', id: 'shared', claims: [], body } }])

  assert.deepEqual(lossesOf(cluster).toSorted(), [
    'container wiki on n1: its sites are served without mesh.route.allow',
    "entry point admin: its internal port 81 opens at the nodes' addresses",
    'network shared: it is no longer isolated',
    'service s_db: it accepts callers that mesh.allow does not name',
    'service s_web: its sites are served without mesh.route.password',
  ])
  assert.match(lossesOf(cluster, 'feature').join(), /^service s_db: mesh.http/)
})

test("the edge's reach is a guard until it is lifted", () => {
  const TraefikReach = { Networks: ['proxy'], Providers: [], OtherBridges: [] }
  for (const limit of [
    { TraefikReach },
    { ExposedByDefault: true, IsNetworkLimit: true } as const,
  ]) {
    const cluster = new OwnedEdge().configure(limit)
    assert.match(lossesOf(cluster).join(), /beyond the proxy's networks/)
    assert.deepEqual(lossesOf(cluster.configure({ Reach: ['unlimited'] })), [])
    assert.match(lossesOf(cluster, 'feature').join(), /a worker of 0.8 does not serve it/)
  }
})

test('a binding is a guard once another owner would get the name', () => {
  const cluster = new OwnedEdge()
  cluster.deploy('sso', 'auth')
  cluster.deploy('shop', 'web', { ...site('shop'), ...login })
  cluster.deploy('', 'auth')
  assert.match(lossesOf(cluster).join(), /shop_web.*: the name auth goes to service auth$/)
  assert.equal(cluster.get('shop.test'), 'login(sso_auth) shop_web')
})

for (const create of ['run', 'deploy'] as const) {
  test(`a downgrade names the route that would take a site (${create})`, () => {
    const cluster = new OwnedEdge()
    cluster[create]('shop', 'web', site('shop'))
    cluster.deploy('late', 'web', { ...site('late'), 'r.late.priority': '999' })
    assert.match(lossesOf(cluster).join(), /late_web.*: its route late, which is refused now/)
  })
}

test("a container's alias stops working as the name of a login", () => {
  const cluster = new OwnedEdge().run('shop', 'sso', {}, { aliases: ['auth'] })
  cluster.run('shop', 'web', { ...site('shop'), ...login })
  assert.match(lossesOf(cluster, 'feature').join(), /the name auth no longer leads to/)
})
