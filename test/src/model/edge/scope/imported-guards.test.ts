// Conflicts that opened what Traefik had kept closed. `test/long/edge/generated` has found them.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noBindings } from '#model/edge/scope/bindings.ts'
import { OwnedEdge, type ShortLabels } from '#test/support/owned-edge.ts'

const office = '192.0.2.0/24'
const shop = 'Host(`shop.test`)'
const admin = 'PathPrefix(`/admin`)'
const anything = 'PathPrefix(`/`)'

const open = (name: string, rule: string): ShortLabels => ({
  [`r.${name}.rule`]: rule,
  [`s.${name}.loadbalancer.server.port`]: '80',
})
const gate = (rule: string): ShortLabels => ({
  ...open('gate', rule),
  'r.gate.priority': '1000',
  'r.gate.middlewares': 'lan',
  'm.lan.ipallowlist.sourcerange': office,
})

function imported(): OwnedEdge {
  const site = new OwnedEdge()
  site.isImporting = true
  return site.configure({
    TraefikReach: { Networks: ['proxy'], Providers: ['docker', 'swarm'], OtherBridges: [] },
  })
}

function withFileRouter(router: {
  rule: string
  priority?: number
  middlewares?: string[]
}): OwnedEdge {
  const services = { nas: { loadBalancer: { servers: [{ url: 'http://192.0.2.9' }] } } }
  return new OwnedEdge().configure({
    Dynamic: { http: { routers: { nas: { ...router, service: 'nas' } }, services } },
  })
}

test("an imported guard that waits for a project's host keeps its path closed", () => {
  const site = imported().run('shop', 'web', open('shop', shop))
  site.deploy('sso', 'gate', gate(`${shop} && ${admin}`), 'proxy')
  assert.deepEqual([site.get('shop.test'), site.get('shop.test/admin')], ['shop-web', '404'])
})

test('an imported guard for all hosts still covers the hosts of projects', () => {
  const site = imported().run('shop', 'web', open('shop', shop))
  site.deploy('sso', 'gate', gate(anything), 'proxy')
  assert.equal(site.get('shop.test'), `${office} sso_gate`)
})

test("a guard whose target is outside Traefik's networks keeps its requests", () => {
  const site = imported()
  site.deploy('shop', 'web', open('shop', `${shop} && ${admin}`), 'proxy')
  site.deploy('sso', 'gate', gate(admin), 'back')
  assert.equal(site.get('shop.test/admin'), '503')
})

test("a service's middleware does not stand in for the container's guard of an imported router", () => {
  const site = imported().run('sso', 'gate', gate('Host(`sso.test`)'))
  const labels = { 'r.shop.middlewares': 'lan@docker', 'm.lan.compress': 'true' }
  site.deploy('shop', 'web', { ...open('shop', shop), ...labels }, 'proxy')
  assert.equal(site.get('shop.test'), '503')
})

test('a new stack does not lift a closed guard of the dynamic file', () => {
  const site = withFileRouter({ rule: admin, priority: 1000, middlewares: ['login@swarm'] })
  site.deploy('shop', 'web', open('shop', `${shop} && ${admin}`))
  assert.equal(site.get('shop.test/admin'), '503')
})

test("a host that a container's guard yields does not open a route of the file for all hosts", () => {
  const site = withFileRouter({ rule: admin })
  site.isBinding = false
  site.configure({ Bindings: noBindings }).run('sso', 'gate', gate(admin))
  assert.equal(site.get('shop.test/admin'), `${office} sso-gate`)
  site.deploy('shop', 'web', open('shop', `${shop} && Path(\`/api\`)`))
  assert.equal(site.get('shop.test/admin'), '404')
})
