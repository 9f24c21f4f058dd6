import { sleep } from '#mesh/base/clock.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { isOnSharedStorage, volumesOf } from '#model/volumes/volume.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { ApiError } from '../server/api-error.ts'
import { queryFlag, sendUpdated, type RequestContext } from '../server/request-context.ts'
import {
  describeQuorum,
  hasQuorum,
  remainingManagers,
  type RemainingManagers,
  updateNodeSpec,
} from './node-role.ts'
import { findNode } from './nodes.ts'

const demotionTimeoutMs = 10_000
const pollIntervalMs = 100

/**
 * `POST /swarm/leave`. As in Swarm, the response follows the removal of the node's tasks and state.
 *
 * @throws ApiError 403 for a remote caller, or 503 on a manager without `force`.
 */
export const leaveSwarm: ApiHandler<'POST /swarm/leave'> = async (context, request) => {
  requireLocalCaller(request, 'leave')
  const warnings = volumeWarnings(context)
  if (context.isManager) await leaveAsManager(context, queryFlag(request.query, 'force'), warnings)
  // Docker's clients ignore the body.
  for (const warning of warnings) context.deps.log.warn({}, warning)
  await context.deps.membership.leave()
  sendUpdated(request, warnings)
}

/** Names the volumes whose home is this node. After a move, the operator may expect them elsewhere. */
function volumeWarnings(context: ApiContext): string[] {
  const names = volumesOf(context.localView().catalog)
    .filter(({ home, body }) => home === context.deps.node.self && !isOnSharedStorage(body))
    .map(({ name }) => name)
  if (names.length === 0) return []
  return [
    `only this machine has the current data of volume ${names.join(', ')}; the data stays in its engine, so a service that needs it must run here`,
  ]
}

/**
 * Checks that the request came through this node's unix socket.
 *
 * @throws ApiError 403 otherwise.
 */
export function requireLocalCaller({ caller }: RequestContext, action: string): void {
  if (caller.kind === 'local') return
  throw new ApiError({
    status: 403,
    code: 'api/not-admitted',
    what: `a node cannot be made to ${action} from another node`,
    hint: `run the command on the node that should ${action}`,
  })
}

async function leaveAsManager(
  context: ApiContext,
  isForced: boolean,
  warnings: readonly string[],
): Promise<void> {
  const { self } = context.deps.node
  const remaining = remainingManagers(self, context.localView())
  if (!isForced) {
    const why =
      remaining.total === 0
        ? 'it is the last manager, so all cluster state would be lost'
        : describeQuorum(remaining)
    throw new ApiError({
      status: 503,
      message: swarmRefusal(remaining),
      code: 'api/is-manager',
      what: 'You are attempting to leave the swarm on a node that is participating as a manager',
      why: [why, ...warnings].join('; '),
      hint: leaveHint(remaining),
    })
  }
  if (hasQuorum(remaining)) await demoteSelf(context)
}

function leaveHint(remaining: RemainingManagers): string {
  if (remaining.total === 0) return 'use --force to leave anyway'
  if (hasQuorum(remaining)) return 'demote it first, or use --force to demote it and leave'
  return 'use --force to leave anyway; the swarm will have no quorum afterwards'
}

function swarmRefusal(remaining: RemainingManagers): string {
  const start =
    'You are attempting to leave the swarm on a node that is participating as a manager. '
  if (remaining.total === 0) {
    return `${start}Removing the last manager erases all current state of the swarm. Use \`--force\` to ignore this message. `
  }
  const left = remaining.reachable.length
  const all = remaining.total + 1
  const loss = `Removing this node leaves ${left} managers out of ${all}. Without a Raft quorum your swarm will be inaccessible. `
  return `${start}${left > all / 2 ? '' : loss}The only way to restore a swarm that has lost consensus is to reinitialize it with \`--force-new-cluster\`. Use \`--force\` to suppress this message.`
}

/** Leaves the Raft group, so that the quorum no longer counts this node. Failure is not fatal. */
async function demoteSelf(context: ApiContext): Promise<void> {
  const { node, clock, log } = context.deps
  try {
    const self = findNode(await context.linearizableView(), 'self', node.self)
    await updateNodeSpec(context, self, { ...self.body.Spec, Role: 'worker' })
  } catch (error) {
    // The demotion is refused if the other managers have left meanwhile.
    if (!(error instanceof MeshError || error instanceof ApiError)) throw error
    log.warn({ err: error }, 'demotion failed; leaving the cluster anyway')
    return
  }
  const deadlineMs = clock.monotonicMs() + demotionTimeoutMs
  while (node.role === 'manager' && clock.monotonicMs() < deadlineMs) {
    await sleep(clock, pollIntervalMs)
  }
}
