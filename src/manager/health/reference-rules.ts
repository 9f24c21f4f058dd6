// What a service names although it no longer exists, where no failing task shows that.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { findUnsatisfied } from '#model/cluster/constraint.ts'
import { siteOf } from '#model/cluster/sites.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { nodesOf } from '#model/node.ts'
import { hasReplicas } from '#model/service-mode.ts'
import { servicesOf, type ServiceView } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import { findNeeded } from '#model/traffic/sleep.ts'
import type { Condition } from './condition.ts'

/**
 * Reports constraints that no node meets, of a service that has no task to wait for one: a global or a
 * sleeping service. A scheduled job is reported also while a run waits, so that its alert does not end then.
 */
export function unknownNode(catalog: CatalogReader, service: ServiceView): Finding | null {
  const { id, name, mode, mesh, template } = service
  const { constraints } = template
  const needsNode =
    hasReplicas(mode) ||
    mode.kind === 'global' ||
    (mode.kind !== 'replicated' && mesh.schedule !== null)
  if (constraints.length === 0 || !needsNode) return null
  const hasTask = tasksOfService(catalog, id).some(
    ({ isRunnable, hasEnded, node }) =>
      isRunnable && !hasEnded && (node !== null || mesh.schedule === null),
  )
  if (hasTask) return null
  if (nodesOf(catalog).some((node) => findUnsatisfied(node, constraints) === undefined)) return null
  return {
    severity: 'warning',
    what: `no node meets the constraints of service ${name}, ${constraints.join(' and ')}`,
    hint: `give a node the label with \`meshctl node update\`, or run \`meshctl service update --constraint-rm CONSTRAINT ${name}\``,
  }
}

/** Reports a service in `mesh.sleep.needs` that does not exist. */
export function unknownNeed(catalog: CatalogReader, service: ServiceView): Finding | null {
  const name = service.mesh.traffic.sleep?.needs.find((one) => !findNeeded(catalog, service, one))
  if (name === undefined) return null
  const what = `${service.name} needs ${name} to wake with it, but there is no such service`
  return { severity: 'warning', what, hint: 'correct its label mesh.sleep.needs' }
}

/** Reports a node label in `mesh.prefer` that no node has. */
export function unknownSite(catalog: CatalogReader, { name, mesh }: ServiceView): Finding | null {
  const label = mesh.siteLabel
  if (label === null || nodesOf(catalog).some((node) => siteOf(node, label) !== undefined)) {
    return null
  }
  return {
    severity: 'warning',
    what: `${name} prefers tasks by the node label ${label}, but no node has that label`,
    hint: `run \`meshctl node update --label-add ${label}=VALUE NODE\`, or correct its label mesh.prefer`,
  }
}

/**
 * Reports what a service names although it does not exist: a node for its constraints, a service
 * that it needs, or a site label. Stopped services are left out.
 */
export const danglingReferences = (catalog: CatalogReader): Condition[] =>
  servicesOf(catalog).flatMap((service) =>
    Object.entries({ node: unknownNode, need: unknownNeed, site: unknownSite }).flatMap(
      ([name, rule]) => {
        // A global service without a node is reported as unplaced.
        const isUnplaced = rule === unknownNode && service.mode.kind === 'global'
        const finding = service.mesh.isStopped || isUnplaced ? null : rule(catalog, service)
        if (finding === null) return []
        const { id, name: subject } = service
        const what = `service ${subject} refers to something that does not exist`
        return {
          ...finding,
          kind: 'reference',
          id: `${id}/${name}`,
          subject,
          what,
          why: finding.what,
        }
      },
    ),
  )
