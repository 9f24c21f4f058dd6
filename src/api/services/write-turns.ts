import { withTimeout } from '#mesh/base/clock.ts'
import type { ApiContext } from '../server/api-context.ts'

/** The longest time that one write holds up the next write, because it may wait for an engine or a leader. */
const maxTurnMs = 2000

/**
 * Runs `write` after this manager's earlier writes of services on networks. A service that joins a network
 * also writes the network, so of many concurrent writes only one would succeed in each round.
 *
 * @throws As `write`, and at once as `linearizableView`.
 */
export async function writeInTurn<T>(context: ApiContext, write: () => Promise<T>): Promise<T> {
  // Without a quorum, the clients must not wait for each other's failures.
  await context.linearizableView()

  const result = Promise.withResolvers<T>()
  void context.serviceWrites.run(() => {
    const settled = write().then(result.resolve, result.reject)
    return withTimeout(context.deps.clock, maxTurnMs, settled, () => {})
  })
  return result.promise
}
