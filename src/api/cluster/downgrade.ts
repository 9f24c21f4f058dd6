// `GET /mesh/downgrade`: what going back to the previous release would lose.
import { downgradeTarget, findDowngradeLosses } from '#model/cluster/downgrade.ts'
import { containerNodesOf } from '#model/cluster/edge-containers.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { sendJson } from '../server/request-context.ts'

/** `GET /mesh/downgrade`. It reads the node's own view, so it also works on a worker and without a quorum. */
export const reportDowngrade: ApiHandler<'GET /mesh/downgrade'> = (context, request) => {
  const view = context.localView()
  const Warnings = containerNodesOf(view.catalog)
    .filter(({ id }) => view.observed.listings?.get(id)?.omitted !== 0)
    .map(({ name }) => `node ${name} has not reported all its containers; check their labels`)
  if (!context.isManager) {
    Warnings.push('a worker knows only a part of the cluster; run the command on a manager too')
  } else if (context.deps.node.leader().leader === null) {
    Warnings.push('this manager knows no leader, so it may have missed recent changes')
  }

  sendJson(request, 200, { Version: downgradeTarget, Losses: findDowngradeLosses(view), Warnings })
}
