import type { ServiceSpec } from '#model/docker.ts'
import { isStopped } from '#model/labels/mesh-labels.ts'
import { parseConstraint, type Constraint } from '#manager/scheduler/constraint.ts'
import { badRequest } from '../server/api-error.ts'

const requirementsOf = ({ TaskTemplate }: ServiceSpec): Constraint[] =>
  (TaskTemplate.Placement?.Constraints ?? [])
    .flatMap((text) => parseConstraint(text) ?? [])
    .filter(({ isNegated }) => !isNegated)

const volumesOf = ({ TaskTemplate }: ServiceSpec): string[] =>
  (TaskTemplate.ContainerSpec.Mounts ?? []).flatMap(({ Type, Source }) =>
    Type === 'volume' && Source ? [Source] : [],
  )

/**
 * An import constrains a stopped service to the node that has its volumes, and the stack file lacks
 * that constraint. Deploying the file would start the service on any node, with empty volumes.
 *
 * @throws ApiError 400 if one update both starts such a service and lets it run anywhere.
 */
export function checkVolumePin(current: ServiceSpec, wanted: ServiceSpec): void {
  if (!isStopped(current.Labels) || isStopped(wanted.Labels)) return
  const pin = requirementsOf(current).find(({ key }) => key === 'node.hostname')
  const volumes = volumesOf(wanted).filter((name) => volumesOf(current).includes(name))
  const selectsNodes = requirementsOf(wanted).some(
    ({ key }) => !/^node\.(?:role|platform\.)/i.test(key),
  )
  if (pin === undefined || volumes.length === 0 || selectsNodes) return
  throw badRequest(
    `service ${current.Name} could start on a node without its data`,
    `it is stopped, its volumes (${volumes.join(', ')}) are on ${pin.value}, and the new spec has no constraint for that`,
    `add the constraint node.hostname==${pin.value}, or run \`meshctl service start ${current.Name}\` first`,
  )
}
