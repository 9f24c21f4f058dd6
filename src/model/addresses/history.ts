// What the leader writes about a floating address: the history of its holders, and the end of a move.
import { isInFuture } from '#mesh/base/clock.ts'
import type { FloatingAddress, HolderChange } from '../cluster/floating-address.ts'
import type { ClusterView } from '../observed.ts'
import { activeHolders, elect, servesMore, type Contender, type Election } from './election.ts'
import { explainPastExclusion } from './report.ts'

/**
 * Time after which an operator's unfulfilled request to move an address is given up, so that the
 * move cannot happen days later.
 */
export const moveTimeoutMs = 20_000
const maxHistory = 4

/** Returns the address as it should be stored now, or null if it needs no write. */
export function recordHolder(
  view: ClusterView,
  address: FloatingAddress,
  nowMs: number,
): FloatingAddress | null {
  const { Move, History = [], ...settings } = address
  const election = elect(view, address)
  const holders = activeHolders(election)
  const holder = holders.find(({ record }) => holders.length === 1 && record?.state === 'holding')

  const last = History.at(-1)
  const hasChanged = holder !== undefined && holder.id !== last?.NodeID
  const isMoveOver =
    Move !== undefined &&
    (holder?.id === Move.To || nowMs - Move.AtMs >= moveTimeoutMs || isInFuture(Move.AtMs, nowMs))
  if (!hasChanged && !isMoveOver) return null

  const retained = { ...settings, ...(Move && !isMoveOver && { Move }) }
  if (!hasChanged) return { ...retained, History }
  const change: HolderChange = {
    Index: (last?.Index ?? -1) + 1,
    NodeID: holder.id,
    NodeName: holder.name,
    Reason: last === undefined ? '' : explainChange(election, last, holder),
    SinceMs: Math.min(nowMs, holder.record?.sinceMs ?? nowMs),
    RecordedAtMs: nowMs,
  }
  return { ...retained, History: [...History, change].slice(-maxHistory) }
}

/**
 * Says why the address has left its previous holder. The previous holder may be well again by the
 * time that there is a leader.
 */
function explainChange(election: Election, last: HolderChange, holder: Contender): string {
  if (election.moveTarget === holder.id) return `an operator moved it from ${last.NodeName}`
  const previous = election.nodes.find(({ id }) => id === last.NodeID)
  if (previous === undefined) return `${last.NodeName} was removed`
  if (previous.record?.isCutOff) return `${last.NodeName} was cut off from the segment`
  const isWell = election.candidates.includes(previous) && !servesMore(holder, previous)
  const isStarting = previous.record?.state === 'none' && previous.exclusion === 'no-ingress'
  return isWell || isStarting ? `${last.NodeName} was unavailable` : explainPastExclusion(previous)
}
