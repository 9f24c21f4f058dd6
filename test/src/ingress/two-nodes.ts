import assert from 'node:assert/strict'
import type { Clock } from '#mesh/base/clock.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import type { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { TestNode } from './test-node.ts'
import { freePort } from './test-tasks.ts'

/** The result of `openTwoNodes`. */
export interface TwoNodes {
  readonly first: TestNode
  readonly second: TestNode
  /** A port that is free on both nodes, for a service. */
  readonly port: number
}

/** Starts two workers of one cluster on separate addresses. They have no routes or peers yet. */
export async function openTwoNodes(
  cluster: TestCluster,
  [entry, remote]: readonly [string, string],
  clock: Clock = systemClock,
): Promise<TwoNodes> {
  const port = await freePort()
  const dataPathPort = await freePort()
  const first = new TestNode(await cluster.member(), { address: entry, port: dataPathPort }, clock)
  const second = new TestNode(
    await cluster.member(),
    { address: remote, port: dataPathPort },
    clock,
  )
  return { first, second, port }
}

/** Waits until each node has a tunnel to the other. */
export const waitForTunnels = ({ first, second }: Omit<TwoNodes, 'port'>): Promise<void> =>
  eventually(() => {
    assert.equal(first.isPeerReachable(second.id), true)
    assert.equal(second.isPeerReachable(first.id), true)
  })
