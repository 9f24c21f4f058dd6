// The ports of `mesh.http`, as services declare them and as tasks store them.
import { memoize } from '../catalog-object.ts'
import type { RoutePort } from '../docker.ts'
import { httpLabel } from '../labels/http-label.ts'
import { readLabel } from '../labels/service-labels.ts'
import type { ServiceView } from '../service.ts'

/** Returns the ports that one version of a service declares with `mesh.http`. */
export const internalPortsOf: (service: ServiceView) => readonly number[] = memoize(
  ({ labels }) => readLabel(labels, httpLabel) ?? [],
)

/** The start of `RoutePort.Name`. The key of an upstream of the edge starts with its protocol. */
const namePrefix = 'internal/'

/** Returns the entries of `Task.RoutePorts` for a service's internal ports. */
export const internalRoutePortsOf = (service: ServiceView): RoutePort[] =>
  internalPortsOf(service).map((port) => ({
    Name: `${namePrefix}${port}`,
    Protocol: 'tcp',
    TargetPort: port,
  }))

/** Whether an entry of `Task.RoutePorts` comes from `mesh.http`. */
export const isInternalRoute = ({ Name }: RoutePort): boolean => Name.startsWith(namePrefix)
