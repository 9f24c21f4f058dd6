// Saves the blobs of pushed images on a target, and brings them back in a recovery.
import { hash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { mkdtempDisposable, readdir, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { ifExists } from '#mesh/storage/fs-disk.ts'
import { snapshotsAround, unneededSnapshots } from '#model/backup/image-snapshots.ts'
import { clusterTag } from '#model/backup/retention.ts'
import type { ImageBlob } from '#model/images/image.ts'
import { blobName, type BlobStore } from '../images/blob-store.ts'
import type { ClusterBlobs } from '../images/cluster-blobs.ts'
import { backupFault } from './restic-errors.ts'
import type { Restic } from './restic.ts'

/** What to save in the folder of images. */
export interface ImageBackup {
  readonly wanted: readonly ImageBlob[]
  readonly clusterId: string
  /** The times of the target's backups of the state. Their images stay. */
  readonly statesAtMs: readonly number[]
}

/**
 * Takes a snapshot of the wanted blobs unless the newest snapshot has just those, and removes the
 * snapshots that nothing needs.
 *
 * @throws MeshError if restic fails. A blob that no manager has is left out, and `doctor` names its image.
 */
export async function saveImages(
  restic: Restic,
  blobs: Pick<ClusterBlobs, 'store' | 'locate' | 'copy'>,
  { wanted, clusterId, statesAtMs }: ImageBackup,
): Promise<void> {
  const { store } = blobs
  const located = await blobs.locate(wanted.map(({ Digest }) => Digest))
  await blobs.copy([...located.values()])
  const names = [...located.values()].map(blobName).sort()

  await restic.prepare()
  const listOwn = async () =>
    (await restic.snapshots()).filter(({ tags }) => tags.includes(clusterTag(clusterId)))
  let snapshots = await listOwn()
  const contentTag = `blobs=${hash('sha256', names.join())}`
  if (names.length > 0 && !snapshots.at(-1)?.tags.includes(contentTag)) {
    // With the whole folder as its source, restic does not read an unchanged blob again.
    const others = new Set(await readdir(store.directory)).difference(new Set(names))
    const { id, error } = await restic.backup({
      cwd: dirname(store.directory),
      paths: [basename(store.directory)],
      excludes: ['*.partial', ...others],
      tags: [clusterTag(clusterId), contentTag],
    })
    if (error !== undefined) {
      await restic.forget([id])
      throw backupFault(error)
    }
    snapshots = await listOwn()
  }

  const unneeded = unneededSnapshots(snapshots, statesAtMs)
  if (unneeded.length > 0) await restic.forget(unneeded.map(({ id }) => id))
}

const scratchPrefixOf = ({ directory }: BlobStore): string => `${directory}-restored-`

/** Deletes the scratch folders of `restoreImages` that a killed daemon has left. */
export async function removeRestoreScratch(store: BlobStore): Promise<void> {
  const parent = dirname(store.directory)
  const paths = (await readdir(parent)).map((name) => join(parent, name))
  for (const path of paths.filter((it) => it.startsWith(scratchPrefixOf(store)))) {
    await rm(path, { recursive: true, force: true })
  }
}

/**
 * Gives the store the wanted blobs that it lacks, as far as the target has them for the backup of the
 * state of `stateAtMs`. The store checks each against its digest.
 */
export async function restoreImages(
  restic: Restic,
  store: BlobStore,
  wanted: readonly ImageBlob[],
  stateAtMs: number,
): Promise<void> {
  const stored = await store.list()
  const missing = new Map(
    wanted.filter((it) => !stored.has(it.Digest)).map((it) => [blobName(it), it]),
  )
  if (missing.size === 0) return

  for (const { id } of snapshotsAround(await restic.snapshots(), stateAtMs)) {
    if (missing.size === 0) return
    await using scratch = await mkdtempDisposable(scratchPrefixOf(store))
    await restic.restoreNames(id, scratch.path, [...missing.keys()])

    const folder = join(scratch.path, basename(store.directory))
    for (const name of (await ifExists(readdir(folder))) ?? []) {
      const blob = missing.get(name)
      if (blob !== undefined) await store.write(blob, createReadStream(join(folder, name)))
      missing.delete(name)
      await rm(join(folder, name))
    }
  }
}
