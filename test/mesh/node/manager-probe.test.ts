import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId, type NodeId } from '../../../mesh/base/ids.ts'
import { MeshError } from '../../../mesh/base/mesh-error.ts'
import type { Member, MemberState } from '../../../mesh/membership/types.ts'
import { ManagerProbe, type ProbeResult } from '../../../mesh/node/manager-probe.ts'
import { encodeManagerProbeResponse } from '../../../mesh/wire/manager-messages.ts'
import { FakeClock } from '../../support/fakes/fake-clock.ts'

const [self, other] = ['self', 'other'].map((name) => nodeId(name.padEnd(25, '0'))) as [
  NodeId,
  NodeId,
]

/** One manager that calls one other node. */
class Caller {
  readonly clock = new FakeClock()
  readonly heard: Omit<ProbeResult, 'node'>[] = []
  /** Null when there is no connection to it. */
  other: { readonly aheadMs: number; readonly isInTouch: boolean } | null = null
  #tell: (members: readonly Member[]) => void = () => {}

  constructor() {
    const request = (): Promise<Uint8Array> => {
      if (this.other === null) return Promise.reject(new MeshError({ code: 'transport/timeout' }))
      const { aheadMs, isInTouch } = this.other
      const nowMs = this.clock.nowMs() + aheadMs
      return Promise.resolve(encodeManagerProbeResponse({ nowMs, isInTouch }))
    }
    const watch = (listener: (members: readonly Member[]) => void): (() => void) => {
      this.#tell = listener
      return () => {}
    }
    const calls = new ManagerProbe({
      self,
      transport: { request, onRequest: () => {} },
      membership: { watch },
      clock: this.clock,
      isManager: () => true,
      isConnected: () => true,
    })
    calls.watch((contacts) => {
      for (const { node: _, ...contact } of contacts) this.heard.push(contact)
    })
  }

  see(state: MemberState): void {
    const meta = { name: 'n', gossipAddress: '', controlAddress: '', dataPathAddress: '' }
    this.#tell([self, other].map((id) => ({ id, state, incarnation: 1, sinceMs: 0, meta })))
  }
}

test('a node that is alive, and cannot be talked to or hears no manager, follows no more', async () => {
  const caller = new Caller()
  caller.see('alive')
  await caller.clock.run(15_000)
  assert.deepEqual(caller.heard, [], 'it may just be starting')
  await caller.clock.run(10_000)
  assert.deepEqual(caller.heard, [{ isFollowing: false, clockAheadMs: 0 }])
  caller.other = { aheadMs: 0, isInTouch: false }
  await caller.clock.run(10_000)
  assert.equal(caller.heard.length, 1)
  caller.other = { aheadMs: 0, isInTouch: true }
  await caller.clock.run(5000)
  assert.deepEqual(caller.heard.at(-1), { isFollowing: true, clockAheadMs: 0 })
})

test('what was held against a node is forgotten when it dies: it may come back in order', async () => {
  const caller = new Caller()
  caller.see('alive')
  await caller.clock.run(30_000)
  caller.see('dead')
  caller.see('alive')
  await caller.clock.run(10_000)
  assert.deepEqual(
    caller.heard.map(({ isFollowing }) => isFollowing),
    [false, true],
  )
})

test('a clock that differs is told once, to the second, as long as it stays so', async () => {
  const caller = new Caller()
  caller.see('alive')
  caller.other = { aheadMs: 4000, isInTouch: true }
  await caller.clock.run(10_000)
  assert.deepEqual(caller.heard, [])
  caller.other = { aheadMs: 3_600_300, isInTouch: true }
  await caller.clock.run(10_000)
  caller.other = { aheadMs: 3_600_900, isInTouch: true }
  await caller.clock.run(10_000)
  assert.deepEqual(caller.heard, [{ isFollowing: true, clockAheadMs: 3_600_000 }])
})
