// The file `version` in the data directory: the newest version of meshd that has written to it.

import type { Disk } from '#mesh/base/disk.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { isOlderRelease, isTooFarApart } from '#mesh/base/version-skew.ts'
import { protectedFiles } from '#mesh/node/node-state.ts'

const path = 'version'

/**
 * Checks that the cluster state on `disk` is not too new for `version`, and records it. The data of
 * every earlier release opens. After a downgrade the newer version stays on record, because its
 * objects are still in the log.
 *
 * @param disk - Without autolock, so that the check precedes the unlock.
 * @throws MeshError `daemon/version-skew`
 */
export async function checkDataDirVersion(disk: Disk, version: string): Promise<void> {
  const written = new TextDecoder().decode((await disk.read(path)) ?? undefined).trim()
  const isMember = (await disk.read(protectedFiles.anchor)) !== null
  const isDowngrade = isMember && isOlderRelease(version, written)
  if (isDowngrade && isTooFarApart(written, version)) {
    throw new MeshError({ code: 'daemon/version-skew', written, version })
  }
  if (written === version || isDowngrade) return
  // A full disk must not stop a start. The next one writes the file.
  await disk.replace(path, new TextEncoder().encode(`${version}\n`)).catch(() => {})
}
