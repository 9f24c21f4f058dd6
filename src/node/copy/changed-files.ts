// Finds the files that may have changed since a copy began. Size and mtime cannot tell: a rewrite
// can keep both, even to the nanosecond. A program cannot set the ctime, so that decides.
import { createHash, hash } from 'node:crypto'
import { mkdtempDisposable, statfs, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Clock } from '#mesh/base/clock.ts'
import { temporaryPrefix } from '#platform/runtime/temporary-folders.ts'
import type { TreeParts } from './exclusions.ts'
import { syncFileSystem } from './programs.ts'
import type { CopyPass } from './rsync.ts'
import { walkTrees, type Tree, type TreeEntry } from './tree-walk.ts'

/** The state of a tree just before it was copied. */
export interface TreeBaseline {
  /** The time from which a ctime marks a file as changed. `-Infinity` if times prove nothing. */
  readonly sinceMs: number
  /** The `digestOf` each directory. The files of a renamed directory keep their ctime. */
  readonly directories: ReadonlySet<string>
}

/** Watches the wall clock until its disposal. */
export interface ClockWatch extends Disposable {
  /** Whether the wall clock has been set since the start, even if it is right again. */
  readonly wasClockSet: () => boolean
}

/** The baseline of a pre-copy, with the watch of the clock since. */
export type CopyBaseline = TreeBaseline & ClockWatch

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

/**
 * How long before the pre-copy a ctime already counts as a change. It covers file systems that
 * store whole seconds, and the kernel's coarse clock.
 */
const marginMs = 2000
/** The largest step of the wall clock after which times still count. */
export const maxClockStepMs = 500
/** How often a watch reads the clock. It can miss a step that is undone within this time. */
const clockCheckPeriodMs = 250
/**
 * Most directories that a baseline remembers. The files of further directories count as changed.
 */
const maxDirectories = 500_000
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

/** Starts to watch for steps of the wall clock, after which a ctime proves nothing. */
export function watchClock(clock: Clock): ClockWatch {
  const clockOffsetMs = clock.nowMs() - clock.monotonicMs()
  let hasStepped = false
  const wasClockSet = (): boolean => {
    hasStepped ||= Math.abs(clock.nowMs() - clock.monotonicMs() - clockOffsetMs) > maxClockStepMs
    return hasStepped
  }
  const stop = clock.every(clockCheckPeriodMs, () => void wasClockSet())
  return { wasClockSet, [Symbol.dispose]: stop }
}

/**
 * Returns the `sinceMs` of a baseline that begins now. Before the copy reads a file, the caller must flush
 * its file system, so that the next write to each mapped page sets the ctime again.
 *
 * @param paths - One on each file system of the tree.
 */
export async function beginBaseline(paths: readonly string[], clock: Clock): Promise<number> {
  for (const path of paths) if (memoryFileSystems.has((await statfs(path)).type)) return -Infinity
  return clock.nowMs() - marginMs
}

/**
 * Records the state of a tree, from which its later changes are found. Call it before the pre-copy
 * reads `root`.
 *
 * @throws MeshError `volume/copy-failed`.
 */
export async function takeBaseline(
  root: string,
  clock: Clock,
  signal: AbortSignal,
): Promise<CopyBaseline> {
  using scope = new DisposableStack()
  const { wasClockSet } = scope.use(watchClock(clock))
  const sinceMs = await beginBaseline([root], clock)
  await syncFileSystem(root, signal)

  const scan = new TreeScan({ root, excluded: [] }, null)
  await walkTrees([scan], { signal, isLive: true, tests: ['-type', 'd'] }, (it) => scan.add(it))
  return Object.assign(scope.move(), { sinceMs, wasClockSet, directories: scan.directories })
}

/** Paths for rsync's `--files-from`. A joined string would keep all of find's output alive, through its slices. */
export class PathList {
  #bytes = Buffer.alloc(0)
  #length = 0

  constructor(paths: Iterable<string> = []) {
    for (const path of paths) this.add(path)
  }

  /** The list, with a NUL after each path. */
  get bytes(): Buffer {
    return this.#bytes.subarray(0, this.#length)
  }

  /** Whether paths may have been dropped. */
  get isFull(): boolean {
    return this.#length >= maxListLength
  }

  /** @param path - Relative to the root, one character for each byte. */
  add(path: string): void {
    if (this.isFull) return
    const entry = `./${path}\0`
    const needed = this.#length + entry.length
    if (needed > this.#bytes.length) {
      this.#bytes = Buffer.concat([this.#bytes], Math.min(2 * needed, maxListLength + entry.length))
    }
    this.#length += this.#bytes.write(entry, this.#length, 'latin1')
  }
}

/** Returns 72 bits that identify a directory at its path, so that a long path takes no more memory. */
const digestOf = ({ inode, path }: TreeEntry): string =>
  hash('sha256', `${inode} ${path}`, 'buffer').toString('base64', 0, 9)

/** What a walk finds in a tree: its size and state, and the regular files that are not clearly unchanged. */
export class TreeScan implements Tree {
  readonly root: string
  readonly excluded: TreeParts
  readonly directories: Set<string> = new Set()
  /** By their paths, the changed files that are large and dense. They are in no other list. */
  readonly largeFiles: Map<string, Pick<TreeEntry, 'bytes' | 'ctimeMs'>> = new Map()
  entries = 0
  /** The space that the tree takes. */
  bytes = 0
  /** The space that the changed files take. */
  changedBytes = 0
  /** The latest ctime of an entry of any type. */
  newestMs: number = -Infinity
  readonly #baseline: TreeBaseline | null
  readonly #hash = createHash('sha256')
  readonly #dense = new PathList()
  readonly #sparse = new PathList()
  /** The directories above the current entry, and whether each is new at its path. */
  readonly #isNewAtDepth: boolean[] = []

  /** @param baseline - Without one, no file is listed. */
  constructor({ root, excluded }: Tree, baseline: TreeBaseline | null) {
    this.root = root
    this.excluded = excluded
    this.#baseline = baseline
  }

  /** A digest of the name, the inode and the ctime of each entry. Any change of the tree gives another. */
  get digest(): string {
    return this.#hash.copy().digest('base64')
  }

  add(entry: TreeEntry): void {
    const { type, depth, links, ctimeMs, bytes, allocatedBytes, path } = entry
    const ownBytes = type === 'd' ? allocatedBytes : allocatedBytes / links
    this.entries++
    this.bytes += ownBytes
    this.newestMs = Math.max(this.newestMs, ctimeMs)
    this.#hash.update(`${entry.line}\0`, 'latin1')

    if (type === 'd') {
      const digest = digestOf(entry)
      if (this.directories.size < maxDirectories) this.directories.add(digest)
      this.#isNewAtDepth[depth] = this.#baseline?.directories.has(digest) !== true
    }
    if (type !== 'f' || this.#baseline === null) return
    if (ctimeMs < this.#baseline.sinceMs && !this.#isNewAtDepth[depth - 1]) return

    this.changedBytes += ownBytes
    const isLarge = bytes >= minLargeBytes && path.length <= maxLargePathLength
    if (allocatedBytes < bytes * maxSparseDensity) this.#sparse.add(path)
    else if (!isLarge || this.largeFiles.size >= maxLargeFiles) this.#dense.add(path)
    else this.largeFiles.set(structuredClone(path), { bytes, ctimeMs })
  }

  /**
   * Returns the list of each pass that has files. If a list has overflowed, the whole tree counts as changed.
   *
   * @param largeFiles - The large files that the pass `changed` gets too.
   */
  listsOf(largeFiles: Iterable<string> = this.largeFiles.keys()): [CopyPass, Buffer][] {
    if (this.#dense.isFull || this.#sparse.isFull) return [['changed-sparse', Buffer.from('.\0')]]
    const lists: [CopyPass, Buffer][] = [
      ['changed', Buffer.concat([this.#dense.bytes, new PathList(largeFiles).bytes])],
      ['changed-sparse', this.#sparse.bytes],
    ]
    return lists.filter(([, list]) => list.length > 0)
  }
}

/** A temporary folder for rsync's lists. Disposal deletes it. */
export interface ListFolder extends AsyncDisposable {
  /** Writes a list, and returns its path. */
  write(list: Buffer): Promise<string>
}

/** Creates an empty `ListFolder`. */
export async function createListFolder(): Promise<ListFolder> {
  const folder = await mkdtempDisposable(temporaryPrefix('copy'))
  let count = 0
  return {
    async write(list) {
      const path = join(folder.path, String(count++))
      await writeFile(path, list)
      return path
    },
    [Symbol.asyncDispose]: () => folder.remove(),
  }
}

/**
 * Lists the regular files that are not clearly unchanged. Nothing may write to `root` meanwhile,
 * unless `isLive` is set and a later baseline has been taken for a further round.
 *
 * @throws MeshError `volume/copy-failed`.
 */
export async function planFinalCopy(
  root: string,
  { sinceMs, directories, wasClockSet }: CopyBaseline,
  { signal, isLive = false }: { readonly signal: AbortSignal; readonly isLive?: boolean },
): Promise<FinalCopy> {
  const baseline = { sinceMs: wasClockSet() ? -Infinity : sinceMs, directories }
  const scan = new TreeScan({ root, excluded: [] }, baseline)
  await walkTrees([scan], { signal, isLive }, (entry) => scan.add(entry))

  await using scope = new AsyncDisposableStack()
  const folder = scope.use(await createListFolder())
  const passes = new Map<CopyPass, string>()
  for (const [pass, list] of scan.listsOf()) passes.set(pass, await folder.write(list))
  return Object.assign(scope.move(), {
    passes: passes.set('rest', ''),
    largeFiles: [...scan.largeFiles.keys()],
  })
}
