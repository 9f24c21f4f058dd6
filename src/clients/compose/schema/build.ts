// The key `build`. It is read without checks, because only `stack deploy --build` acts on it.
import { isJsonObject, type Json, type JsonObject } from '#mesh/base/json.ts'
import { resolvePath } from '#model/formats/posix-path.ts'
import { anything, environment } from './scalars.ts'
import type { Shape } from './shape.ts'

/** What to do about a `build` key that has no effect. */
export const buildRemedy = 'add --build to build the image and push it to the cluster'

/** The keys of `build` as the files have them, with an absolute `context`. */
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
      ...(typeof context === 'string' && {
        context: isRemoteContext(context) ? context : resolvePath(context, scope),
      }),
      ...(args && { args: Object.fromEntries(variables.filter(([, each]) => each !== null)) }),
    }
    return { keys, directory: scope.directory }
  },
  merge: (earlier, later) => ({ ...earlier, keys: mergeObjects(earlier.keys, later.keys) }),
  print: withBuildDefaults,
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
