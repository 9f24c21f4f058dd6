// `meshctl address` against the API. `test/e2e/floating-address.test.ts` has the cases that need nodes.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { floatingAddressesOf } from '#model/cluster/floating-address.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

test('a request that cannot be meant is refused with its reason, and writes nothing', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const cases = [
    [['add', '10.0.0.50/24'], /without a prefix length/],
    [['add', '010.0.0.50'], /is not an IP address/],
    ...['127.0.0.2', '0.0.0.0', '224.0.0.18', 'fe80::50'].map(
      (address) => [['add', address], /clients cannot connect to it/] as const,
    ),
    [['add', '10.0.0.50', '--constraint', 'edge'], /must be key==value/],
    [['add', '10.0.0.50', '--constraint', 'node.labels.edge==true'], /no node meets node.labels/],
    [['move', '10.0.0.50', 'n1'], /floating address 10.0.0.50 not found/],
    [['rm', 'web'], /floating address web not found/],
  ] as const
  for (const [args, reason] of cases) {
    const { code, err } = await meshctl(api.socketPath, ['address', ...args])
    assert.notEqual(code, 0, args.join(' '))
    assert.match(err, reason)
  }
  assert.deepEqual(floatingAddressesOf(api.mesh.view().catalog), [])
})
