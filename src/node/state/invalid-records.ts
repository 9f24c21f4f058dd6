import type { DriverDeps } from '#mesh/base/log.ts'
import { printable } from '#mesh/base/mesh-error.ts'
import { LogThrottle } from '#mesh/base/rate-limit.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { findRecordFault } from '#wire/records.ts'

/**
 * Logs the gossiped records that fail their schema, once a minute for each writer and kind. Their
 * readers treat them as absent, so without this line a node would only look as if it were silent.
 *
 * @returns A function that stops it.
 */
export function logInvalidRecords(
  mesh: Pick<MeshNode, 'watchRecords'>,
  { clock, log }: DriverDeps,
): () => void {
  const throttle = new LogThrottle(clock)
  return mesh.watchRecords((records) => {
    for (const { node, key, value } of records) {
      const fault = findRecordFault(key, value)
      if (fault === null || !throttle.shouldLog(`${node} ${fault.kind}`)) continue
      log.warn({ node, key: printable(key), reason: fault.reason }, 'ignoring an invalid record')
    }
  })
}
