import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { networkDeltaSchema } from '#wire/network-table-schema.ts'
import { applyNetworkDelta, diffNetworks } from '#wire/tables/network-delta.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'
import * as fc from '#test/support/fast-check.ts'

/** @param callers - By service: the stack that may call it, or null if it is open. */
function tableOf(callers: Readonly<Record<string, string | null>>): NetworkTable {
  const guards = Object.entries(callers).flatMap(([id, stack]) =>
    stack ? [[id, [{ stack }]]] : [],
  )
  const network = {
    id: 'n',
    name: 'proxy',
    subnet: '10.0.1.0/24',
    gateway: '10.0.1.1',
    isInternal: false,
    isAttachable: false,
    ranges: [],
    endpoints: [],
    services: Object.keys(callers).map((id) => ({ id, name: id, aliases: [] })),
    ...(guards.length > 0 && { guards: Object.fromEntries(guards) }),
  }
  return { version: 1, self: nodeId('0'.repeat(25)), networks: [network] }
}

test('a new service on a shared network sends only that service and its guard', () => {
  const { table } = diffNetworks(tableOf({ a: 'x', b: 'y' }), tableOf({ a: 'x', b: 'y', c: 'z' }))
  assert.deepEqual(table, tableOf({ c: 'z' }))
})

test('the ingress gets the same services and guards as the daemon has', async () => {
  const table = fc
    .dictionary(fc.constantFrom('a', 'b', 'c', 'd'), fc.constantFrom('x', 'y', null))
    .map(tableOf)
  await fc.assert(
    fc.property(table, table, (before, after) => {
      const delta = networkDeltaSchema.parse(diffNetworks(before, after))
      assert.deepEqual(applyNetworkDelta(before, delta), after)
    }),
  )
})
