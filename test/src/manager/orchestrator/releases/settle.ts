// Lets time pass as a leader does: from one pass that it has asked for to the next.
import type { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

/** A cluster is quiet once its leader has nothing to do for this long. It is above every deadline of a release. */
const quietMs = 20 * 60_000

/** Runs each pass that the leader asks for, until all is quiet or `isDone`. A missing timer leaves work undone. */
export function settle(cluster: FakeCluster, isDone = (): boolean => false): void {
  for (let round = 0; round < 200; round++) {
    cluster.converge(100)
    const waitMs = (cluster.lastPass?.requeueAtMs ?? Infinity) - cluster.nowMs
    if (waitMs > quietMs || isDone()) return
    cluster.advance(Math.max(1, waitMs))
  }
  throw new Error('the cluster does not come to rest')
}
