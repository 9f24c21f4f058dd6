import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import type { HttpRoute } from '#model/edge/route-model.ts'
import { defaultIngressOptions } from '#model/labels/ingress-options.ts'
import * as fc from '#test/support/fast-check.ts'
import { toIngressSchema } from '#wire/ingress-message.ts'
import { applyRouteDelta, diffRoutes } from '#wire/tables/route-delta.ts'
import type { ListenerConfig, RouteTable } from '#wire/tables/route-table.ts'

const self = nodeId('1'.repeat(25))

const listener = (
  port: number,
  generation: number,
  protocol: 'tcp' | 'udp' = 'tcp',
): ListenerConfig => ({
  protocol,
  port,
  serviceId: `s${port}`,
  serviceName: `web${port}`,
  options: { ...defaultIngressOptions },
  endpoints: [{ task: `t${port}`, node: self, generation, targetPort: 80, preferred: true }],
})

const table = (version: number, ...listeners: ListenerConfig[]): RouteTable => ({
  version,
  self,
  listeners,
  peers: [{ node: self, address: `10.0.0.${version}:4789` }],
  localTasks: [],
})

test('a delta holds only the changed listeners and reproduces the next table', () => {
  const before = table(1, listener(80, 1), listener(81, 1), listener(82, 1), listener(53, 1, 'udp'))
  const after = table(2, listener(80, 1), listener(81, 2), listener(83, 1), listener(53, 1, 'udp'))
  const delta = diffRoutes(before, after)
  assert.deepEqual(delta.listeners, [listener(81, 2), listener(83, 1)])
  assert.deepEqual(delta.closed, [{ protocol: 'tcp', port: 82 }])
  const { listeners, ...others } = applyRouteDelta(before, delta)
  const { listeners: expectedListeners, ...expectedOthers } = after
  assert.deepEqual(others, expectedOthers)
  assert.deepEqual(new Set(listeners), new Set(expectedListeners))
  assert.equal(listeners[0], before.listeners[0])
})

test('distinguishes the TCP and UDP listeners of one port', () => {
  const before = table(1, listener(53, 1), listener(53, 1, 'udp'))
  const after = table(2, listener(53, 1))
  assert.deepEqual(applyRouteDelta(before, diffRoutes(before, after)), after)
})

/** A table with a route for each number. Numbers that differ by 10 give different routes of one name. */
function withRoutes(numbers: readonly number[]): RouteTable {
  const http = numbers.map((number): HttpRoute => ({
    name: `r${number % 10}`,
    entryPoints: ['web'],
    isTls: false,
    matcher: { kind: 'host', name: `${number}.test` },
    middlewares: [],
    action: { kind: 'ping' },
  }))
  return { ...table(1), edge: { entryPoints: [], http, tcp: [], udp: [] }, edgeUpstreams: [] }
}

test('a delta holds only the changed HTTP routes, and the other routes keep their identity', () => {
  const before = withRoutes([1, 2, 3, 4, 5])
  const delta = diffRoutes(before, withRoutes([5, 1, 12, 3]))
  assert.deepEqual(delta.edge, withRoutes([12]).edge)
  assert.equal(applyRouteDelta(before, delta).edge?.http[0], before.edge?.http[4])
})

test('a delta reproduces any list of routes in its order', async () => {
  const tables = fc.array(fc.nat(15)).map(withRoutes)
  await fc.assert(
    fc.property(tables, tables, (before, after) => {
      const message = toIngressSchema.parse({
        kind: 'routes-changed',
        change: diffRoutes(before, after),
      })
      assert.ok(message.kind === 'routes-changed')
      assert.deepEqual(applyRouteDelta(before, message.change), after)
    }),
  )
})
