import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ServiceSpec } from '#model/docker.ts'
import { accessOfMove } from '#model/access/swarm-move.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { labelsOf } from '../edge/label-cases.ts'

type ShortLabels = Record<string, string>

/** Builds the only service of a stack. It serves `STACK.test` through the Traefik service `web`. */
const siteOf = (stack: string, labels: ShortLabels): ServiceSpec => ({
  Name: `${stack}_web`,
  Labels: {
    'com.docker.stack.namespace': stack,
    ...labelsOf('web', {
      [`r.${stack}.rule`]: `Host(\`${stack}.test\`)`,
      's.web.loadbalancer.server.port': '80',
      ...labels,
    }),
  },
  TaskTemplate: { ContainerSpec: { Image: 'x' }, Networks: [{ Target: 'proxy' }] },
})

/** Lists the dropped names for which the move of `shop` is a risk, while `blog` stays in the Swarm. */
function droppedNames(shop: ShortLabels, blog: ShortLabels, own: ShortLabels = {}): string[] {
  const moving = [siteOf('shop', shop)]
  const { openings } = accessOfMove({
    inSwarm: [siteOf('blog', blog)],
    inCluster: [],
    moving: { swarm: moving, cluster: moving },
    isBack: false,
    networks: [],
    edge: { ...defaultEdgeSettings, TraefikLabels: labelsOf('traefik', own) },
    traefikNetworks: ['proxy'],
  })
  return [
    ...new Set(openings.map(({ text }) => /Traefik drops the (.*?),/.exec(text)?.[1] ?? text)),
  ]
}

const allowing = (range: string): ShortLabels => ({ 'm.lan.ipallowlist.sourcerange': range })
const office = allowing('192.0.2.0/24')
const home = allowing('198.51.100.0/24')
const guarded = { ...office, 'r.shop.middlewares': 'lan' }

test('equal middlewares, and servers on different ports, are no risk', () => {
  assert.deepEqual(droppedNames(guarded, { ...office, 's.web.loadbalancer.server.port': '81' }), [])
})

test('a router with two definitions is a risk', () => {
  assert.deepEqual(droppedNames({}, { 'r.shop.rule': 'Path(`/`)' }), ['http router shop@swarm'])
})

test('a Traefik service with different options is a risk', () => {
  const sticky = { 's.web.loadbalancer.sticky.cookie': 'true' }
  assert.deepEqual(droppedNames({}, sticky), ['http service web@swarm'])
})

test('a middleware with two definitions is a risk, also inside a chain', () => {
  const chained = { ...office, 'r.shop.middlewares': 'all', 'm.all.chain.middlewares': 'lan' }
  for (const shop of [guarded, chained]) {
    assert.deepEqual(droppedNames(shop, home), ['http middleware lan@swarm'])
  }
})

test("a name that Traefik's own labels define differently is a risk", () => {
  assert.deepEqual(droppedNames(guarded, {}, home), ['http middleware lan@swarm'])
  assert.deepEqual(droppedNames({}, {}, { 'r.shop.rule': 'Path(`/`)' }), ['router shop'])
})
