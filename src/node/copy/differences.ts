// Digests a tree: how it differs from a copy of it in names and contents, or without a copy its listing. Owners and
// modes do not count.
import { hash, randomUUID } from 'node:crypto'
import { mkdtempDisposable, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { temporaryPrefix } from '#platform/runtime/temporary-folders.ts'
import { literalPattern, pruningTests, type TreeParts } from './exclusions.ts'
import { copyFault, listing, runCopyProgram } from './programs.ts'

/** A folder or a file, and its copy. */
export interface CopiedTree {
  readonly live: string
  readonly copy: string
  /** A file with an earlier ctime, and with the mtime of its copy, has the content of its copy. */
  readonly sinceMs: number
  readonly excluded: TreeParts
}

interface ListedEntry {
  /** The type, and the size of a file or the target of a link. */
  readonly shape: string
  readonly mtime: string
  readonly ctimeMs: number
}

/** The state of a tree. Equal digests of two times mean that it has not changed in between. */
export interface TreeDigest {
  readonly digest: string
  /** The paths of a few entries that have changed since a given time, with one character for each byte. */
  readonly changed: readonly string[]
}

/** What a digest names as changed. */
export interface ChangeQuery {
  readonly sinceMs: number
  readonly maxCount: number
}

/** A digest that does not depend on the order of its parts. It is empty without any. */
class UnorderedDigest {
  #sum = 0n

  add(part: string): void {
    this.#sum ^= hash('sha256', part, 'buffer').readBigUInt64BE()
  }

  get text(): string {
    return this.#sum === 0n ? '' : this.#sum.toString(36)
  }
}

/** Most entries of a tree that are compared. The daemon holds a list of each tree. */
const maxEntries = 1_000_000

/**
 * Digests all differences of a tree from its copy. It reads only the files that may have changed.
 *
 * @throws MeshError `volume/copy-failed`, or the reason of `signal`.
 */
export async function digestDifferences(
  tree: CopiedTree,
  query: ChangeQuery,
  signal: AbortSignal,
): Promise<TreeDigest> {
  const [live, copied] = await Promise.all([
    listTree(tree.live, tree.excluded, signal),
    listTree(tree.copy, tree.excluded, signal),
  ])

  const sum = new UnorderedDigest()
  const changed: string[] = []
  const add = (path: string, state: string | null): void => {
    sum.add(state === null ? path : `${path}\0${state}`)
    const folder = dirname(path) === '.' ? '' : dirname(path)
    const { ctimeMs = 0 } = live.get(path) ?? live.get(folder) ?? {}
    if (ctimeMs >= query.sinceMs && changed.length < query.maxCount) changed.push(path)
  }

  const otherFiles: string[] = []
  const touchedFiles: string[] = []
  for (const [path, { shape, mtime, ctimeMs }] of live) {
    const former = copied.get(path)
    const isFile = shape.startsWith('f')
    if (former?.shape !== shape) {
      if (isFile) otherFiles.push(path)
      else add(path, shape)
    } else if (isFile && (ctimeMs >= tree.sinceMs || mtime !== former.mtime)) {
      touchedFiles.push(path)
    }
  }
  for (const path of copied.keys()) if (!live.has(path)) add(path, null)

  const files = [...otherFiles, ...touchedFiles]
  const [contents, formerContents] = await Promise.all([
    hashFiles(tree.live, files, signal),
    hashFiles(tree.copy, touchedFiles, signal),
  ])
  for (const path of files) {
    // A file that could not be read equals nothing.
    const content = contents.get(path) ?? randomUUID()
    if (content !== formerContents.get(path)) add(path, content)
  }
  return { digest: sum.text, changed }
}

/** A folder or a file that has no copy. */
export interface ListedTree {
  readonly root: string
  /** Only these count, if there are any. */
  readonly parts: TreeParts
  /** The digest stands for the tree at this time. If that was written later, it equals no other. */
  readonly quietSinceMs: number
}

/** Digests the names in a tree, and the sizes and times of modification of its files. It throws as `digestDifferences`. */
export async function digestListing(
  { root, parts, quietSinceMs }: ListedTree,
  { sinceMs, maxCount }: ChangeQuery,
  signal: AbortSignal,
): Promise<TreeDigest> {
  const patterns = parts.map((part) => literalPattern(join(root, part)))
  const alternatives = patterns.flatMap((it) => ['-o', '-path', it, '-o', '-path', `${it}/*`])
  const tests = parts.length > 0 ? ['(', ...alternatives.slice(1), ')'] : []

  const sum = new UnorderedDigest()
  const files: string[] = []
  const folders: string[] = []
  await visitTree(root, tests, signal, (path, { shape, mtime, ctimeMs }) => {
    const isFile = shape.startsWith('f')
    sum.add(`${path}\0${shape}\0${isFile ? mtime : ''}`)

    // A time in the future is no write.
    const writtenAtMs = Math.min(Number(mtime) * 1000, ctimeMs)
    if (writtenAtMs >= quietSinceMs) sum.add(randomUUID())
    const changed = isFile ? files : folders
    if (writtenAtMs >= sinceMs && changed.length < maxCount) changed.push(path)
  })

  // Only its folder tells of a file that has gone.
  return {
    digest: sum.text,
    changed: [...files, ...folders.map((it) => `${it}/`)].slice(0, maxCount),
  }
}

/** Whether a file or a folder of a tree was written after a time. It throws as `digestDifferences`. */
export async function wasWrittenAfter(
  root: string,
  atMs: number,
  signal: AbortSignal,
): Promise<boolean> {
  const entries = await listTree(root, [], signal)
  return [...entries.values()].some(({ mtime }) => Number(mtime) * 1000 > atMs)
}

/** Returns a receiver of output that passes on each field which ends with a NUL. */
function splitFields(onField: (field: string) => void): (text: string) => void {
  let rest = ''
  return (text) => {
    const fields = (rest + text).split('\0')
    rest = fields.pop() ?? ''
    for (const field of fields) onField(field)
  }
}

/** Lists the folders, files and links of a tree by their paths below it, with one character for each byte. */
async function listTree(
  root: string,
  excluded: TreeParts,
  signal: AbortSignal,
): Promise<Map<string, ListedEntry>> {
  const entries = new Map<string, ListedEntry>()
  const refused = new AbortController()
  const tests = pruningTests(root, excluded)
  await visitTree(root, tests, AbortSignal.any([signal, refused.signal]), (path, entry) => {
    entries.set(path, entry)
    if (entries.size > maxEntries) refused.abort(copyFault(`it has over ${maxEntries} files`))
  })
  return entries
}

/** Visits the folders, files and links of a tree that pass these tests of find. */
async function visitTree(
  root: string,
  tests: readonly string[],
  signal: AbortSignal,
  visit: (path: string, entry: ListedEntry) => void,
): Promise<void> {
  let fields: string[] = []
  const onOutput = splitFields((field) => {
    if (fields.push(field) < 3) return
    const [facts = '', target, path = ''] = fields
    const [type, size, mtime = '', ctime] = facts.split(' ')
    const shape = `${type}${type === 'f' ? size : target}`
    visit(path, { shape, mtime, ctimeMs: Number(ctime) * 1000 })
    fields = []
  })

  const format = String.raw`%y %s %T@ %C@\0%l\0%P\0`
  const args = ['-H', root, '-ignore_readdir_race', ...tests, '-type', 'd,f,l', '-printf', format]
  await runCopyProgram('find', args, { job: listing(root), signal, onOutput })
}

/** Hashes files by their paths below `root`. A file that cannot be read is left out. */
async function hashFiles(
  root: string,
  paths: readonly string[],
  signal: AbortSignal,
): Promise<Map<string, string>> {
  const hashes = new Map<string, string>()
  if (paths.length === 0) return hashes

  await using folder = await mkdtempDisposable(temporaryPrefix('copy'))
  const listPath = join(folder.path, 'files')
  const top = Buffer.from(root).toString('latin1')
  const list = paths.map((path) => (path === '' ? `${top}\0` : `${top}/${path}\0`))
  await writeFile(listPath, list.join(''), 'latin1')

  const onOutput = splitFields((line) => {
    const hashLength = line.indexOf(' ')
    hashes.set(line.slice(hashLength + 2 + top.length + 1), line.slice(0, hashLength))
  })
  const job = { access: 'list', read: [root, listPath] } as const
  // xargs exits with 123 if a file has disappeared.
  const args = ['--null', '--arg-file', listPath, 'b2sum', '--length=128', '--zero']
  await runCopyProgram('xargs', args, { signal, job, onOutput, allowedCodes: [123] })
  return hashes
}
