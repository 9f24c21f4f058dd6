// Digests the data of a stopped service: how it differs from its copies in a restore point, or else its listing.
import { hash } from 'node:crypto'
import { join } from 'node:path'
import type { DataComparison } from '#model/docker.ts'
import { maxChangedFiles, type RestorePointRecord } from '#model/observed.ts'
import { TreeScan } from '../copy/changed-files.ts'
import {
  digestDifferences,
  digestListing,
  wasWrittenAfter,
  type ChangeQuery,
  type TreeDigest,
} from '../copy/differences.ts'
import { copyFault } from '../copy/programs.ts'
import { walkTrees } from '../copy/tree-walk.ts'
import { forAll, isUnchanged } from '../data/consistent-copy.ts'
import { findSavedCopy, readBaseline } from '../data/saved-copies.ts'
import { fileInCopy } from '../data/kept-folders.ts'
import { readOrigin } from '../volumes/volume-origin.ts'
import { openCopiedVolume, type NamedVolume, type StepContext } from './step-context.ts'

/** This node's part of a `DataComparison`. */
export interface OwnComparison extends Pick<
  DataComparison,
  'RestorePoint' | 'StoppedAtMs' | 'IsFirst'
> {
  readonly copied: readonly NamedVolume[]
  readonly listed: readonly (NamedVolume & { readonly Parts?: readonly string[] })[]
}

/** Longest path of a changed file that is reported. */
const maxPathLength = 200

const unchanged: TreeDigest = { digest: '', changed: [] }

const joinDigests = (digests: string[]): string =>
  hash('sha256', digests.sort().join()).slice(0, 20)

/**
 * @param onListing - Called when only data without a copy is left.
 * @throws MeshError `volume/copy-failed`.
 */
export async function compareData(
  { RestorePoint = '', StoppedAtMs = Infinity, IsFirst, copied, listed }: OwnComparison,
  context: StepContext,
  onListing: () => void,
): Promise<Pick<RestorePointRecord, 'digest' | 'listing' | 'changed'>> {
  const query = { sinceMs: StoppedAtMs, maxCount: maxChangedFiles }
  const changed: string[] = []
  const digestAll = async <Volume extends NamedVolume>(
    volumes: readonly Volume[],
    digestOf: (volume: Volume) => Promise<TreeDigest>,
  ): Promise<string[]> => {
    const digests: string[] = []
    await forAll(volumes, async (volume) => {
      const found = await digestOf(volume)
      if (found.digest !== '') digests.push(`${volume.ID} ${found.digest}`)
      const paths = found.changed.map((path) => Buffer.from(path, 'latin1').toString())
      changed.push(...paths.map((path) => join(volume.Name, path).slice(-maxPathLength)))
    })
    return digests
  }

  const differences = await digestAll(copied, (it) =>
    digestChanges(RestorePoint, it, query, context),
  )
  const quietSinceMs = IsFirst ? context.clock.nowMs() : Infinity
  if (IsFirst && listed.length > 0) onListing()
  const listings = await digestAll(listed, async ({ Parts: parts = [], ...volume }) => {
    const { path: root, isOwnDevice } = await openCopiedVolume(volume, context)
    if (isOwnDevice) throw copyFault(`volume ${volume.Name} is a device of its own`)
    return digestListing({ root, parts, quietSinceMs }, query, context.signal)
  })
  return {
    digest: differences.length === 0 ? '' : joinDigests(differences),
    ...(listed.length > 0 && { listing: joinDigests(listings) }),
    changed: changed.sort().slice(0, maxChangedFiles),
  }
}

async function digestChanges(
  id: string,
  volume: NamedVolume,
  query: ChangeQuery,
  context: StepContext,
): Promise<TreeDigest> {
  const { clock, signal } = context
  const { kind, paths, path: live, realPath, excluded } = await openCopiedVolume(volume, context)
  const saved = await findSavedCopy(paths, id)
  const baseline = saved && (await readBaseline(saved, clock.nowMs()))
  if (!baseline) throw copyFault(`the copy of volume ${volume.Name} is no longer there`)

  // One walk settles the usual case of a folder.
  if (kind !== 'file' && baseline.digest !== undefined) {
    const scan = new TreeScan({ root: realPath, excluded }, null)
    await walkTrees([scan], { signal, isLive: true }, (entry) => scan.add(entry))
    if (isUnchanged(scan, baseline)) return unchanged
  }

  // meshd's own exchange of an image's files is no change, because the former image gets its files back.
  const { filledAtMs = -Infinity } = (await readOrigin(live)) ?? {}
  const isRefilled = filledAtMs > ((await readOrigin(saved.data))?.filledAtMs ?? -Infinity)
  if (isRefilled && !(await wasWrittenAfter(live, filledAtMs, signal))) return unchanged

  const copy = kind === 'file' ? fileInCopy(saved.data, live) : saved.data
  return digestDifferences({ live, copy, sinceMs: baseline.sinceMs, excluded }, query, signal)
}
