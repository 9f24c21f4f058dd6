// Tells a daemon that is starting or stopping from one whose ports are blocked.
import type { NodeId } from '#mesh/base/ids.ts'
import { isPresent, presenceOf, type Observed } from '../observed.ts'
import type { DaemonTransition } from './observations.ts'

/**
 * How long a daemon counts as starting in any case. The first records of a new daemon reach the
 * other nodes within this time.
 */
const announceMs = 5000
/**
 * Time after which a starting daemon counts as stuck. It is the start timeout of the systemd unit.
 */
const maxStartMs = 5 * 60_000

/**
 * Returns whether a node's daemon is starting, stuck or stopping, from what it gossips. It gossips
 * from early in its start, but opens its control port last. Its SWIM incarnation begins at its wall
 * clock, and so tells its age.
 */
export function transitionOf(
  observed: Observed,
  node: NodeId,
  nowMs: number,
): DaemonTransition | undefined {
  if (!isPresent(presenceOf(observed, node))) return undefined
  const ageMs = Math.abs(nowMs - (observed.members.get(node)?.incarnation ?? 0))
  if (observed.restoring?.has(node)) return ageMs < maxStartMs ? 'starting' : 'stuck'
  if (ageMs < announceMs) return 'starting'
  return observed.nodes.get(node)?.phase === 'stopping' ? 'stopping' : undefined
}
