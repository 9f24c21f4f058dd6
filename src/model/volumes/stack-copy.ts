// Which volume of a second stack, such as one for staging, corresponds to a volume of a stack.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { effectiveSpecOf, mountAt, nameForPath, projectPathLabel } from '../anonymous-volumes.ts'
import { projectFolderOf } from '../deploy-notes.ts'
import { cleanPath } from '../formats/posix-path.ts'
import { serviceByName, stackOfService } from '../service.ts'
import { usesByName, volumeMountsOf, type VolumeUse } from './users.ts'

/** A stack, and the name under which the same files are deployed again. */
export interface StackCopy {
  readonly stack: string
  readonly copy: string
}

/**
 * Returns the name that the copy has, or would get, for a volume of the stack.
 *
 * @returns Null if both stacks use the same volume, as with a fixed name or an absolute path.
 */
export function nameInCopy(catalog: CatalogReader, name: string, stacks: StackCopy): string | null {
  const uses = (usesByName(catalog).get(name) ?? []).filter(
    ({ service }) => stackOfService(service) === stacks.stack,
  )
  const [found = withPrefix(name, stacks)] = [
    ...uses.flatMap((use) => deployedName(catalog, use, stacks) ?? []),
    ...uses.flatMap((use) => derivedName(use, stacks) ?? []),
  ]
  return found === name ? null : found
}

/** Replaces the stack's name at the start of the name of a service or a volume. */
const withPrefix = (name: string, { stack, copy }: StackCopy): string =>
  name.startsWith(`${stack}_`) ? copy + name.slice(stack.length) : name

/** Returns what the same service of the deployed copy mounts at the same path. */
function deployedName(
  catalog: CatalogReader,
  { service, mount }: VolumeUse,
  stacks: StackCopy,
): string | undefined {
  const twin = serviceByName(catalog, withPrefix(service.name, stacks))
  if (twin === undefined || stackOfService(twin) !== stacks.copy || mount.isPerSlot) {
    return undefined
  }
  return volumeMountsOf(catalog, twin).find(({ target }) => target === mount.target)?.source
}

/** Returns the name in the copy of an anonymous volume, or of a folder of the project. */
function derivedName({ service, mount }: VolumeUse, stacks: StackCopy): string | undefined {
  const target = cleanPath(mount.target)
  if (mount.source === nameForPath(service.name, target)) {
    return nameForPath(withPrefix(service.name, stacks), target)
  }

  // The copy's folder is not known yet. Its deploy takes a volume of this name, from any machine.
  const relative = projectFolderOf(service.body.Spec, mount.source)
  if (relative !== undefined) return nameForPath(stacks.copy, relative)

  const { VolumeOptions } = mountAt(effectiveSpecOf(service.body).TaskTemplate, target) ?? {}
  const folder = VolumeOptions?.Labels?.[projectPathLabel]
  const isOfProject = folder !== undefined && mount.source === nameForPath(stacks.stack, folder)
  return isOfProject ? nameForPath(stacks.copy, folder) : undefined
}
