// Warns of the settings that give a service its whole node, so that a stack file cannot hide them.
import type { ServiceSpec } from '#model/docker.ts'
import { hostPrivilegesOf, sensitivePathsOf } from '#model/host-access.ts'
import { positionOf } from '../schema/shape.ts'
import type { Diagnostics } from '../syntax/diagnostics.ts'
import type { StackService } from './stack.ts'

/** Describes what a spec may do to its node. A mount's target says where the file asks for it. */
function hostAccessOf(spec: ServiceSpec): { readonly text: string; readonly target?: string }[] {
  const mounts = (spec.TaskTemplate.ContainerSpec.Mounts ?? []).flatMap((mount) => {
    const access = mount.ReadOnly === true ? 'read' : 'read and change'
    return sensitivePathsOf(mount).map((path) => ({
      text: `the service can ${access} ${path} of its node`,
      target: mount.Target,
    }))
  })

  const privileges = hostPrivilegesOf(spec)
  const text = `the service can control its node with ${privileges.join(' and ')}`
  return privileges.length > 0 ? [...mounts, { text }] : mounts
}

/** Warns of each mount of a system folder, and of the privileges over the node, that the deployed service lacks. */
export function warnOfHostAccess(
  { written, spec }: StackService,
  current: ServiceSpec | undefined,
  diagnostics: Diagnostics,
): void {
  const known = new Set(current && hostAccessOf(current).map(({ text }) => text))
  for (const { text, target } of hostAccessOf(spec)) {
    const mount = written.volumes?.find((it) => it.target === target)
    if (!known.has(text)) diagnostics.warn(positionOf(mount ?? written), text)
  }
}
