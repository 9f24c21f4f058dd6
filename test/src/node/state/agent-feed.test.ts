import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Agent } from '#node/agent/agent.ts'
import { feedAgent } from '#node/state/agent-feed.ts'
import { ClusterStore } from '#node/state/cluster-store.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'

const watch = () => () => {}
const barrier = () => Promise.reject(new MeshError({ code: 'raft/no-leader' }))

test('stops waiting for a quorum when the signal is aborted', async () => {
  const clock = new FakeClock()
  const store = new ClusterStore({ watchCatalog: watch, watchMembers: watch, watchRecords: watch })
  const node = { self: idOf('n1'), role: 'manager', isCurrent: false, barrier } as const
  const stopped = new AbortController()
  let hasEnded = false
  void feedAgent({} as Agent, { node, store, clock, signal: stopped.signal }).then(() => {
    hasEnded = true
  })
  await clock.run(1000)
  assert.equal(hasEnded, false)
  stopped.abort()
  await clock.run(1000)
  assert.equal(hasEnded, true)
})
