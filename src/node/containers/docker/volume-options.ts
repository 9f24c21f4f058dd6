// What a node checks in the named volumes of a new container.
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Mount } from '#model/container-spec.ts'
import { namespaceLabel } from '#model/docker.ts'
import { optionsKeyOf, otherOptionsRemedy, wantedDriverOf } from '#model/volumes/options.ts'
import type { EngineVolumes } from '../engine-volumes.ts'

/**
 * Checks that each volume which exists has the driver and the options of its mount. The engine would
 * use it as it is. A mount without options accepts any volume but one that its own stack has created.
 *
 * @throws MeshError `engine/refused`, which does not show the options, because they may hold a password.
 */
export async function requireVolumeOptions(
  volumes: Pick<EngineVolumes, 'inspect'>,
  mounts: readonly Mount[],
): Promise<void> {
  for (const mount of mounts) {
    const { Type, Source, VolumeOptions } = mount
    const wanted = wantedDriverOf(mount)
    const stack = VolumeOptions?.Labels?.[namespaceLabel]
    if (Type !== 'volume' || !Source || !(wanted || stack)) continue

    const found = await volumes.inspect(Source)
    if (found === null || !(wanted || found.labels[namespaceLabel] === stack)) continue
    const present = optionsKeyOf({ Name: found.driver, Options: found.options })
    if (present === optionsKeyOf(wanted ?? {})) continue
    const reason = `volume ${Source} exists with another driver or other options than the service asks for`
    throw new MeshError({ code: 'engine/refused', reason, hint: otherOptionsRemedy(Source) })
  }
}
