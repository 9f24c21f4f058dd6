// Finds the files that may have changed since a pre-copy began. Size and mtime cannot tell: a rewrite
// can keep both, even to the nanosecond. A program cannot set the ctime, so that decides.
import { mkdtempDisposable, statfs, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Clock } from '#mesh/base/clock.ts'
import { runCopyProgram, syncFileSystem } from './programs.ts'
import type { CopyPass } from './rsync.ts'

/** The state of a tree just before its pre-copy. */
export interface CopyBaseline {
  /** A file with an earlier ctime is unchanged. `-Infinity` if times prove nothing. */
  readonly sinceMs: number
  /** The wall clock minus the monotonic clock, which changes when the wall clock is set. */
  readonly clockOffsetMs: number
  /** `INODE PATH` of each directory. The files of a renamed directory keep their ctime. */
  readonly directories: ReadonlySet<string>
}

/** The passes that make a pre-copy exact. Disposal deletes their lists. */
export interface FinalCopy extends AsyncDisposable {
  /** In their order, each with the file that has its paths for `--files-from`, if it needs one. */
  readonly passes: ReadonlyMap<CopyPass, string>
  /** The large files of the pass `changed`, for `sendPatch`. */
  readonly largeFiles: readonly string[]
}

/** Covers file systems that store whole seconds, and the kernel's coarse clock. */
const marginMs = 2000
const maxClockStepMs = 500
/** The files of further directories count as changed. */
const maxDirectories = 500_000
/** With a longer list, the whole tree counts as changed. */
const maxListLength = 16 * 1024 * 1024
/**
 * A denser file keeps its holes in the final copy, but gets no new ones. An earlier move leaves a few
 * in most database files, and looking for more would triple the time for which tasks are stopped.
 */
const maxSparseDensity = 0.9
/** For a smaller file, the connection of a patch costs more than it saves. */
const minLargeBytes = 4 * 1024 * 1024
/** With the longest paths, their list still fits into a response. */
const maxLargeFiles = 500
const maxLargePathLength = 300
/** tmpfs and ramfs, on which a write through a mapping changes no time. */
const memoryFileSystems: ReadonlySet<number> = new Set([0x01021994, 0x858458f6])

/**
 * Call before the pre-copy reads `root`. It flushes the file system, so that the next write to each
 * mapped page sets the ctime again.
 *
 * @throws MeshError `volume/copy-failed`.
 */
export async function takeBaseline(
  root: string,
  clock: Clock,
  signal: AbortSignal,
): Promise<CopyBaseline> {
  const clockOffsetMs = clock.nowMs() - clock.monotonicMs()
  const hasTimes = !memoryFileSystems.has((await statfs(root)).type)
  const sinceMs = hasTimes ? clock.nowMs() - marginMs : -Infinity
  await syncFileSystem(root, signal)
  const directories = new Set<string>()
  // find exits with 1 if a directory disappears meanwhile.
  await walk(root, 'd', { signal, allowedCodes: [1] }, ({ inode, path }) => {
    if (directories.size < maxDirectories) directories.add(`${inode} ${path}`)
  })
  return { sinceMs, clockOffsetMs, directories }
}

/**
 * Lists the regular files that are not clearly unchanged. Nothing may write to `root` meanwhile,
 * unless `isLive` is set and a later baseline has been taken for a further round.
 *
 * @throws MeshError `volume/copy-failed`.
 */
export async function planFinalCopy(
  root: string,
  baseline: CopyBaseline,
  clock: Clock,
  { signal, isLive = false }: { readonly signal: AbortSignal; readonly isLive?: boolean },
): Promise<FinalCopy> {
  const stepMs = Math.abs(clock.nowMs() - clock.monotonicMs() - baseline.clockOffsetMs)
  const sinceMs = stepMs > maxClockStepMs ? -Infinity : baseline.sinceMs
  /** The directories above the current entry, and whether each is new at its path. */
  const isNewAtDepth: boolean[] = []
  const lists = { changed: '', 'changed-sparse': '' }
  const largeFiles: string[] = []
  await walk(
    root,
    'd,f',
    { signal, allowedCodes: isLive ? [1] : [] },
    ({ type, depth, inode, ctimeMs, bytes, isSparse, path }) => {
      const pass = isSparse ? 'changed-sparse' : 'changed'
      if (type === 'd') isNewAtDepth[depth] = !baseline.directories.has(`${inode} ${path}`)
      else if (
        lists[pass].length <= maxListLength &&
        (ctimeMs >= sinceMs || isNewAtDepth[depth - 1])
      ) {
        lists[pass] += `./${path}\0`
        const isLarge = !isSparse && bytes >= minLargeBytes && path.length <= maxLargePathLength
        if (isLarge && largeFiles.length < maxLargeFiles) largeFiles.push(path)
      }
    },
  )
  if (Object.values(lists).some(({ length }) => length > maxListLength))
    Object.assign(lists, { changed: '', 'changed-sparse': '.\0' })
  await using scope = new AsyncDisposableStack()
  const { path: folder } = scope.use(await mkdtempDisposable(join(tmpdir(), 'meshd-copy-')))
  const passes = new Map<CopyPass, string>()
  for (const pass of ['changed', 'changed-sparse'] as const) {
    if (lists[pass] === '') continue
    await writeFile(join(folder, pass), lists[pass], 'latin1')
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

/** Visits each directory before its contents. */
function walk(
  root: string,
  types: string,
  options: { readonly signal: AbortSignal; readonly allowedCodes?: readonly number[] },
  visit: (entry: TreeEntry) => void,
): Promise<void> {
  let rest = ''
  const onOutput = (text: string): void => {
    const lines = (rest + text).split('\0')
    rest = lines.pop() ?? ''
    for (const line of lines) {
      const slash = line.indexOf('/')
      const [type = '', depth, inode = '', ctime, blocks, size] = line.slice(0, slash).split(' ')
      const path = line.slice(slash + 1)
      const bytes = Number(size)
      const ctimeMs = Number(ctime) * 1000
      const isSparse = Number(blocks) * 512 < bytes * maxSparseDensity
      visit({ type, depth: Number(depth), inode, ctimeMs, bytes, isSparse, path })
    }
  }
  const format = String.raw`%y %d %i %C@ %b %s/%P\0`
  return runCopyProgram('find', [`${root}/`, '-type', types, '-printf', format], {
    ...options,
    onOutput,
  })
}
