import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { ConnectionRenewal, type CertState } from '#mesh/transport/libp2p/connection-renewal.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const [self, peer, smaller] = ['bbb', 'ccc', 'aaa'].map(nodeId) as [never, never, never]

interface FakeConnection {
  readonly name: string
  state: CertState
}

/** Starts renewal for one connection to `node`, and records what it does. */
function setUp(node: typeof peer, canDial: boolean) {
  const clock = new FakeClock()
  const open: FakeConnection[] = [{ name: 'old', state: 'valid' }]
  const events: string[] = []
  const renewal = new ConnectionRenewal<FakeConnection>({
    self,
    clock,
    connections: () => new Map(open.length > 0 ? [[node, [...open]]] : []),
    certState: (connection) => connection.state,
    dial: async () => {
      events.push('dial')
      if (canDial) open.push({ name: 'new', state: 'valid' })
    },
    retire: ({ name }) => events.push(`retire ${name}`),
    close: (connection) => {
      events.push(`close ${connection.name}`)
      open.splice(open.indexOf(connection), 1)
    },
  })
  renewal.start()
  const advance = async (ms: number): Promise<void> => {
    for (let passed = 0; passed < ms; passed += 500) await clock.run(500)
  }
  return { open, events, advance, stop: () => renewal.stop() }
}

for (const state of ['expiring', 'invalid'] as const) {
  test(`opens a replacement before it closes an ${state} connection`, async () => {
    const { open, events, advance } = setUp(peer, true)
    await advance(10_000)
    assert.deepEqual(events, [])
    const [old] = open
    assert.ok(old !== undefined)
    old.state = state
    await advance(10_000)
    assert.deepEqual(events, ['dial', 'retire old', 'close old'])
    assert.deepEqual(
      open.map(({ name }) => name),
      ['new'],
    )
  })
}

test('without a replacement, closes an invalid connection but keeps an expiring one', async () => {
  const { open, events, advance } = setUp(peer, false)
  const [old] = open
  assert.ok(old !== undefined)
  old.state = 'expiring'
  await advance(60_000)
  assert.ok(!events.includes('close old'), 'an expiring connection stays open')
  old.state = 'invalid'
  await advance(1500)
  assert.equal(events.at(-1), 'close old')
})

test('the node with the smaller id dials first', async () => {
  const { open, events, advance, stop } = setUp(smaller, true)
  const [old] = open
  assert.ok(old !== undefined)
  old.state = 'expiring'
  await advance(2500)
  assert.deepEqual(events, [])
  await advance(2000)
  assert.equal(events[0], 'dial')
  stop()
})
