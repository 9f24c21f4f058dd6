import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BridgeMember } from '#node/containers/engine-networks.ts'
import { overlayRules } from '#node/network/overlay-rules.ts'
import type { OverlayNetwork } from '#wire/tables/network-table.ts'
import { endpoint, network, peer, self } from './test-network.ts'

const container: BridgeMember = {
  overlayId: network().id,
  address: '10.0.1.3',
  mac: '02:42:0a:00:01:03',
  containerId: 'c',
  endpointId: 'e',
  veths: ['veth3'],
  ports: [],
}
const task: BridgeMember = { ...container, taskId: 'task3' }

function closingRules(fields: Partial<OverlayNetwork>, member = task): readonly string[] {
  const input = { self, networks: [network(fields)], members: [member], nameServers: [] }
  return overlayRules(input)['bridge mesh']?.chains['orphans']?.rules ?? []
}

test('the container of a deleted task is closed, also if another task has its address', () => {
  for (const endpoints of [[], [{ ...endpoint(3, 'ready', peer), id: 'newer' }]]) {
    assert.deepEqual(closingRules({ endpoints }), ['oifname "veth3" goto to_orphan'])
  }
  assert.deepEqual(closingRules({ endpoints: [] }, { ...task, veths: [] }), [
    `ether daddr ${task.mac} goto to_orphan`,
  ])
})

test('a draining task, a stand-alone container and a task connected by hand are not closed', () => {
  assert.deepEqual(closingRules({ endpoints: [endpoint(3, 'draining')] }), [])
  assert.deepEqual(closingRules({ endpoints: [] }, container), [])
  const ranges = [{ node: self, range: '10.0.1.0/28' }]
  assert.deepEqual(closingRules({ endpoints: [], ranges }), [])
})
