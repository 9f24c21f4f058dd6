// Recognizes a target that has no room. Neither restic nor rclone has an exit code for that.
import { MeshError, selectRemedy } from '#mesh/base/mesh-error.ts'
import { dataRemedies } from '#model/remedies.ts'
import { knownDataRemedies } from '#model/node-errors.ts'
import { backupPhrases } from '#model/phrases.ts'

const signs = [
  // A disk.
  /no space left on device|disk quota exceeded|too big for remaining disk space/i,
  // The store of a `node:` target.
  new RegExp(backupPhrases.storeFull),
  // MinIO, Ceph and Backblaze.
  /XMinioStorageFull|minimum free (?:disk|drive) threshold|Insufficient Storage|quota ?exceeded|storage cap exceeded/i,
  // Version 3 of SFTP has no status for a full disk. OpenSSH answers such a write with this one.
  /(?:Write|ReadFrom)[^\n;]*SSH_FX_FAILURE/,
]

/** The files that restic writes on its own node. */
const localFile = /restic-temp-pack|restic-cache/

const isFull = (line: string): boolean =>
  !localFile.test(line) && signs.some((sign) => sign.test(line))

/** Returns the line of an error output which says that the target has no room, or null. */
export function findFullError(errors: string): string | null {
  return errors.split('\n').find(isFull) ?? null
}

/** Creates the error of a backup for which a target has no room. */
export const fullFault = (target: string, text: string): MeshError =>
  new MeshError({
    code: 'backup/failed',
    reason: `target ${target} is full: ${selectRemedy(text, knownDataRemedies).why}`,
    hint: dataRemedies.enlargeTarget,
  })
