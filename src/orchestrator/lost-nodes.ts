import type { NodeId } from '../../mesh/base/ids.ts'
import type { NodeView } from '../model/node.ts'
import { isPresent, presenceOf, type Observed } from '../model/observed.ts'
import type { ChangeSet } from './change-set.ts'
import type { LeaderState } from './leader-state.ts'
import type { NextDeadline } from './next-deadline.ts'
import { findNodeFaults, unhealthyTimeoutMs } from './node-health.ts'

/** A dead node's tasks move this long after its death was seen: two more probes of it failed. */
const deadPatienceMs = 2_000
/** Its daemon is gone, but its tasks serve on; or it said goodbye and means to come back. */
const orderlyPatienceMs = 30_000
/** No rumour of it since we lead: the whole cluster may just be starting. */
export const unseenPatienceMs = 10_000
const budgetPeriodMs = 60_000

export interface LostNodes {
  readonly lost: ReadonlySet<NodeId>
  readonly memory: LeaderState
}

/**
 * Finds the nodes whose tasks have to run elsewhere: absent ones, and live ones that stay unhealthy.
 * At most a quarter of the nodes a minute: when many seem to fail at once, the leader's view is the
 * likelier fault, and restarting everything would make it worse.
 */
export function findLostNodes(
  sheet: ChangeSet,
  observed: Observed,
  { memory, wake }: { readonly memory: LeaderState; readonly wake: NextDeadline },
): LostNodes {
  const { nowMs } = sheet
  const nodes = sheet.nodes()
  const absent = absentSince(nodes, observed, { memory, nowMs })
  const faults = findNodeFaults(observed)
  // A fault outlasts a restart of the daemon: only a live node without one resets its timer.
  const unhealthy = new Map(
    nodes.flatMap(({ id }) => {
      const sinceMs = memory.unhealthySinceMs.get(id)
      const isUnhealthy = faults.has(id) || (absent.has(id) && sinceMs !== undefined)
      return isUnhealthy ? [[id, sinceMs ?? nowMs] as const] : []
    }),
  )
  const failing = new Map([...unhealthy, ...absent])
  const givenUp = new Set([...memory.givenUp].filter((node) => failing.has(node)))
  const recent = memory.givenUpAtMs.filter((atMs) => nowMs - atMs < budgetPeriodMs)
  const busy = busyNodes(sheet)
  const lost = new Set(givenUp)
  const budget = Math.max(1, Math.floor(nodes.length / 4))
  for (const [node, sinceMs] of inOrderOfDeath(failing)) {
    if (givenUp.has(node)) continue
    const dueAtMs = sinceMs + (absent.has(node) ? patienceMs(observed, node) : unhealthyTimeoutMs)
    if (nowMs < dueAtMs) {
      wake.noLaterThan(dueAtMs)
    } else if (!busy.has(node)) {
      lost.add(node)
    } else if (recent.length < budget) {
      lost.add(node)
      givenUp.add(node)
      recent.push(nowMs)
    } else {
      wake.noLaterThan((recent[0] ?? nowMs) + budgetPeriodMs)
    }
  }
  const since = { absentSinceMs: absent, unhealthySinceMs: unhealthy }
  return { lost, memory: { ...memory, ...since, givenUp, givenUpAtMs: recent } }
}

function absentSince(
  nodes: readonly NodeView[],
  observed: Observed,
  { memory, nowMs }: { readonly memory: LeaderState; readonly nowMs: number },
): Map<NodeId, number> {
  const absent = nodes.filter((node) => !isPresent(presenceOf(observed, node.id)))
  return new Map(absent.map((node) => [node.id, memory.absentSinceMs.get(node.id) ?? nowMs]))
}

function patienceMs(observed: Observed, node: NodeId): number {
  const presence = presenceOf(observed, node)
  if (presence === 'left' || observed.dataPath.get(node) === true) return orderlyPatienceMs
  return presence === 'unseen' ? unseenPatienceMs : deadPatienceMs
}

/** Nodes that are meant to run something. */
function busyNodes(sheet: ChangeSet): Set<NodeId> {
  const wanted = sheet.tasks().filter((task) => task.isRunnable)
  return new Set(wanted.flatMap((task) => task.node ?? []))
}

const inOrderOfDeath = (absent: ReadonlyMap<NodeId, number>): [NodeId, number][] =>
  [...absent].sort(([, left], [, right]) => left - right)
