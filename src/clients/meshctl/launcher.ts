// Starts the meshctl of a release with V8's code cache. Node's own cache is written before a script
// runs, so it lacks the functions that the run compiles, which take a third of a short command.
import { mkdirSync, readFileSync, statSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { deserialize, serialize } from 'node:v8'
import { Script } from 'node:vm'
import { orNull } from '#mesh/base/mesh-error.ts'
import { entryScripts } from '#platform/runtime/paths.ts'
import { saveFile } from '#platform/runtime/save-file.ts'
import { commandWords, completedWords, helpFlags } from './command-words.ts'

/** A file of the bundle, once it is loaded. */
interface Chunk {
  readonly script: Script
  readonly module: { exports: unknown }
}

/** What a file of the bundle evaluates to; see `tools/packaging/bundle.ts`. */
type ChunkFunction = (
  module: Chunk['module'],
  require: (name: string) => unknown,
  meta: Pick<ImportMeta, 'filename' | 'dirname'>,
) => void

/** The compiled code of one command. */
interface CodeCache {
  /** Identifies the installed bundle, because V8 compares only the length of a source. */
  readonly build: string
  readonly code: ReadonlyMap<string, Uint8Array>
}

/** The commands whose subcommands run different code, and so get a cache each. */
const groups: readonly string[] = ['backup', 'node', 'service', 'stack', 'volume']

const folder = dirname(entryScripts.meshctl)
const { ino, ctimeMs } = statSync(entryScripts.meshctl)
const build = `${ino} ${ctimeMs}`
const cachePath = findCachePath(commandWords(process.argv.slice(2)))
const cachedCode = cachePath === null ? null : readCache(cachePath)
const chunks = new Map<string, Chunk>()

// A command that failed may not have run its usual code, or may not exist.
process.once('exit', (exitCode) => {
  const isCached = [...chunks.values()].every(({ script }) => script.cachedDataRejected === false)
  if (exitCode === 0 && cachePath !== null && !isCached) orNull(() => saveCache(cachePath))
})
load(`./${basename(entryScripts.meshctl)}`)

/** The `require` of the bundle, which names its own files and built-in modules. */
function load(name: string): unknown {
  if (!name.startsWith('./')) return process.getBuiltinModule(name)
  const loaded = chunks.get(name)
  if (loaded !== undefined) return loaded.module.exports

  const filename = `${folder}/${name.slice(2)}`
  const cachedData = cachedCode?.get(name)
  const script = new Script(readFileSync(filename, 'utf8'), { filename, cachedData })
  const module = { exports: {} }
  chunks.set(name, { script, module })
  const run = script.runInThisContext() as ChunkFunction
  run(module, load, { filename, dirname: folder })
  return module.exports
}

/** Returns the cache of a command, in a folder that ends with the login. Null if the user has none. */
function findCachePath(words: readonly string[]): string | null {
  const runtimeDir = process.env['XDG_RUNTIME_DIR']
  // Another user must not supply our code, as the folder's owner could after `sudo -E`.
  const stats = runtimeDir ? orNull(() => statSync(runtimeDir)) : null
  const isPrivate = stats !== null && stats.uid === process.getuid?.() && (stats.mode & 0o022) === 0
  if (!runtimeDir || !isPrivate) return null

  const completed = completedWords(words)
  // These flags succeed after any word, so all lines with them share a cache.
  const isHelp = completed === null && words.slice(1).some((word) => helpFlags.includes(word))
  const [first = '', second = ''] = isHelp ? ['help'] : (completed ?? words)
  const command = groups.includes(first) ? [first, second] : [first]
  // Completion succeeds for any line, so only words that are known may name its cache.
  const name = completed === null ? command : ['complete', ...command.slice(0, -1)]
  return join(runtimeDir, 'meshd', `${name.join('-').replaceAll(/[^a-z-]/g, '')}.cache`)
}

/**
 * Reads a cache, unless it is damaged. V8 does not check the code, and would crash. So the file has its
 * content twice, which costs less than loading a module with a checksum.
 */
function readCache(path: string): CodeCache['code'] | null {
  const file = orNull(() => readFileSync(path))
  const content = file?.subarray(0, file.length / 2)
  if (!file || !content?.equals(file.subarray(content.length))) return null
  const cache = orNull(() => deserialize(content) as CodeCache)
  return cache?.build === build ? cache.code : null
}

/** Adds the code of this run to the cache. The files that only other runs load keep theirs. */
function saveCache(path: string): void {
  const code = new Map(cachedCode)
  for (const [name, { script }] of chunks) code.set(name, script.createCachedData())
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
  const content = serialize({ build, code } satisfies CodeCache)
  saveFile(path, Buffer.concat([content, content]), 'replace')
}
