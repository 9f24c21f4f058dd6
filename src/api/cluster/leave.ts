import { MeshError } from '#mesh/base/mesh-error.ts'
import { nodeById } from '#model/node.ts'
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
  waitForRoleChange,
  waitForVoters,
} from './node-role.ts'
import { findNode } from './nodes.ts'

/**
 * `POST /swarm/leave`. As in Swarm, the response follows the removal of the node's tasks and state.
 *
 * @throws ApiError 403 for a remote caller, or 503 on a manager without `force`.
 */
export const leaveSwarm: ApiHandler<'POST /swarm/leave'> = async (context, request) => {
  requireLocalCaller(request, 'leave')
  const warnings = volumeWarnings(context)
  // The state of a cluster that was recovered elsewhere is no loss.
  if (context.isManager && context.deps.succession.statement === null) {
    await leaveAsManager(context, queryFlag(request.query, 'force'), warnings)
  }
  // Docker's clients ignore the body.
  for (const warning of warnings) context.deps.log.warn({}, warning)
  await context.deps.membership.leave()
  sendUpdated(request, warnings)
}

/** Names the volumes whose home is this node. After a move, the operator may expect them elsewhere. */
function volumeWarnings(context: ApiContext): string[] {
  if (context.deps.succession.statement !== null) return []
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
  if (isForced) await waitForVoters(context, self)
  else if (await isDemoted(context)) return finishDemotion(context)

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

/** Whether the catalog calls this manager a worker. Another manager may just have written that. */
async function isDemoted(context: ApiContext): Promise<boolean> {
  const { node } = context.deps
  const isWorker = () => nodeById(context.localView().catalog, node.self)?.role === 'worker'
  if (isWorker() || node.leader().leader === null) return isWorker()
  await node.barrier().catch((error: unknown) => {
    if (!(error instanceof MeshError)) throw error
  })
  return isWorker()
}

/**
 * Waits until this demoted manager has become a worker.
 *
 * @throws ApiError 503 if it is still a manager after the wait.
 */
async function finishDemotion(context: ApiContext): Promise<void> {
  const isManager = (): boolean => context.deps.node.role === 'manager'
  await waitForRoleChange(context, isManager)
  if (!isManager()) return
  throw new ApiError({
    status: 503,
    code: 'api/is-manager',
    what: 'this node cannot leave yet, because its demotion is still under way',
    why: 'it keeps its vote until the other managers have a quorum without it',
    hint: 'try again in a moment; `meshctl node ls` on another manager shows which are unreachable',
  })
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
  const { node, log } = context.deps
  try {
    const self = findNode(await context.linearizableView(), 'self', node.self)
    await updateNodeSpec(context, self, { ...self.body.Spec, Role: 'worker' })
  } catch (error) {
    // The demotion is refused if the other managers have left meanwhile.
    if (!(error instanceof MeshError || error instanceof ApiError)) throw error
    log.warn({ err: error }, 'demotion failed; leaving the cluster anyway')
    return
  }
  await waitForRoleChange(context, () => node.role === 'manager')
}
