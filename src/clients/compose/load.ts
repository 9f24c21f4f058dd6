// Reads Compose files into one project: interpolation, `extends`, `include`, merging and profiles.
import type { Json } from '#mesh/base/json.ts'
import { finishProject, type ComposeProject } from './project.ts'
import { noSuchFile, readTextFile, type ReadFile } from './read-file.ts'
import {
  fileShape,
  serviceShape,
  type ComposeFile,
  type ComposeService,
} from './schema/compose-file.ts'
import { anything } from './schema/scalars.ts'
import { entryOf, positionOf, type FileScope, type MergeScope } from './schema/shape.ts'
import {
  reject,
  type Diagnostic,
  type Diagnostics,
  type SourcePosition,
} from './syntax/diagnostics.ts'
import { readEnvFile } from './syntax/env-file.ts'
import { interpolate, type VariableLookup } from './syntax/interpolate.ts'
import { directoryOf, resolvePath } from '#model/formats/posix-path.ts'
import {
  InvalidYamlError,
  parseYamlSyntax,
  type YamlDocuments,
  type YamlValue,
} from '#model/formats/yaml-tree.ts'

/** What to load, and the environment in which to load it. */
export interface LoadOptions {
  /** At least one path. Later files are merged over earlier ones. `-` is standard input. */
  readonly files: readonly string[]
  readonly workingDirectory: string
  readonly env: Readonly<Record<string, string | undefined>>
  readonly readFile: ReadFile
  /**
   * The project's name. The default is `COMPOSE_PROJECT_NAME`, then `name`, then the first file's
   * folder.
   */
  readonly name?: string | undefined
  /** Files of variables for interpolation, read instead of the `.env` beside the first file. */
  readonly envFiles?: readonly string[] | undefined
  /** The active profiles. The default is `COMPOSE_PROFILES`. `*` selects all. */
  readonly profiles?: readonly string[] | undefined
  readonly isSwarmCompatible?: boolean
  readonly skipsInterpolation?: boolean
  /** Whether the caller acts on the `build` keys. Otherwise they are reported as ignored. */
  readonly builds?: boolean
  /** Says which errors a caller that reads only a part can pass over. A malformed file is never loaded. */
  readonly isHarmless?: (error: Diagnostic) => boolean
}

/** Loads a project. Returns null if it has errors, which are then in `diagnostics`. */
export function loadProject(options: LoadOptions, diagnostics: Diagnostics): ComposeProject | null {
  const project = diagnostics.attempt(() => new ProjectLoader(options, diagnostics).load())
  return diagnostics.errors.every((it) => options.isHarmless?.(it)) ? (project ?? null) : null
}

/** Reads the variables of the env files, by default `.env` in the working directory. They may choose the files. */
export function readEnvFiles(
  { env, envFiles, readFile, workingDirectory }: Omit<LoadOptions, 'files'>,
  diagnostics: Diagnostics,
): Map<string, string> {
  const cwd = { directory: workingDirectory, home: env['HOME'] ?? '/' }
  const scope = {
    lookup: (name: string) => entryOf(env, name),
    diagnostics,
    isSwarmCompatible: false,
  }
  const paths = envFiles?.map((file) => resolvePath(file, cwd)) ?? defaultEnvFiles(cwd, readFile)
  const read = (path: string): string => readTextFile(readFile, path, wholeFile(path))
  return diagnostics.attempt(() => variablesOf(paths, read, scope)) ?? new Map()
}

/** Returns the path of `.env`, if the folder has one. */
const defaultEnvFiles = (
  folder: Pick<FileScope, 'directory' | 'home'>,
  readFile: ReadFile,
): string[] => [resolvePath('.env', folder)].filter((path) => readFile(path) !== noSuchFile)

/** Reads env files in order. A later file sees and replaces the variables of an earlier one. */
function variablesOf(
  paths: readonly string[],
  read: (path: string) => string,
  scope: Parameters<typeof readEnvFile>[1],
): Map<string, string> {
  const variables = new Map<string, string>()
  for (const path of paths) {
    readEnvFile({ path, text: read(path), syntax: 'compose' }, scope, variables)
  }
  return variables
}

/**
 * Most uses of files in one project. It bounds `include` and `extends`, which could otherwise load a
 * file an exponential number of times.
 */
const maxFileUses = 2000

const wholeFile = (file: string): SourcePosition => ({ file, line: 0, key: '' })

class ProjectLoader {
  readonly #options: LoadOptions
  readonly #diagnostics: Diagnostics
  readonly #extensions = new Map<string, Json>()
  readonly #parsedFiles = new Map<string, YamlDocuments>()
  #fileUses = 0

  constructor(options: LoadOptions, diagnostics: Diagnostics) {
    this.#options = options
    this.#diagnostics = diagnostics
  }

  load(): ComposeProject | null {
    const { env, workingDirectory, isSwarmCompatible = false, readFile } = this.#options
    const cwd = { directory: workingDirectory, home: env['HOME'] ?? '/' }
    const files = this.#options.files.map((file) => (file === '-' ? file : resolvePath(file, cwd)))
    const [first = '-'] = files

    // Variables come from the shell, then from the env files. The project's name is a variable too.
    const shell: FileScope = {
      ...cwd,
      directory: first === '-' ? workingDirectory : directoryOf(first),
      lookup: (name) => entryOf(env, name),
      diagnostics: this.#diagnostics,
      isSwarmCompatible,
    }
    const lookup = this.#projectVariables(shell, cwd)
    const name = this.#projectName(files, { ...shell, lookup })
    const scope: FileScope = {
      ...shell,
      lookup: (key) => (key === 'COMPOSE_PROJECT_NAME' ? name : lookup(key)),
    }

    const model = this.#loadFiles(files, scope, [], null)
    if (this.#diagnostics.hasErrors) return null
    if (Object.keys(model.services ?? {}).length === 0) {
      reject(wholeFile(first), 'no services are defined')
    }

    const profiles = this.#options.profiles ?? lookup('COMPOSE_PROFILES')?.split(',') ?? []
    const extensions = Object.fromEntries(this.#extensions)
    return finishProject(model, {
      name,
      profiles,
      extensions,
      scope,
      shell: shell.lookup,
      builds: this.#options.builds ?? false,
      readFile,
    })
  }

  /**
   * Returns the lookup of variables for interpolation: the shell's, then the env files'.
   * `docker stack` reads no `.env`, so the first use of a variable from that file gets a warning.
   */
  #projectVariables(shell: FileScope, cwd: Pick<FileScope, 'directory' | 'home'>): VariableLookup {
    const given = this.#options.envFiles?.map((file) => resolvePath(file, cwd))
    if (given !== undefined) return this.#withEnvFiles(given, shell, null)
    if (shell.isSwarmCompatible) return shell.lookup
    const lookup = this.#withEnvFiles(undefined, shell, null)
    const message = 'variables are taken from this file, which docker stack does not read'
    return (name) => {
      if (lookup(name) !== shell.lookup(name)) {
        this.#diagnostics.warnOfDifference(
          wholeFile(resolvePath('.env', shell)),
          message,
          'dot-env',
        )
      }
      return lookup(name)
    }
  }

  /**
   * Returns a lookup that tries the variables of `scope` first, and then the env `files`, by
   * default `.env`.
   */
  #withEnvFiles(
    files: readonly string[] | undefined,
    scope: FileScope,
    from: SourcePosition | null,
  ): VariableLookup {
    const paths = files ?? defaultEnvFiles(scope, this.#options.readFile)
    const read = (path: string): string => {
      const at = from ?? wholeFile(path)
      this.#countUse(at)
      return readTextFile(this.#options.readFile, path, at)
    }
    const variables = variablesOf(paths, read, scope)
    return (name) => scope.lookup(name) ?? variables.get(name)
  }

  #projectName(files: readonly string[], scope: FileScope): string {
    const given = this.#options.name ?? scope.lookup('COMPOSE_PROJECT_NAME')
    if (given) return given
    const written = files
      .flatMap((file) => this.#documentsOf(file, null))
      .map((document) => (document.kind === 'mapping' ? document.entries.get('name') : undefined))
      .findLast((value) => value !== undefined)
    const name = written?.kind === 'string' ? interpolate(written.text, written.at, scope) : ''
    const folder = scope.directory.split('/').at(-1) ?? ''
    return (name || folder).toLowerCase().replace(/^[^a-z0-9]+|[^a-z0-9_-]/g, '')
  }

  /**
   * Loads `files` with their `include` and `extends`, and merges them in order.
   *
   * @param chain - The files that include these files, to detect a cycle.
   */
  #loadFiles(
    files: readonly string[],
    scope: FileScope,
    chain: readonly string[],
    at: SourcePosition | null,
  ): ComposeFile {
    const models = files.flatMap((file) => {
      if (chain.includes(file)) reject(at ?? wholeFile(file), `${file} includes itself`)
      return this.#parse(file, scope, at).map((document) => {
        if (chain.length === 0) this.#keepExtensions(document, scope)
        const own = fileShape.read(document, scope)
        const included = this.#loadIncludes(own, scope, [...chain, file])
        const services = { ...own.services }
        for (const name of Object.keys(services)) {
          services[name] = this.#extend({ file, model: own, scope }, name, [])
        }
        return fileShape.merge(included, { ...own, services }, mergeScope(scope, false))
      })
    })
    return models.reduce((all, next) => fileShape.merge(all, next, mergeScope(scope, true)), {})
  }

  #loadIncludes(own: ComposeFile, parent: FileScope, chain: readonly string[]): ComposeFile {
    const models = (own.include ?? []).map((entry) => {
      const at = positionOf(entry)
      const { path: files = [], env_file: envFiles, project_directory: given } = entry
      const directory = given ?? directoryOf(files[0] ?? reject(at, 'needs a path'))
      const lookup = this.#withEnvFiles(envFiles, { ...parent, directory }, at)
      return this.#loadFiles(files, { ...parent, directory, lookup }, chain, at)
    })
    return models.reduce((all, next) => fileShape.merge(all, next, mergeScope(parent, false)), {})
  }

  /** Returns a service merged over the one that it extends. */
  #extend(
    source: { readonly file: string; readonly model: ComposeFile; readonly scope: FileScope },
    name: string,
    chain: readonly string[],
  ): ComposeService {
    const { extends: base, ...service } = entryOf(source.model.services, name) ?? {}
    if (base === undefined) return service

    const at = positionOf(service, 'extends')
    const id = `${source.file}#${name}`
    if (chain.includes(id)) reject(at, `the service ${name} extends itself`)
    const baseName = base.service ?? reject(at, 'needs a service')

    let baseSource = source
    if (base.file !== undefined) {
      const scope = { ...source.scope, directory: directoryOf(base.file) }
      const [document] = this.#parse(base.file, scope, at)
      const model = document === undefined ? {} : fileShape.read(document, scope)
      baseSource = { file: base.file, model, scope }
    }
    if (entryOf(baseSource.model.services, baseName) === undefined) {
      reject(at, `${base.file ?? 'this file'} has no service ${baseName}`)
    }

    const inherited = this.#extend(baseSource, baseName, [...chain, id])
    return serviceShape.merge(inherited, service, mergeScope(source.scope, false))
  }

  #keepExtensions(document: YamlValue, scope: FileScope): void {
    if (document.kind !== 'mapping') return
    for (const [key, value] of document.entries) {
      if (key.startsWith('x-')) this.#extensions.set(key, anything.read(value, scope))
    }
  }

  #parse(file: string, scope: FileScope, from: SourcePosition | null): YamlValue[] {
    return this.#documentsOf(file, from, (text, at) => {
      if (this.#options.skipsInterpolation === true) return text
      return this.#diagnostics.attempt(() => interpolate(text, at, scope)) ?? text
    })
  }

  /** Returns a file's documents, and rejects it as an invalid value if it is not valid YAML. */
  #documentsOf(
    file: string,
    from: SourcePosition | null,
    replace?: Parameters<YamlDocuments>[0],
  ): YamlValue[] {
    const at = from ?? wholeFile(file)
    this.#countUse(at)
    const parse = () => parseYamlSyntax(file, readTextFile(this.#options.readFile, file, at))
    try {
      return this.#parsedFiles.getOrInsertComputed(file, parse)(replace)
    } catch (error) {
      if (error instanceof InvalidYamlError) reject(error.at, error.message)
      throw error
    }
  }

  #countUse(at: SourcePosition): void {
    if (++this.#fileUses > maxFileUses) {
      reject(at, `more than ${maxFileUses} files are included or extended`)
    }
  }
}

const mergeScope = (scope: FileScope, isBetweenFiles: boolean): MergeScope => ({
  ...scope,
  isBetweenFiles,
})
