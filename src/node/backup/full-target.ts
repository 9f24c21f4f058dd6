// Recognizes a target that has no room. Neither restic nor rclone has an exit code for that.
// restic may see only a 403, so rclone's own errors count too. See
// `test/findings/rclone-serve-restic-full-disk.sh`.
import { MeshError, describeFault, isFault } from '#mesh/base/mesh-error.ts'

const signs = [
  // A disk.
  /no space left on device|disk quota exceeded|too big for remaining disk space/i,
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

/** Creates the error with which a store or a manager refuses more data. */
export const noRoomFault = (reason: string): MeshError =>
  new MeshError({ code: 'backup/full', reason })

/** Whether an error shows that the target has no room, by its code or by the output that it quotes. */
export const isTargetFull = (error: unknown): boolean =>
  isFault(error, 'backup/full') || findFullError(describeFault(error)) !== null
