import { withTimeout } from '#mesh/base/clock.ts'
import type { ServiceSpec } from '#model/docker.ts'
import type { ApiContext } from '../server/api-context.ts'
import { attachmentsOf } from './service-networks.ts'
import type { SubmittedSpec } from './service-schema.ts'

/** The longest time that one write holds up the next write, because it may wait for an engine or a leader. */
const maxTurnMs = 2000

/**
 * Runs `write` after this manager's earlier writes of services on networks. A service that joins a network
 * also writes the network, so of many concurrent writes only one would succeed in each round.
 *
 * @param spec - The submitted spec, or null for a rollback. Only a spec that joins a network waits for its turn.
 * @param stored - The spec that it replaces.
 * @throws As `write`.
 */
export function writeInTurn<T>(
  context: ApiContext,
  { spec, stored }: { readonly spec: SubmittedSpec | null; readonly stored?: ServiceSpec },
  write: () => Promise<T>,
): Promise<T> {
  const joined = new Set(stored?.TaskTemplate.Networks?.map(({ Target }) => Target))
  const isJoining = spec !== null && attachmentsOf(spec).some(({ Target }) => !joined.has(Target))
  if (!isJoining) return write()

  const { clock, node } = context.deps
  const result = Promise.withResolvers<T>()
  void context.serviceWrites.run(async () => {
    const settled = write().then(result.resolve, result.reject)
    // Without a leader, the clients must not wait for each other's failures.
    if (node.leader().leader !== null) await withTimeout(clock, maxTurnMs, settled, () => {})
  })
  return result.promise
}
