// Warns of the settings that give a service its whole node, so that a stack file cannot hide them.
import type { ServiceSpec } from '#model/docker.ts'
import { hostPrivilegesOf, sensitivePathsOf } from '#model/host-access.ts'
import type { ComposeService } from '../schema/compose-file.ts'
import { positionOf } from '../schema/shape.ts'
import type { Diagnostics } from '../syntax/diagnostics.ts'

/** Adds a warning for each mount of a system folder, and for each privilege over the node. */
export function warnOfHostAccess(
  service: ComposeService,
  spec: ServiceSpec,
  diagnostics: Diagnostics,
): void {
  for (const mount of spec.TaskTemplate.ContainerSpec.Mounts ?? []) {
    const written = service.volumes?.find(({ target }) => target === mount.Target) ?? service
    const access = mount.ReadOnly === true ? 'read' : 'read and change'
    for (const path of sensitivePathsOf(mount)) {
      diagnostics.warn(positionOf(written), `the service can ${access} ${path} of its node`)
    }
  }

  const privileges = hostPrivilegesOf(spec)
  if (privileges.length > 0) {
    diagnostics.warn(
      positionOf(service),
      `the service can control its node with ${privileges.join(' and ')}`,
    )
  }
}
