import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { RouteIndex, type Upstream } from '#ingress/upstream/route-index.ts'
import { buildTable, endpointOf } from '../test-routes.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'

const self = nodeId('self')
const port = 80

function upstreamOf(routes: RouteIndex): Upstream {
  const listener = routes.listener(port)
  assert.ok(listener !== undefined)
  return listener.route.upstream
}

test('updates an upstream in place when its endpoints and options change', () => {
  const routes = new RouteIndex(systemClock)
  routes.replace(buildTable(self, { port }))
  const upstream = upstreamOf(routes)
  const endpoints = [endpointOf('a', self)]
  routes.replace(buildTable(self, { port, endpoints, options: { proxyProtocol: 'v2' } }))
  assert.equal(upstreamOf(routes), upstream)
  assert.deepEqual(upstream.endpoints, endpoints)
  assert.deepEqual([upstream.options.proxyProtocol, upstream.isRemoved], ['v2', false])
})

test('removes an upstream when another service takes over its port', () => {
  const routes = new RouteIndex(systemClock)
  const table = buildTable(self, { port })
  routes.replace(table)
  const upstream = upstreamOf(routes)
  const listeners = table.listeners.map((listener) => ({ ...listener, serviceId: 'other' }))
  routes.replace({ ...table, listeners })
  assert.equal(upstream.isRemoved, true)
  assert.equal(routes.upstream(upstream.key), undefined)
  assert.equal(upstreamOf(routes).serviceId, 'other')
})
