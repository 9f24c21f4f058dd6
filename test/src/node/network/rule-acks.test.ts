import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Json } from '#mesh/base/json.ts'
import {
  admitted,
  drained,
  RuleAcks,
  type AckKind,
  type Gossip,
} from '#node/network/tasks/rule-acks.ts'
import { endpoint, network, peer, self, table } from './test-network.ts'

function exchange(kind: AckKind) {
  const published: Json[] = []
  const listeners: Parameters<Gossip['watchRecords']>[0][] = []
  const receive = (value: Json, key = kind.key) => listeners[0]?.([{ node: peer, key, value }])
  const gossip: Gossip = {
    self,
    publish: (_key, value) => published.push(value),
    watchRecords: (listener) => {
      listeners.push(listener)
      return () => void listeners.pop()
    },
  }
  return { acks: new RuleAcks(gossip, kind), published, receive }
}

test('a drain is confirmed once every node with a live endpoint has listed the task', () => {
  const { acks, published, receive } = exchange(drained)
  const endpoints = [endpoint(3, 'draining'), endpoint(4, 'ready', peer), endpoint(5, 'starting')]
  const networks = [network({ endpoints })]
  receive(['task3'])
  assert.deepEqual(acks.pendingNodes('task3', networks), [self])
  acks.confirm(table(...networks))
  acks.confirm(table(...networks))
  assert.deepEqual(acks.pendingNodes('task3', networks), [])
  receive({ malformed: true })
  assert.deepEqual(acks.pendingNodes('task3', networks), [peer])
  const lost = network({ endpoints: [endpoint(4, 'down', peer)] })
  assert.deepEqual(acks.pendingNodes('task3', [lost]), [])
  acks.confirm(table())
  assert.deepEqual(published, [['task3'], null])
})

const callers = [
  endpoint(3, 'ready'),
  endpoint(4, 'ready', peer),
  { ...endpoint(5, 'starting'), serviceId: 'app' },
  { ...endpoint(6, 'starting', peer), serviceId: 'app' },
  { ...endpoint(7, 'starting'), serviceId: 'blog' },
  { ...endpoint(8, 'starting', peer), serviceId: 'blog' },
]

test('a new task waits for the other nodes whose guarded tasks admit it by its address', () => {
  const { acks, published, receive } = exchange(admitted)
  const guards = { web: [{ serviceId: 'web' }, { serviceId: 'app' }, { port: 9100 }] }
  const guarded = network({ endpoints: callers, guards })
  assert.deepEqual(acks.pendingNodes('task7', [guarded]), [])
  receive(['task5'], drained.key)
  assert.deepEqual(acks.pendingNodes('task5', [guarded]), [peer])
  receive(['task5'])
  assert.deepEqual(acks.pendingNodes('task5', [guarded]), [])
  acks.confirm(table(guarded))
  assert.deepEqual(published, [['task6']])
})

test('on an open network, a new task waits for no node and causes no record', () => {
  const { acks, published } = exchange(admitted)
  const open = network({ endpoints: callers })
  acks.confirm(table(open))
  assert.deepEqual([acks.pendingNodes('task5', [open]), published], [[], []])
})
