import { sleep } from '#mesh/base/clock.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { ApiError, hasStatus } from '../server/api-error.ts'
import { queryFlag, type RequestContext } from '../server/request-context.ts'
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
  if (context.isManager) await leaveAsManager(context, queryFlag(request.query, 'force'))
  await context.deps.membership.leave()
  request.res.writeHead(200, { 'content-length': 0 }).end()
}

/** @throws ApiError 403 unless the request came through this node's unix socket. */
export function requireLocalCaller({ caller }: RequestContext, action: string): void {
  if (caller.kind === 'local') return
  throw new ApiError({
    status: 403,
    code: 'api/not-admitted',
    what: `a node cannot be made to ${action} from another node`,
    hint: `run the command on the node that should ${action}`,
  })
}

async function leaveAsManager(context: ApiContext, isForced: boolean): Promise<void> {
  const { self } = context.deps.node
  const remaining = remainingManagers(self, context.localView())
  if (!isForced) {
    throw new ApiError({
      status: 503,
      message: swarmRefusal(remaining),
      code: 'api/is-manager',
      what: 'You are attempting to leave the swarm on a node that is participating as a manager',
      why:
        remaining.total === 0
          ? 'it is the last manager, so all cluster state would be lost'
          : describeQuorum(remaining),
      hint:
        remaining.total === 0
          ? 'use --force to leave anyway'
          : hasQuorum(remaining)
            ? 'demote it first, or use --force to demote it and leave'
            : 'use --force to leave anyway; the swarm will have no quorum afterwards',
    })
  }
  if (hasQuorum(remaining)) await demoteSelf(context)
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
    if (!(error instanceof MeshError) && !hasStatus(error, 503)) throw error
    log.warn({ err: error }, 'demotion failed; leaving the cluster anyway')
    return
  }
  const deadlineMs = clock.monotonicMs() + demotionTimeoutMs
  while (node.role === 'manager' && clock.monotonicMs() < deadlineMs) {
    await sleep(clock, pollIntervalMs)
  }
}
