// `meshd snapshot`: reads a manager's own snapshots without its Raft log, which may be damaged.

import { readFile } from 'node:fs/promises'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { parseUnlockKey } from '#mesh/identity/keys.ts'
import { protectedFiles } from '#mesh/node/node-state.ts'
import { AutolockDisk } from '#mesh/storage/autolock-disk.ts'
import { FsDisk } from '#mesh/storage/fs-disk.ts'
import { listSnapshotFiles, openSnapshotFile } from '#api/cluster/snapshot-history.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { lockDataDir } from '#platform/runtime/data-dir.ts'
import { saveFile } from '#platform/runtime/save-file.ts'

const failure = (reason: string): MeshError => new MeshError({ code: 'daemon/no-snapshot', reason })

/**
 * Writes the newest readable snapshot of a stopped manager to a new file.
 *
 * @returns A line for the operator.
 * @throws MeshError `daemon/no-snapshot`, or `daemon/data-dir-in-use` while the daemon runs.
 */
export async function exportSnapshot(
  dataDir: string,
  path: string,
  unlockKeyFile: string | undefined,
): Promise<string> {
  const retained = await listSnapshotFiles(new FsDisk(dataDir))
  if (retained.length === 0) throw failure(`${dataDir} has none`)

  await using scope = new AsyncDisposableStack()
  scope.use(await lockDataDir(dataDir))
  const disk = await AutolockDisk.open(new FsDisk(dataDir), protectedFiles)
  const fail = ({ message }: Error): never => {
    throw failure(message)
  }
  if (disk.isLocked) {
    const text = unlockKeyFile && (await readFile(unlockKeyFile, 'utf8').catch(fail))
    const key = parseUnlockKey(text?.trim() ?? '')
    if (key === null || !disk.unlock(key)) {
      throw failure('--unlock-key-file must have the unlock key')
    }
  }

  for (const { file, takenAtMs } of retained) {
    const content = await openSnapshotFile(disk, file)
      .load()
      .catch(() => null)
    if (content === null) continue
    try {
      saveFile(path, content, 'fail')
    } catch (error) {
      fail(error as Error)
    }
    return `Saved the state of ${formatRfc3339(takenAtMs)} to ${path}. It contains all secrets.\n`
  }
  throw failure('all are damaged, or storage.key is')
}
