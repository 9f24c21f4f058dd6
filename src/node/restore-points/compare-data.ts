// Tells whether the data of a stopped service differs from its copies in a restore point.
import { hash } from 'node:crypto'
import type { CopiedVolume } from '#model/volumes/restore-point.ts'
import { TreeScan } from '../copy/changed-files.ts'
import { digestDifferences, wasWrittenAfter } from '../copy/differences.ts'
import { copyFault } from '../copy/programs.ts'
import { walkTrees } from '../copy/tree-walk.ts'
import { forAll, isUnchanged } from '../data/consistent-copy.ts'
import { findSavedCopy, readBaseline } from '../data/saved-copies.ts'
import { fileInCopy } from '../data/kept-folders.ts'
import { readOrigin } from '../volumes/volume-origin.ts'
import { openCopiedVolume, type StepContext } from './step-context.ts'

/**
 * Returns a digest of how volumes differ from their copies, which is empty if none does.
 *
 * @param id - That of the restore point.
 * @throws MeshError `volume/copy-failed`.
 */
export async function compareData(
  id: string,
  volumes: readonly CopiedVolume[],
  context: StepContext,
): Promise<string> {
  const digests: string[] = []
  await forAll(volumes, async (volume) => {
    const digest = await digestChanges(id, volume, context)
    if (digest !== '') digests.push(`${volume.ID} ${digest}`)
  })
  return digests.length === 0 ? '' : hash('sha256', digests.sort().join()).slice(0, 20)
}

async function digestChanges(
  id: string,
  volume: CopiedVolume,
  context: StepContext,
): Promise<string> {
  const { clock, signal } = context
  const { kind, paths, path: live, realPath, excluded } = await openCopiedVolume(volume, context)
  const saved = await findSavedCopy(paths, id)
  const baseline = saved && (await readBaseline(saved, clock.nowMs()))
  if (!baseline) throw copyFault(`the copy of volume ${volume.Name} is no longer there`)

  // One walk settles the usual case of a folder.
  if (kind !== 'file' && baseline.digest !== undefined) {
    const scan = new TreeScan({ root: realPath, excluded }, null)
    await walkTrees([scan], { signal, isLive: true }, (entry) => scan.add(entry))
    if (isUnchanged(scan, baseline)) return ''
  }

  // meshd's own exchange of an image's files is no change, because the former image gets its files back.
  const { filledAtMs = -Infinity } = (await readOrigin(live)) ?? {}
  const isRefilled = filledAtMs > ((await readOrigin(saved.data))?.filledAtMs ?? -Infinity)
  if (isRefilled && !(await wasWrittenAfter(live, filledAtMs, signal))) return ''

  const copy = kind === 'file' ? fileInCopy(saved.data, live) : saved.data
  return digestDifferences({ live, copy, sinceMs: baseline.sinceMs, excluded }, signal)
}
