import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '../../../mesh/base/ids.ts'
import { defaultIngressOptions } from '../../../src/model/labels/ingress-options.ts'
import { changed, changeOf } from '../../../src/routing/route-delta.ts'
import type { ListenerConfig, RouteTable } from '../../../src/routing/route-table.ts'

const self = nodeId('1'.repeat(25))

const listener = (
  port: number,
  generation: number,
  protocol: 'tcp' | 'udp' = 'tcp',
): ListenerConfig => ({
  ...{ protocol, port, serviceId: `s${port}`, serviceName: `web${port}` },
  options: { ...defaultIngressOptions },
  endpoints: [{ task: `t${port}`, node: self, generation, targetPort: 80, preferred: true }],
})

const table = (version: number, ...listeners: ListenerConfig[]): RouteTable => ({
  ...{ version, self, listeners },
  peers: [{ node: self, address: `10.0.0.${version}:4789` }],
  localTasks: [],
})

test('a change holds what is new, and makes the next table of the one before', () => {
  const before = table(1, listener(80, 1), listener(81, 1), listener(82, 1), listener(53, 1, 'udp'))
  const after = table(2, listener(80, 1), listener(81, 2), listener(83, 1), listener(53, 1, 'udp'))
  const change = changeOf(before, after)
  assert.deepEqual(change.listeners, [listener(81, 2), listener(83, 1)])
  assert.deepEqual(change.closed, [{ protocol: 'tcp', port: 82 }])
  const { listeners, ...others } = changed(before, change)
  const { listeners: wanted, ...same } = after
  assert.deepEqual(others, same)
  assert.deepEqual(new Set(listeners), new Set(wanted))
  assert.equal(listeners[0], before.listeners[0])
})

test('the two listeners of a port are told apart', () => {
  const before = table(1, listener(53, 1), listener(53, 1, 'udp'))
  const after = table(2, listener(53, 1))
  assert.deepEqual(changed(before, changeOf(before, after)), after)
})
