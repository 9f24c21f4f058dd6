import assert from 'node:assert/strict'
import { test } from 'node:test'
import { guardRules } from '#node/network/guard-rules.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'

test("the engine's own bridges are closed to the peer ports, and one that an operator named is not", () => {
  const id = 'a'.repeat(64)
  const devices = ['docker0', `br-${id.slice(0, 12)}`, 'br-lan', null]
  const networks = devices.map((device) => ({ id, name: `on ${device}`, subnets: [], device }))
  const rules = guardRules(idOf('n1'), networks, { gossipPort: 7946, dataPathPort: 4789 })
  assert.deepEqual(rules['inet mesh_guard']?.sets?.['bridges']?.elements, [
    '"docker0"',
    '"br-aaaaaaaaaaaa"',
  ])
})
