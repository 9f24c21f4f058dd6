// The copies of one volume that restore points have, in `restore-point` of the volume's directory.
//
// A copy is a folder with `data`, `state.json` and `baseline.json`. The first is `restore-point` itself, and
// later ones are numbered folders in it. Restore points share a copy while the volume does not change, and
// a later copy shares the unchanged files of its predecessor by hard links.
import { mkdir, readdir, readFile, realpath, rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { z } from 'zod'
import { parseJsonObject } from '#mesh/base/json.ts'
import type { CopyCommand } from '../copy/commands.ts'
import { exists, replaceFile, syncFolder, unlessMissing } from '../volumes/volume-files.ts'
import type { VolumePaths } from '../volumes/volume-files.ts'
import { FolderCopy, type PlaceBaseline } from './folder-copy.ts'
import type { Place } from './place.ts'

const stateSchema = z.object({
  /** The first `RestorePoint.Id` for which the copy is finished. From then on, no file of it changes. */
  finishedFor: z.string().optional(),
  /** The later restore points that have found the volume unchanged. */
  alsoFor: z.array(z.string()).optional(),
  /** The `RestorePoint.Id` whose data the volume has got back. */
  installedFor: z.string().optional(),
  /** The boot in which the copy is being changed. A later boot may have lost some of that. */
  changingInBoot: z.string().optional(),
})

const baselineSchema = z.object({
  sinceMs: z.number().nullable(),
  directories: z.array(z.string()),
  digest: z.string().optional(),
  freshAtMs: z.number().optional(),
})

/** What a copy is good for. */
export type CopyState = z.infer<typeof stateSchema>

/** One copy of a volume on the disk. */
export interface SavedCopy {
  readonly number: number
  readonly directory: string
  /** The folder with the files. A rollback may have renamed it. */
  readonly data: string
  readonly state: CopyState
}

/** Returns the folder that has all copies of a volume. */
export const savedCopiesRoot = ({ directory }: VolumePaths): string =>
  join(directory, 'restore-point')

const readJson = async (path: string): Promise<unknown> =>
  parseJsonObject(await readFile(path, 'utf8').catch(unlessMissing('')))

let bootId: Promise<string> | undefined
const readBootId = (): Promise<string> =>
  (bootId ??= readFile('/proc/sys/kernel/random/boot_id', 'utf8'))

function copyAt(paths: VolumePaths, number: number, state: CopyState = {}): SavedCopy {
  const directory = join(savedCopiesRoot(paths), number === 0 ? '' : String(number))
  return { number, directory, data: join(directory, 'data'), state }
}

/** Lists the copies of a volume, the newest first. */
async function listSavedCopies(paths: VolumePaths): Promise<SavedCopy[]> {
  const names = await readdir(savedCopiesRoot(paths)).catch(unlessMissing([]))
  const numbers = new Set(names.map((name) => (/^\d+$/.test(name) ? Number(name) : 0)))
  const read = async (number: number): Promise<SavedCopy> => {
    const stored = await readJson(join(copyAt(paths, number).directory, 'state.json'))
    return copyAt(paths, number, stateSchema.safeParse(stored).data)
  }
  return Promise.all([...numbers].toSorted((left, right) => right - left).map(read))
}

/** Lists the restore points for which a copy is finished. */
export const pointsOf = ({ state: { finishedFor, alsoFor = [] } }: SavedCopy): string[] =>
  finishedFor === undefined ? [] : [finishedFor, ...alsoFor]

/** Finds the copy of a restore point. After a rollback to that, it may have no `data`. */
export async function findSavedCopy(
  paths: VolumePaths,
  id: string,
): Promise<SavedCopy | undefined> {
  const copies = await listSavedCopies(paths)
  return copies.find((copy) => pointsOf(copy).includes(id) || copy.state.installedFor === id)
}

/** Returns the folder with the files of a restore point, or null if the volume has none. */
export async function findSavedData(paths: VolumePaths, id: string): Promise<string | null> {
  const copy = await findSavedCopy(paths, id)
  return copy && pointsOf(copy).includes(id) && (await exists(copy.data)) ? copy.data : null
}

/** Replaces the state of a copy, and flushes it. */
export const writeCopyState = ({ directory }: SavedCopy, state: CopyState): Promise<void> =>
  replaceFile(join(directory, 'state.json'), JSON.stringify(state))

/** Reads the baseline up to which a copy is right. Returns null if nothing of it is. */
export async function readBaseline(copy: SavedCopy, nowMs: number): Promise<PlaceBaseline | null> {
  const { changingInBoot } = copy.state
  const isLost = changingInBoot !== undefined && changingInBoot !== (await readBootId())
  if (isLost || !(await exists(copy.data))) return null

  const saved = baselineSchema.safeParse(await readJson(join(copy.directory, 'baseline.json'))).data
  if (saved === undefined) return null
  const sinceMs = saved.sinceMs ?? -Infinity
  return {
    // The clock may have been set back since.
    sinceMs: sinceMs <= nowMs ? sinceMs : -Infinity,
    directories: new Set(saved.directories),
    digest: changingInBoot === undefined ? saved.digest : undefined,
    freshAtMs: saved.freshAtMs ?? saved.sinceMs ?? 0,
  }
}

/**
 * Gives up the copies of a volume that none of these restore points has.
 *
 * @returns The paths that the caller must then delete.
 */
export async function discardSavedCopies(
  paths: VolumePaths,
  retainedIds: ReadonlySet<string>,
): Promise<string[]> {
  const copies = await listSavedCopies(paths)
  const isRetained = (copy: SavedCopy): boolean =>
    [...pointsOf(copy), copy.state.installedFor ?? ''].some((id) => retainedIds.has(id))
  const unused = copies.filter((copy) => !isRetained(copy))

  // The states go first, so that no backup takes the rest for the whole, and no copy builds on it.
  for (const { directory } of unused) {
    for (const name of ['state.json', 'baseline.json']) {
      await rm(join(directory, name), { force: true })
    }
    await syncFolder(directory)
  }
  if (unused.length === copies.length) return [savedCopiesRoot(paths)]

  const trees = []
  for (const { number, directory } of unused) {
    const names = number === 0 ? (await readdir(directory)).filter((it) => !/^\d+$/.test(it)) : ['']
    trees.push(...names.map((name) => join(directory, name)))
  }
  return trees
}

interface PointCopyOptions {
  /** The other restore points whose copies must stay as they are. */
  readonly retainedIds: ReadonlySet<string>
  readonly nowMs: number
}

/** The copy for a new restore point. It is the newest usable copy of the volume, until that has to change. */
export class PointCopy extends FolderCopy {
  override readonly isDurable = true
  #saved: SavedCopy
  /** The retained restore points that have `#saved`. */
  #sharers: readonly string[]
  #isChanging = false
  /** The number for a further copy. */
  readonly #nextNumber: number

  private constructor(
    place: Place,
    saved: SavedCopy,
    retainedIds: ReadonlySet<string>,
    nextNumber: number,
  ) {
    super(place, saved.data)
    this.#saved = saved
    this.#sharers = pointsOf(saved).filter((id) => retainedIds.has(id))
    this.#nextNumber = nextNumber
  }

  /** Reads the state of a place's copies. It changes nothing. */
  static async open(place: Place, { retainedIds, nowMs }: PointCopyOptions): Promise<PointCopy> {
    const all = await listSavedCopies(place.paths)
    const [newest = copyAt(place.paths, 0)] = all
    const copyOf = (saved: SavedCopy) => new PointCopy(place, saved, retainedIds, newest.number + 1)
    for (const saved of all) {
      const baseline = await readBaseline(saved, nowMs)
      if (baseline !== null) return Object.assign(copyOf(saved), { baseline })
    }
    return copyOf(newest)
  }

  override async beginChange(signal: AbortSignal): Promise<CopyCommand[]> {
    if (this.#isChanging) return super.beginChange(signal)

    const shared = this.#sharers.length > 0 ? this.#saved : null
    if (shared !== null) {
      this.#saved = copyAt(this.place.paths, this.#nextNumber)
      this.#sharers = []
      this.folder = this.#saved.data
    }
    const { directory } = this.#saved
    if (await mkdir(directory, { recursive: true, mode: 0o700 })) {
      await syncFolder(dirname(directory))
    }
    if (this.baseline === null) await rm(join(directory, 'baseline.json'), { force: true })
    await writeCopyState(this.#saved, { changingInBoot: await readBootId() })
    this.#isChanging = true

    await super.beginChange(signal)
    const isBuiltOn = shared !== null && this.baseline !== null && this.place.kind !== 'file'
    return isBuiltOn ? linkingCommands(await realpath(shared.data), this.folder) : []
  }

  override async endChange(baseline: PlaceBaseline): Promise<void> {
    const text = JSON.stringify({ ...baseline, directories: [...baseline.directories] })
    await replaceFile(join(this.#saved.directory, 'baseline.json'), text)
    await writeCopyState(this.#saved, {})
    this.#isChanging = false
    await super.endChange(baseline)
  }

  /** Gives a copy that is exact and flushed to a restore point, from when on it counts. */
  markFinished(id: string): Promise<void> {
    const [finishedFor, ...alsoFor] = [...this.#sharers, id]
    return writeCopyState(this.#saved, { finishedFor, ...(alsoFor.length > 0 && { alsoFor }) })
  }
}

/**
 * Returns the commands that fill an empty copy with hard links to the regular files of another. Other files
 * are left to the next pass of rsync, which would change the owner of a shared one in place.
 */
function linkingCommands(from: string, to: string): CopyCommand[] {
  // A link cannot cross the launcher's mounts, so both folders are in one.
  const job = { access: 'copy', write: [dirname(dirname(to))] } as const
  return [
    { program: 'cp', args: ['--archive', '--link', `${from}/.`, to], job },
    { program: 'find', args: [to, '!', '-type', 'd,f', '-delete'], job },
  ]
}
