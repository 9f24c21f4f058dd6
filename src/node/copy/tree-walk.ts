// Lists the entries of directory trees with `find`, all trees with one launcher.
import { dataRemedies } from '#model/remedies.ts'
import { runCommands, type CopyCommand } from './commands.ts'
import { pruningTests, type TreeParts } from './exclusions.ts'
import { copyFault } from './programs.ts'

/** A folder, or a single file. */
export interface Tree {
  readonly root: string
  /** The parts that are not visited. */
  readonly excluded: TreeParts
}

/** A file of any type in a tree. */
export interface TreeEntry {
  /** As `find -type` names it. */
  readonly type: string
  readonly depth: number
  readonly inode: string
  readonly links: number
  readonly ctimeMs: number
  readonly bytes: number
  readonly allocatedBytes: number
  /** Relative to the root, one character for each byte. */
  readonly path: string
  /** All of the above, as `find` has printed it. */
  readonly line: string
}

interface WalkOptions {
  readonly signal: AbortSignal
  /** Tasks still write, so an entry may disappear. */
  readonly isLive: boolean
  /** `find`'s tests for the entries to visit. The root must pass them. */
  readonly tests?: readonly string[]
}

/** Limit on the length of a path: `PATH_MAX`, which includes the final NUL. rsync cannot copy a longer path. */
const maxPathLength = 4096

/** Most roots of one `find`, so that its job stays small enough for a launcher. */
export const maxRoots = 250

const format = String.raw`%y %d %i %n %C@ %b %s/%P\0`

/**
 * Visits the entries of the trees, each directory before its contents. A root that is a link is followed.
 *
 * @throws MeshError `volume/copy-failed`, also for a missing root, and for a path beyond `PATH_MAX`.
 */
export async function walkTrees<T extends Tree>(
  trees: readonly T[],
  { signal, isLive, tests = [] }: WalkOptions,
  visit: (entry: TreeEntry, tree: T) => void,
): Promise<void> {
  // The patterns of one tree could match in another, so a tree with excluded parts has its own `find`.
  const groups = [
    ...Map.groupBy(trees, (tree, at) =>
      tree.excluded.length > 0 ? tree : Math.floor(at / maxRoots),
    ).values(),
  ]
  const commands = groups.map((group): CopyCommand => {
    const roots = group.map(({ root }) => root)
    const pruning = group.flatMap(({ root, excluded }) => pruningTests(root, excluded))
    return {
      program: 'find',
      args: ['-H', ...roots, ...pruning, ...tests, '-printf', format],
      job: { access: 'list', read: roots },
      allowedCodes: isLive ? [1] : [],
    }
  })

  const ahead = groups.flat()
  const refused = new AbortController()
  let tree: T | undefined
  let rest = ''
  const onOutput = (text: string): void => {
    const lines = (rest + text).split('\0')
    rest = lines.pop() ?? ''
    for (const entry of lines.map(parseEntry)) {
      if (entry.path.length >= maxPathLength) return refused.abort(longPathFault(entry.path))
      if (entry.depth === 0) tree = ahead.shift()
      if (tree !== undefined) visit(entry, tree)
    }
  }
  await runCommands(commands, { signal: AbortSignal.any([signal, refused.signal]), onOutput })

  if (ahead.length > 0) {
    const what = trees.length > 1 ? 'the folder of one of the volumes' : trees[0]?.root
    throw copyFault(`cannot read ${what}`)
  }
}

function parseEntry(line: string): TreeEntry {
  const slash = line.indexOf('/')
  const [type = '', depth, inode = '', links, ctime, blocks, size] = line.slice(0, slash).split(' ')
  return {
    type,
    depth: Number(depth),
    inode,
    links: Number(links),
    ctimeMs: Number(ctime) * 1000,
    bytes: Number(size),
    allocatedBytes: Number(blocks) * 512,
    path: line.slice(slash + 1),
    line,
  }
}

const longPathFault = (path: string): Error =>
  copyFault(
    `the volume has a path of more than ${maxPathLength - 1} bytes, which begins with ${JSON.stringify(path.slice(0, 60))}`,
    dataRemedies.shortenPath,
  )
