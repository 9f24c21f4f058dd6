import assert from 'node:assert/strict'
import { test } from 'node:test'
import { callRules, matchCallers } from '#node/network/call-rules.ts'
import { foreignPortsOf, NewTasks, sourceRules } from '#node/network/source-rules.ts'
import { endpoint, network, peer, self } from './test-network.ts'

const guarded = network({
  endpoints: [
    endpoint(3, 'starting'),
    endpoint(4, 'down', peer),
    { ...endpoint(5, 'starting', peer), serviceId: 'app', stack: 'shop' },
    { ...endpoint(6, 'ready'), serviceId: 'mon' },
  ],
  guards: { web: [{ serviceId: 'web' }, { stack: 'shop' }, { serviceId: 'mon', port: 9100 }] },
})
const hostsOf = (set?: { elements: readonly string[] }) =>
  set?.elements.join().replaceAll('10.0.1.', '')

test('a task is guarded and allowed before it starts, and no caller once it is down', () => {
  const { sets } = callRules([guarded], self)
  assert.equal(hostsOf(sets['guarded']), '3')
  assert.equal(hostsOf(sets['allowed']), '3 . 3,5 . 3,3 . 2')
  assert.equal(hostsOf(sets['allowed_ports']), '6 . 3 . 9100,6 . 2 . 9100')
  assert.deepEqual(matchCallers(guarded, 'web', self), [
    'ip saddr { 10.0.1.3 }',
    'ip saddr { 10.0.1.6 } tcp dport 9100',
  ])
})

test("the ports of other bridges are exempt, unless a name could match a container's port", () => {
  const ports = [
    { name: 'veth1', master: 'docker0' },
    { name: 'veth2', master: 'mb-aaaaaaaaaaaa' },
    { name: 'veth*', master: 'lxc0' },
  ]
  assert.deepEqual(foreignPortsOf(ports), ['veth1'])
})

test('a veth is bound to its address, and the guarded tasks of all nodes are listed', () => {
  const member = { overlayId: guarded.id, mac: '', containerId: '', endpointId: '', ports: [] }
  const members = [
    { ...member, address: '10.0.1.3' },
    { ...member, address: '10.0.1.6', veths: ['veth6'] },
  ]
  const { sets } = sourceRules([guarded], members, self)
  assert.equal(hostsOf(sets['ports']), '"veth6" . 6')
  assert.equal(hostsOf(sets['guarded']), '3,4')
  assert.equal(hostsOf(sets['taken']), '5,6,2')
  assert.deepEqual(Object.keys(sourceRules([network()], members, self).sets), ['gateways'])
})

test('a local task is new until its first binding, and not again when its container ends', () => {
  const { serviceId: _none, ...standalone } = endpoint(7, 'ready')
  const networks = [
    { ...guarded, endpoints: [...guarded.endpoints, standalone, endpoint(8, 'down')] },
  ]
  const member = { overlayId: guarded.id, mac: '', containerId: '', endpointId: '', ports: [] }
  const listed = { ...member, taskId: 'task3', address: '10.0.1.3' }
  const newTasks = new NewTasks()
  const steps = [[], [listed], [{ ...listed, veths: ['veth3'] }], []].map((members) => {
    const { sets } = sourceRules(networks, members, self, newTasks.update(networks, members, self))
    return hostsOf(sets['new_tasks'])
  })
  assert.deepEqual(steps, ['3,6', '3,6', '6', '6'])
})
