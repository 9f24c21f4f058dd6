// Finds the files that may have changed since a pre-copy began. Size and mtime cannot tell: a rewrite
// can keep both, even to the nanosecond. A program cannot set the ctime, so that decides.
import { hash } from 'node:crypto'
import { mkdtempDisposable, statfs, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Clock } from '#mesh/base/clock.ts'
import { dataRemedies } from '#model/remedies.ts'
import { temporaryPrefix } from '#platform/runtime/temporary-folders.ts'
import { pruningTests, type TreeParts } from './exclusions.ts'
import { copyFault, listing, runCopyProgram, syncFileSystem } from './programs.ts'
import type { CopyPass } from './rsync.ts'

/** The state of a tree just before its pre-copy. It watches the clock until its disposal. */
export interface CopyBaseline extends Disposable {
  /** The time from which a ctime marks a file as changed. `-Infinity` if times prove nothing. */
  readonly sinceMs: number
  /** Whether the wall clock has been set since, even if it is right again. */
  readonly wasClockSet: () => boolean
  /** The `digestOf` each directory. The files of a renamed directory keep their ctime. */
  readonly directories: ReadonlySet<string>
}

/** The passes that make a pre-copy exact. Disposal deletes their lists. */
export interface FinalCopy extends AsyncDisposable {
  /**
   * The passes of rsync in their order, each with the file that has its paths for `--files-from`,
   * if it needs one.
   */
  readonly passes: ReadonlyMap<CopyPass, string>
  /** The large files of the pass `changed`, for `sendPatch`. */
  readonly largeFiles: readonly string[]
}

interface WalkOptions {
  readonly signal: AbortSignal
  /** The parts of the tree that are not visited. */
  readonly excluded?: TreeParts
}

/**
 * How long before the pre-copy a ctime already counts as a change. It covers file systems that
 * store whole seconds, and the kernel's coarse clock.
 */
const marginMs = 2000
const maxClockStepMs = 500
/** How often a baseline reads the clock. It can miss a step that is undone within this time. */
const clockCheckPeriodMs = 250
/**
 * Most directories that a baseline remembers. The files of further directories count as changed.
 */
const maxDirectories = 500_000
/**
 * Limit on the length of a path: `PATH_MAX`, which includes the final NUL. rsync cannot copy a
 * longer path.
 */
const maxPathLength = 4096
/** Most bytes in a list of changed paths. With a longer list, the whole tree counts as changed. */
const maxListLength = 16 * 1024 * 1024
/**
 * A file counts as sparse if less than this share of its size is allocated. A denser file keeps its
 * holes in the final copy, but gets no new ones. An earlier move leaves a few in most database
 * files, and looking for more would triple the time for which tasks are stopped.
 */
const maxSparseDensity = 0.9
/**
 * Size from which a changed file is updated by a block patch. For a smaller file, the connection of
 * a patch costs more than it saves.
 */
const minLargeBytes = 4 * 1024 * 1024
/**
 * Most files that get a block patch. With the longest paths, their list still fits into a response.
 */
const maxLargeFiles = 500
const maxLargePathLength = 300
/** The statfs(2) types of tmpfs and ramfs, on which a write through a mapping changes no time. */
const memoryFileSystems: ReadonlySet<number> = new Set([0x01021994, 0x858458f6])

/**
 * Records the state of a tree, from which its later changes are found. Call it before the pre-copy
 * reads `root`. It flushes the file system, so that the next write to each mapped page sets the
 * ctime again.
 *
 * @throws MeshError `volume/copy-failed`.
 */
export async function takeBaseline(
  root: string,
  clock: Clock,
  signal: AbortSignal,
  excluded: TreeParts = [],
): Promise<CopyBaseline> {
  const clockOffsetMs = clock.nowMs() - clock.monotonicMs()
  let hasStepped = false
  const wasClockSet = (): boolean => {
    hasStepped ||= Math.abs(clock.nowMs() - clock.monotonicMs() - clockOffsetMs) > maxClockStepMs
    return hasStepped
  }
  using scope = new DisposableStack()
  scope.defer(clock.every(clockCheckPeriodMs, () => void wasClockSet()))

  const hasTimes = !memoryFileSystems.has((await statfs(root)).type)
  const sinceMs = hasTimes ? clock.nowMs() - marginMs : -Infinity
  await syncFileSystem(root, signal)
  const directories = new Set<string>()
  // find exits with 1 if a directory disappears meanwhile.
  await walk(root, 'd', { signal, excluded, allowedCodes: [1] }, (entry) => {
    if (directories.size < maxDirectories) directories.add(digestOf(entry))
  })
  return Object.assign(scope.move(), { sinceMs, wasClockSet, directories })
}

/** Returns an empty list of paths. A joined string would keep all of find's output alive, through its slices. */
const newList = () => ({ bytes: Buffer.allocUnsafeSlow(maxListLength), length: 0 })

/** Returns 72 bits that identify a directory at its path, so that a long path takes no more memory. */
const digestOf = ({ inode, path }: TreeEntry): string =>
  hash('sha256', `${inode} ${path}`, 'buffer').toString('base64', 0, 9)

/**
 * Lists the regular files that are not clearly unchanged. Nothing may write to `root` meanwhile,
 * unless `isLive` is set and a later baseline has been taken for a further round.
 *
 * @throws MeshError `volume/copy-failed`.
 */
export async function planFinalCopy(
  root: string,
  baseline: CopyBaseline,
  { signal, excluded = [], isLive = false }: WalkOptions & { readonly isLive?: boolean },
): Promise<FinalCopy> {
  const sinceMs = baseline.wasClockSet() ? -Infinity : baseline.sinceMs

  /** The directories above the current entry, and whether each is new at its path. */
  const isNewAtDepth: boolean[] = []
  const lists = { changed: newList(), 'changed-sparse': newList() }
  const largeFiles: string[] = []
  await walk(root, 'd,f', { signal, excluded, allowedCodes: isLive ? [1] : [] }, (entry) => {
    const { type, depth, ctimeMs, bytes, isSparse, path } = entry
    if (type === 'd') isNewAtDepth[depth] = !baseline.directories.has(digestOf(entry))
    else if (ctimeMs >= sinceMs || isNewAtDepth[depth - 1]) {
      const list = lists[isSparse ? 'changed-sparse' : 'changed']
      list.length += list.bytes.write(`./${path}\0`, list.length, 'latin1')
      const isLarge = !isSparse && bytes >= minLargeBytes && path.length <= maxLargePathLength
      if (isLarge && largeFiles.length < maxLargeFiles) largeFiles.push(structuredClone(path))
    }
  })

  // If a list has overflowed, the whole tree counts as changed.
  if (Object.values(lists).some(({ length }) => length === maxListLength)) {
    lists.changed.length = 0
    lists['changed-sparse'].length = lists['changed-sparse'].bytes.write('.\0')
  }

  await using scope = new AsyncDisposableStack()
  const { path: folder } = scope.use(await mkdtempDisposable(temporaryPrefix('copy')))
  const passes = new Map<CopyPass, string>()
  for (const pass of ['changed', 'changed-sparse'] as const) {
    const { bytes, length } = lists[pass]
    if (length === 0) continue
    await writeFile(join(folder, pass), bytes.subarray(0, length))
    passes.set(pass, join(folder, pass))
  }
  return Object.assign(scope.move(), { passes: passes.set('rest', ''), largeFiles })
}

interface TreeEntry {
  readonly type: string
  readonly depth: number
  readonly inode: string
  readonly ctimeMs: number
  readonly bytes: number
  readonly isSparse: boolean
  /** Relative to the root, one character for each byte. */
  readonly path: string
}

/**
 * Walks a tree with `find`, and visits the entries of the given `types`, each directory before its
 * contents.
 *
 * @throws MeshError `volume/copy-failed`, also for a path beyond `PATH_MAX`.
 */
function walk(
  root: string,
  types: string,
  { excluded = [], ...options }: WalkOptions & { readonly allowedCodes?: readonly number[] },
  visit: (entry: TreeEntry) => void,
): Promise<void> {
  const refused = new AbortController()
  let rest = ''
  const onOutput = (text: string): void => {
    const lines = (rest + text).split('\0')
    rest = lines.pop() ?? ''
    for (const line of lines) {
      const slash = line.indexOf('/')
      const [type = '', depth, inode = '', ctime, blocks, size] = line.slice(0, slash).split(' ')
      const path = line.slice(slash + 1)
      if (path.length >= maxPathLength) return refused.abort(longPathFault(path))
      const bytes = Number(size)
      const ctimeMs = Number(ctime) * 1000
      const isSparse = Number(blocks) * 512 < bytes * maxSparseDensity
      visit({ type, depth: Number(depth), inode, ctimeMs, bytes, isSparse, path })
    }
  }

  const format = String.raw`%y %d %i %C@ %b %s/%P\0`
  const tests = [...pruningTests(root, excluded), '-type', types]
  return runCopyProgram('find', [`${root}/`, ...tests, '-printf', format], {
    ...options,
    job: listing(root),
    signal: AbortSignal.any([options.signal, refused.signal]),
    onOutput,
  })
}

const longPathFault = (path: string): Error =>
  copyFault(
    `the volume has a path of more than ${maxPathLength - 1} bytes, which begins with ${JSON.stringify(path.slice(0, 60))}`,
    dataRemedies.shortenPath,
  )
