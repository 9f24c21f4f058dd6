// What a node checks and prepares in the named volumes of a new container.
import { chmod, stat } from 'node:fs/promises'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Mount } from '#model/container-spec.ts'
import { namespaceLabel } from '#model/service.ts'
import { projectPathLabel } from '#model/anonymous-volumes.ts'
import { optionsKeyOf, otherOptionsRemedy, wantedDriverOf } from '#model/volumes/options.ts'
import { volumePaths } from '../../volumes/volume-files.ts'
import { hasData } from '../../volumes/volume-folder.ts'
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

/**
 * Lets any user of a container write to the new volumes that stand for a project's folders. Under
 * Compose the operator would prepare the folder's owner, which a deploy from elsewhere cannot.
 */
export async function openProjectVolumes(
  volumes: Pick<EngineVolumes, 'dataRoot'>,
  mounts: readonly Mount[],
): Promise<void> {
  for (const { Source = '', VolumeOptions } of mounts) {
    if (VolumeOptions?.Labels?.[projectPathLabel] === undefined) continue
    const { data } = volumePaths(await volumes.dataRoot(), Source)
    const stats = await stat(data).catch(() => null)
    const isUntouched = stats !== null && (stats.mode & 0o777) === 0o755 && !(await hasData(data))
    if (isUntouched) await chmod(data, 0o777)
  }
}
