// During an upgrade, any manager may become the leader. One that is too old for an object would
// start its tasks without their networks or files, or run a job as a service.
import type { ServiceSpec } from '#model/docker.ts'
import { isJob } from '#model/jobs/job.ts'
import { managersOf, nodesOf, type NodeView } from '#model/node.ts'
import { isOutdated, type ClusterView } from '#model/observed.ts'
import { isStopped } from '#model/labels/mesh-labels.ts'
import { referencesOf } from '#model/secrets/data-reference.ts'
import { conflict } from './api-error.ts'

/**
 * Refuses a write that managers of version 0.2 would mishandle. A manager that is down is not known
 * to be one.
 *
 * @param feature - What the write needs, in the plural: `networks`.
 * @throws ApiError 409 that names these managers.
 */
export function requireUpgradedManagers({ catalog, observed }: ClusterView, feature: string): void {
  const outdated = managersOf(catalog).filter(({ id }) => isOutdated(observed.nodes.get(id)))
  refuseIfAny(outdated, feature)
}

function refuseIfAny(outdated: readonly NodeView[], feature: string): void {
  if (outdated.length === 0) return
  throw conflict(
    `the cluster cannot use ${feature} yet`,
    `these managers run a version of meshd without them: ${outdated.map(({ name }) => name).join(', ')}`,
    'upgrade all managers first',
  )
}

/** Refuses a service that uses a feature which a manager's version lacks. */
export function requireManagersFor(
  { Mode, Labels, TaskTemplate }: ServiceSpec,
  view: ClusterView,
): void {
  if (isStopped(Labels)) requireManagersOf04(view, 'stopped services')
  if (isJob(Mode)) requireUpgradedManagers(view, 'jobs')
  if (TaskTemplate.Networks?.length) requireUpgradedManagers(view, 'networks')
  if (referencesOf(TaskTemplate.ContainerSpec).length > 0) {
    requireUpgradedManagers(view, 'secrets or configs')
  }
}

/** The nodes that report version 0.3 or earlier. */
export const nodesWithoutEdge = ({ catalog, observed }: ClusterView): NodeView[] =>
  nodesOf(catalog).filter(({ id }) => {
    const record = observed.nodes.get(id)
    return record !== undefined && record.hasEdge !== true
  })

/**
 * Refuses a write for the edge while a manager has version 0.3 or earlier. As the leader it would
 * create tasks without their route ports, and it would hide the edge from its workers.
 *
 * @throws ApiError 409 that names these managers.
 */
export function requireManagersWithEdge(view: ClusterView): void {
  requireManagersOf04(view, 'routes and certificates')
}

/** Like `requireUpgradedManagers`, for a feature of version 0.4. */
export function requireManagersOf04(view: ClusterView, feature: string): void {
  refuseIfAny(
    nodesWithoutEdge(view).filter(({ role }) => role === 'manager'),
    feature,
  )
}
