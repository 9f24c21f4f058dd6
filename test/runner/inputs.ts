// Finds the files that a source file loads, starts or reads, from the paths that its text spells out.
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { entrySources } from '#platform/runtime/paths.ts'

/** Node erases these imports, so their files cannot change the result of a test. */
const typeImport = /^(?:import|export) type [^'=]* from '[^']+'/gm
/** A relative path or a subpath in quotes. It has a dot or a slash, because a single word is rarely a path. */
const quotedPath = /'((?:#|\.|(?:\.\.?\/)+)?(?:[\w-]+[./])*[\w-]+)(?<=[./][\w-]+)'/g
const entryScript = /\bentryScripts\.(\w+)/g

/** These files list the paths of others, which they neither start nor read. */
const listsPaths = /^(?:src\/platform\/runtime\/paths|test\/(?:runner|tidy)\/[^/]+)\.ts$/

/** Resolves `#model/x.ts` as `imports` in `package.json` does. */
const pathOfSubpath = (specifier: string): string =>
  specifier.replace(/^#(?=(?:mesh|tools|test|bench)\/)/, '').replace(/^#/, 'src/')

/**
 * Returns the files and folders that a TypeScript file imports or names in a string, and the scripts that
 * it starts through `entryScripts`. The paths need not exist, so a deleted file is still an input.
 */
function directInputs(path: string, text: string): string[] {
  const strings = [...text.replace(typeImport, '').matchAll(quotedPath)]
  const named = strings.flatMap(([, name = '']) => {
    if (name.startsWith('#')) return pathOfSubpath(name)
    const fromFolder = join(dirname(path), name)
    if (/^\.\.?\//.test(name)) return fromFolder
    return listsPaths.test(path) ? [] : [fromFolder, name]
  })

  const scripts: Readonly<Record<string, string>> = entrySources
  const started = [...text.matchAll(entryScript)].flatMap(([, name = '']) => scripts[name] ?? [])
  return [...named, ...started]
}

/** Follows the inputs of the TypeScript files below a folder, and reads each file once. */
export class InputGraph {
  readonly #root: string
  readonly #directInputs = new Map<string, readonly string[]>()

  constructor(root: string) {
    this.#root = root
  }

  /** Returns `paths` and all their direct and indirect inputs. All paths are relative to the root. */
  inputsOf(paths: readonly string[]): Set<string> {
    const reached = new Set(paths)
    for (const path of reached) {
      const inputs = this.#directInputs.getOrInsertComputed(path, () => this.#read(path))
      for (const input of inputs) reached.add(input)
    }
    return reached
  }

  #read(path: string): string[] {
    const file = join(this.#root, path)
    const isSource = /\.tsx?$/.test(path) && existsSync(file)
    return isSource ? directInputs(path, readFileSync(file, 'utf8')) : []
  }
}
