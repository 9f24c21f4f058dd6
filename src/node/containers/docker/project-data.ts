// Prepares the new data that stands for a project's empty folders and files. Under Compose, the operator
// would prepare them on the machine itself.
import { existsSync } from 'node:fs'
import { mkdir, mkdtempDisposable, readdir, rename, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { projectPathLabel } from '#model/anonymous-volumes.ts'
import type { Mount } from '#model/container-spec.ts'
import { parseProjectFile, projectFoldersLabel } from '#model/project-data.ts'
import { bytePathOf, unpackFiles, type ShippedEntry } from '#wire/shipped-files.ts'
import { dataFolderOf, linkProjectFolder } from '../../volumes/project-folder.ts'
import { volumePaths } from '../../volumes/volume-files.ts'
import type { EngineVolumes } from '../engine-volumes.ts'
import { setAccess, writeShipped, type IdOffsets } from '../write-shipped.ts'

const noOffsets: IdOffsets = { uid: 0, gid: 0 }

/** What a volume without `projectFoldersLabel` gets: any user of a container may write to it. */
const openFolder: ShippedEntry = { path: [], uid: 0, gid: 0, mode: 0o777 }

/** Gives the volumes that are still as the engine has created them the owner, mode and subfolders of their folder. */
export async function prepareProjectVolumes(
  volumes: Pick<EngineVolumes, 'dataRoot'>,
  mounts: readonly Mount[],
  offsets: IdOffsets = noOffsets,
): Promise<void> {
  for (const { Source = '', VolumeOptions: { Labels = {} } = {} } of mounts) {
    if (Labels[projectPathLabel] === undefined) continue
    const paths = volumePaths(await volumes.dataRoot(), Source)
    // The engine creates the volumes that have no home. A task does not need the link.
    await linkProjectFolder(paths).catch(() => {})

    const { directory } = paths
    const data = await dataFolderOf(paths)
    const stats = await stat(data).catch(() => null)
    if (stats?.uid !== offsets.uid || (stats.mode & 0o777) !== 0o755) continue
    if ((await readdir(data)).length > 0) continue

    const packed = Buffer.from(Labels[projectFoldersLabel] ?? '', 'base64')
    const entries = (await unpackFiles(packed)) ?? [openFolder]
    await setAccess(data, entries[0] ?? openFolder, offsets)
    if (entries.length === 1) continue

    // They are made beside the data, where a container that already runs cannot put a link in their way.
    await using scratch = await mkdtempDisposable(join(directory, 'folders-'))
    const made = join(scratch.path, 'data')
    await writeShipped(made, entries, offsets)
    for (const { path } of entries.filter((it) => it.path.length === 1)) {
      const within = (folder: string) => Buffer.from(bytePathOf([folder, ...path]), 'latin1')
      await rename(within(made), within(data)).catch(ignoreExisting)
    }
  }
}

/**
 * Creates the empty files that these mounts name for the first time. One that is missing from its folder
 * was deleted, so the engine is left to reject its task.
 */
export async function createProjectFiles(
  mounts: readonly Mount[],
  offsets: IdOffsets = noOffsets,
): Promise<void> {
  for (const { Type, Source = '' } of mounts) {
    const file = Type === 'bind' ? parseProjectFile(Source) : null
    if (file === null || existsSync(file.folder)) continue
    const { folder, names, ...access } = file
    const parents = names.map((_, depth) => ({
      ...openFolder,
      path: names.slice(0, depth),
      mode: 0o755,
    }))
    const entries = [...parents, { ...access, path: names, data: new Uint8Array() }]

    // The file may be open to every user, so the folders around it keep the machine's users out.
    await mkdir(dirname(folder), { recursive: true, mode: offsets.uid === 0 ? 0o700 : 0o711 })
    await using scratch = await mkdtempDisposable(`${folder}.partial-`)
    const made = join(scratch.path, 'data')
    await writeShipped(made, entries, offsets)
    await rename(made, folder).catch(ignoreExisting)
  }
}

/** Passes over the failure of a rename whose target another task has just made. */
function ignoreExisting(error: NodeJS.ErrnoException): void {
  if (error.code !== 'ENOTEMPTY' && error.code !== 'EEXIST') throw error
}
