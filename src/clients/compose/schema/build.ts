// The key `build`. It is read without checks, because only `stack deploy --build` acts on it.
import { isJsonObject, type Json, type JsonObject } from '#mesh/base/json.ts'
import { resolvePath, type PathBase } from '#model/formats/posix-path.ts'
import { anything, environment } from './scalars.ts'
import type { Shape } from './shape.ts'

/** What to do about a `build` key that has no effect. */
export const buildRemedy = 'add --build to build the image and push it to the cluster'

/** The keys of `build` as the files have them, with absolute paths in `context`, `additional_contexts` and `ssh`. */
export interface BuildSection {
  readonly keys: JsonObject
  /** The folder that relative paths start from, which is the default of `context`. */
  readonly directory: string
}

/** Whether a context is a URL, or the address of a Git repository. */
export const isRemoteContext = (context: string): boolean => /^[\w-]+(?::\/\/|@)/.test(context)

/** Fills in the context and the Dockerfile, which a later file must not reset by leaving them out. */
export const withBuildDefaults = ({ keys, directory }: BuildSection): JsonObject => ({
  ...(keys['dockerfile_inline'] === undefined && { dockerfile: 'Dockerfile' }),
  context: directory,
  ...keys,
})

/**
 * The shape of the key `build`. A build argument without a value takes the value of the project's
 * variable, or else is left out.
 */
export const build: Shape<BuildSection> = {
  read(value, scope) {
    const written = anything.read(value, scope)
    const { context, ...rest } = isJsonObject(written) ? written : { context: written }
    const args = value.kind === 'mapping' ? value.entries.get('args') : undefined
    const variables = Object.entries(args ? environment.read(args, scope) : {})
    const keys = {
      ...rest,
      ...(typeof context === 'string' && { context: resolveContext(context, scope) }),
      ...mapNamedValues(rest, 'additional_contexts', (source) =>
        source.startsWith('service:') ? source : resolveContext(source, scope),
      ),
      ...mapNamedValues(rest, 'ssh', (paths) => resolveSshPaths(paths, scope)),
      ...(args && { args: Object.fromEntries(variables.filter(([, each]) => each !== null)) }),
    }
    return { keys, directory: scope.directory }
  },
  merge: (earlier, later) => ({ ...earlier, keys: mergeObjects(earlier.keys, later.keys) }),
  print: withBuildDefaults,
}

const resolveContext = (context: string, base: PathBase): string =>
  isRemoteContext(context) ? context : resolvePath(context, base)

/** Resolves a list of keys or sockets, with commas between them. An empty list stands for the SSH agent. */
const resolveSshPaths = (paths: string, base: PathBase): string =>
  paths.replaceAll(/[^,]+/g, (path) => resolvePath(path, base))

/** Changes the values under a key that holds a mapping, a list of `name=value`, or one such entry. */
function mapNamedValues(
  keys: JsonObject,
  key: string,
  change: (value: string) => string,
): JsonObject {
  const written = keys[key]
  if (written === undefined) return {}

  if (isJsonObject(written)) {
    const changeValue = (value?: Json) => (typeof value === 'string' ? change(value) : value)
    const entries = Object.entries(written).map(
      ([name, value]) => [name, changeValue(value)] as const,
    )
    return { [key]: Object.fromEntries(entries) }
  }

  const changeEntry = (entry: Json): Json =>
    typeof entry === 'string' ? entry.replace(/(?<==).*/s, change) : entry
  return { [key]: Array.isArray(written) ? written.map(changeEntry) : changeEntry(written) }
}

function mergeObjects(earlier: JsonObject, later: JsonObject): JsonObject {
  const merged = Object.entries(later).map(([key, value]): [string, Json | undefined] => {
    const old = earlier[key]
    if (isJsonObject(old) && isJsonObject(value)) return [key, { ...old, ...value }]
    const areLists = Array.isArray(old) && Array.isArray(value)
    return [key, areLists ? [...new Set<Json>([...old, ...value])] : value]
  })
  return { ...earlier, ...Object.fromEntries(merged) }
}
