// Builds a service with a new spec, as Swarm would store it.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { JobStatus, PortConfig, Service, ServiceSpec } from '#model/docker.ts'
import { keptPathsAfter } from './changed-mounts.ts'

/** A spec, with what was decided for it. */
interface SpecWrite {
  readonly spec: ServiceSpec
  /** The effective ports. */
  readonly ports: readonly PortConfig[]
  /** Undefined unless it is a job. */
  readonly jobStatus: JobStatus | undefined
}

/**
 * Returns the service after a write: with the current spec as `PreviousSpec`, and without `UpdateStatus`.
 *
 * @param current - Null for a new service.
 */
export function withSpec(
  catalog: CatalogReader,
  current: Service | null,
  { spec, ports, jobStatus }: SpecWrite,
): Service {
  const { VirtualIPs } = current?.Endpoint ?? {}
  const KeptPaths = current ? keptPathsAfter(current, spec) : []
  return {
    Spec: spec,
    ...(current && { PreviousSpec: current.Spec }),
    ...(KeptPaths.length > 0 && { KeptPaths }),
    ...(current?.IsLongRunning && { IsLongRunning: true }),
    ...(current?.IsServer && { IsServer: true }),
    Endpoint: {
      Spec: { Mode: 'vip', ...spec.EndpointSpec },
      ...(ports.length > 0 && { Ports: ports }),
      ...(VirtualIPs !== undefined && { VirtualIPs }),
    },
    SpecVersion: { Index: catalog.index + 1 },
    ...(jobStatus && { JobStatus: jobStatus }),
  }
}
