import { sleep } from '../../../mesh/base/clock.ts'
import { MeshError } from '../../../mesh/base/mesh-error.ts'
import type { ApiContext } from '../server/api-context.ts'
import { ApiError, hasStatus } from '../server/api-error.ts'
import { queryFlag, type RequestContext } from '../server/request-context.ts'
import { describeQuorum, hasQuorum, remainingManagers, updateNodeSpec } from './node-role.ts'
import { findNode } from './nodes.ts'

const demotionTimeoutMs = 10_000
const pollIntervalMs = 100

/**
 * `POST /swarm/leave`. The response is sent first, and then the daemon stops its tasks and exits.
 *
 * @throws ApiError 403 for a remote caller, or 503 on a manager without `force`.
 */
export async function leaveSwarm(context: ApiContext, request: RequestContext): Promise<void> {
  if (request.caller.kind !== 'local') {
    throw new ApiError({
      status: 403,
      code: 'api/not-admitted',
      what: 'a node cannot be made to leave from another node',
      hint: 'run the command on the node that should leave',
    })
  }
  if (context.isManager) await leaveAsManager(context, queryFlag(request.query, 'force'))
  request.res.once('close', () => context.deps.leave())
  request.res.writeHead(200, { 'content-length': 0, connection: 'close' }).end()
}

async function leaveAsManager(context: ApiContext, isForced: boolean): Promise<void> {
  const { self } = context.deps.node
  const remaining = remainingManagers(self, context.localView())
  if (!isForced) {
    throw new ApiError({
      status: 503,
      code: 'api/is-manager',
      what: 'this node is a manager, and leaving would remove its vote from the quorum',
      why:
        remaining.total === 0
          ? 'it is the last manager, so all cluster state would be lost'
          : describeQuorum(remaining),
      hint: hasQuorum(remaining)
        ? 'demote it first, or use --force to demote it and leave'
        : 'use --force to leave anyway; the swarm will have no quorum afterwards',
    })
  }
  if (hasQuorum(remaining)) await demoteSelf(context)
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
