import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Member, MemberState } from '#mesh/membership/types.ts'
import { ManagerProbe, type ProbeResult } from '#mesh/node/manager-probe.ts'
import { probeResponseCodec } from '#mesh/wire/manager-messages.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const [self, other] = ['self', 'other'].map((name) => nodeId(name.padEnd(25, '0'))) as [
  NodeId,
  NodeId,
]

/** A manager that probes one other node. */
class ProbeHarness {
  readonly clock = new FakeClock()
  readonly results: Omit<ProbeResult, 'node'>[] = []
  /** The response of the other node, or null if it is unreachable. */
  other: { readonly aheadMs: number; readonly isFollowing: boolean } | null = null
  #emitMembers: (members: readonly Member[]) => void = () => {}

  constructor() {
    const request = (): Promise<Uint8Array> => {
      if (this.other === null) return Promise.reject(new MeshError({ code: 'transport/timeout' }))
      const { aheadMs, isFollowing } = this.other
      const nowMs = this.clock.nowMs() + aheadMs
      return Promise.resolve(probeResponseCodec.encode({ nowMs, isFollowing }))
    }
    const watch = (listener: (members: readonly Member[]) => void): (() => void) => {
      this.#emitMembers = listener
      return () => {}
    }
    const probe = new ManagerProbe({
      self,
      transport: { request, onRequest: () => {} },
      membership: { watch },
      clock: this.clock,
      isManager: () => true,
      isConnected: () => true,
    })
    probe.watch((results) => {
      for (const { node: _, ...result } of results) this.results.push(result)
    })
  }

  setState(state: MemberState): void {
    const meta = { name: 'n', gossipAddress: '', controlAddress: '', dataPathAddress: '' }
    this.#emitMembers([self, other].map((id) => ({ id, state, incarnation: 1, sinceMs: 0, meta })))
  }
}

test('a live node stops following after 20 s unreachable or without a manager', async () => {
  const harness = new ProbeHarness()
  harness.setState('alive')
  await harness.clock.run(15_000)
  assert.deepEqual(harness.results, [], 'the node may still be starting')
  await harness.clock.run(10_000)
  assert.deepEqual(harness.results, [{ isFollowing: false, clockAheadMs: 0 }])
  harness.other = { aheadMs: 0, isFollowing: false }
  await harness.clock.run(10_000)
  assert.equal(harness.results.length, 1)
  harness.other = { aheadMs: 0, isFollowing: true }
  await harness.clock.run(5000)
  assert.deepEqual(harness.results.at(-1), { isFollowing: true, clockAheadMs: 0 })
})

test('resets the result of a node when it dies', async () => {
  const harness = new ProbeHarness()
  harness.setState('alive')
  await harness.clock.run(30_000)
  harness.setState('dead')
  harness.setState('alive')
  await harness.clock.run(10_000)
  assert.deepEqual(
    harness.results.map(({ isFollowing }) => isFollowing),
    [false, true],
  )
})

test('reports a stable clock skew once, rounded to seconds', async () => {
  const harness = new ProbeHarness()
  harness.setState('alive')
  harness.other = { aheadMs: 4000, isFollowing: true }
  await harness.clock.run(10_000)
  assert.deepEqual(harness.results, [])
  harness.other = { aheadMs: 3_600_300, isFollowing: true }
  await harness.clock.run(10_000)
  harness.other = { aheadMs: 3_600_900, isFollowing: true }
  await harness.clock.run(10_000)
  assert.deepEqual(harness.results, [{ isFollowing: true, clockAheadMs: 3_600_000 }])
})
