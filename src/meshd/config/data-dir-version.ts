// The file `version` in the data directory: the newest version of meshd that has written to it.

import type { Disk } from '#mesh/base/disk.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { isOlderRelease, isTooFarApart } from '#mesh/base/version-skew.ts'
import { protectedFiles } from '#mesh/node/node-state.ts'
import { FsDisk } from '#mesh/storage/fs-disk.ts'

const path = 'version'

/** The first release whose data stays readable. The package's `preinst` has the same limit. */
const oldest = '1.1'

const readVersion = async (disk: Disk): Promise<string> =>
  new TextDecoder().decode((await disk.read(path)) ?? undefined).trim()

/**
 * Refuses the data directory of a release before `oldest`. It only reads, so it can precede the lock
 * and every other use of the directory. `lockDataDir` reports a directory that is unreadable.
 *
 * @throws MeshError `daemon/data-dir-too-old`
 */
export async function requireSupportedDataDir(dataDir: string): Promise<void> {
  const written = await readVersion(new FsDisk(dataDir)).catch(() => '')
  if (!isOlderRelease(written, oldest)) return
  throw new MeshError({ code: 'daemon/data-dir-too-old', dataDir, written, oldest })
}

/**
 * Checks that `version` can use the cluster state on `disk`, and records it. After a downgrade the
 * newer version stays on record, because its objects are still in the log.
 *
 * @param disk - Without autolock, so that the check precedes the unlock.
 * @throws MeshError `daemon/version-skew`
 */
export async function checkDataDirVersion(disk: Disk, version: string): Promise<void> {
  const written = await readVersion(disk)
  const isMember = (await disk.read(protectedFiles.anchor)) !== null
  if (isMember && isTooFarApart(written, version)) {
    const direction = isOlderRelease(written, version) ? 'upgrade' : 'downgrade'
    throw new MeshError({ code: 'daemon/version-skew', written, version, direction })
  }
  if (written === version || (isMember && isOlderRelease(version, written))) return
  // A full disk must not stop a start. The next one writes the file.
  await disk.replace(path, new TextEncoder().encode(`${version}\n`)).catch(() => {})
}
