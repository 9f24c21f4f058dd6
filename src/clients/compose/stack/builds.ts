// Converts the `build` keys of a project (Compose Build Specification) to calls of `docker build`.
import { isJsonObject, type Json, type JsonObject } from '#mesh/base/json.ts'
import { resolvePath } from '#model/formats/posix-path.ts'
import { parseByteSize } from '#model/formats/units.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { normalizeImage } from '#model/formats/image-reference.ts'
import type { ComposeProject } from '../project.ts'
import { isRemoteContext, withBuildDefaults } from '../schema/build.ts'
import type { ComposeService } from '../schema/compose-file.ts'
import { entryOf, positionOf } from '../schema/shape.ts'
import { reject, type Diagnostics, type SourcePosition } from '../syntax/diagnostics.ts'

/** The build of one image. */
export interface ImageBuild {
  readonly image: string
  /** The arguments of `docker build`, without `--platform` and the contexts of `bases`. */
  readonly args: readonly string[]
  /** The additional contexts that are other builds of the project, with their normalized image names. */
  readonly bases: readonly { readonly context: string; readonly image: string }[]
  /** The platforms that the Compose file names, such as `linux/arm64`. */
  readonly platforms: readonly string[]
  /** An inline Dockerfile, for standard input. */
  readonly input: string | undefined
  /**
   * Environment variables with the values of build secrets, which must stay out of the arguments.
   */
  readonly env: Readonly<Record<string, string>>
}

/**
 * The flag of `docker build` for each key of `build`. It is passed once for each entry of the key's
 * value.
 */
const flagsByKey: Readonly<Record<string, string>> = {
  args: '--build-arg',
  cache_from: '--cache-from',
  cache_to: '--cache-to',
  entitlements: '--allow',
  extra_hosts: '--add-host',
  isolation: '--isolation',
  labels: '--label',
  network: '--network',
  no_cache: '--no-cache',
  no_cache_filter: '--no-cache-filter',
  pull: '--pull',
  shm_size: '--shm-size',
  ssh: '--ssh',
  tags: '--tag',
  target: '--target',
}

const otherKeys = [
  'additional_contexts',
  'context',
  'dockerfile',
  'dockerfile_inline',
  'platforms',
  'secrets',
]

/**
 * Returns one build for each image, with each base before the builds that use it. Errors and ignored
 * keys go to `diagnostics`.
 */
export function toBuilds(project: ComposeProject, diagnostics: Diagnostics): ImageBuild[] {
  const builds = new Map<string, ImageBuild>()
  const positions = new Map<ImageBuild, SourcePosition>()
  for (const service of Object.values(project.services)) {
    const build = diagnostics.attempt(() => toBuild(service, project, diagnostics))
    if (build === undefined) continue
    positions.set(build, positionOf(service, 'build'))
    const first = builds.getOrInsert(normalizeImage(build.image), build)
    const isSameBuild = jsonEqual(
      [first.args, first.bases, first.platforms, first.input ?? ''],
      [build.args, build.bases, build.platforms, build.input ?? ''],
    )
    if (!isSameBuild) {
      const message = `another service builds ${build.image} differently; give each its own name`
      diagnostics.error(positionOf(service, 'image'), message)
    }
  }

  const sorted = withBasesFirst(builds)
  const unbuildable = [...builds.values()].filter((build) => !sorted.includes(build))
  const [at] = unbuildable.flatMap((build) => positions.get(build) ?? [])
  if (at !== undefined) {
    const images = unbuildable.map(({ image }) => image).join(', ')
    diagnostics.error(at, `cannot build ${images}, because additional_contexts form a cycle`)
  }
  return sorted
}

/** Sorts builds, which are keyed by image, after their bases. It leaves out those that wait for a cycle. */
function withBasesFirst(builds: ReadonlyMap<string, ImageBuild>): ImageBuild[] {
  const waiting = new Map(builds)
  const isReady = ([, { bases }]: [string, ImageBuild]): boolean =>
    bases.every(({ image }) => !waiting.has(image))

  const sorted: ImageBuild[] = []
  for (let next = [...waiting].find(isReady); next; next = [...waiting].find(isReady)) {
    waiting.delete(next[0])
    sorted.push(next[1])
  }
  return sorted
}

function toBuild(
  service: ComposeService,
  project: ComposeProject,
  diagnostics: Diagnostics,
): ImageBuild | undefined {
  const { image, platform } = service
  if (service.build === undefined || image === undefined) return undefined
  const at = positionOf(service, 'build')
  if (image.includes('@')) {
    reject(positionOf(service, 'image'), 'a built image cannot have a digest')
  }

  const keys = withBuildDefaults(service.build)
  const flags = Object.entries(keys).flatMap(([key, value]) => {
    const flag = entryOf(flagsByKey, key)
    const isKnown = flag !== undefined || otherKeys.includes(key) || key.startsWith('x-')
    if (!isKnown && value) diagnostics.warn(at, `its key ${key} is ignored`)
    if (flag === undefined) return []
    return entriesOf(value).map((entry) => `${flag}=${flagValueOf(key, entry)}`)
  })

  const [context = '.'] = entriesOf(keys['context'])
  const [input] = entriesOf(keys['dockerfile_inline'])
  const file = input === undefined ? dockerfileOf(service.build.keys, context) : ['--file=-']
  const secrets = secretsOf(service, project, at)
  const contexts = contextsOf(keys, normalizeImage(image), project, at)
  return {
    image,
    args: [
      `--tag=${normalizeImage(image)}`,
      ...file,
      ...flags,
      ...contexts.flags,
      ...secrets.flags,
      context,
    ],
    bases: contexts.bases,
    platforms: platform ? [platform] : entriesOf(keys['platforms']),
    input,
    env: secrets.env,
  }
}

/** Flattens a value to a list of strings. A mapping gives `name=value` for each of its values. */
function entriesOf(value: Json | undefined): string[] {
  if (value === undefined || value === null || value === '') return []
  if (typeof value !== 'object') return [String(value)]
  if (!isJsonObject(value)) return value.flatMap(entriesOf)
  return Object.entries(value).flatMap(([name, inner]) => {
    if (inner === '') return `${name}=`
    return inner === null ? name : entriesOf(inner).map((entry) => `${name}=${entry}`)
  })
}

function flagValueOf(key: string, entry: string): string {
  if (key === 'shm_size') return String(parseByteSize(entry) ?? entry)
  // Before version 25, Docker's command line takes only a colon.
  return key === 'extra_hosts' ? entry.replace('=', ':') : entry
}

/** Divides the additional contexts of the build of `image` into other builds of the project, and flags. */
function contextsOf(keys: JsonObject, image: string, project: ComposeProject, at: SourcePosition) {
  const otherBuilds = Object.values(project.services)
    .flatMap((service) => (service.build && service.image ? normalizeImage(service.image) : []))
    .filter((built) => built !== image)

  const flags: string[] = []
  const bases: ImageBuild['bases'][number][] = []
  for (const entry of entriesOf(keys['additional_contexts'])) {
    const [, context = '', source = ''] = /^([^=]*)=(.*)$/s.exec(entry) ?? []
    const base = imageOfContext(source, project, at)
    if (base !== null && otherBuilds.includes(base)) bases.push({ context, image: base })
    else if (!source.startsWith('service:')) flags.push(`--build-context=${entry}`)
    else reject(at, `the context ${source} must name a service that builds another image`)
  }

  if (bases.length > 0 && entriesOf(keys['pull']).includes('true')) {
    reject(at, `pull would look for the base ${bases[0]?.image} in a registry; remove that key`)
  }
  return { flags, bases }
}

/** Returns the normalized image of a context `service:NAME` or `docker-image://NAME`, or else null. */
function imageOfContext(
  source: string,
  project: ComposeProject,
  at: SourcePosition,
): string | null {
  const [, scheme, name = ''] = /^(service:|docker-image:\/\/)(.*)$/s.exec(source) ?? []
  if (scheme === undefined) return null
  if (scheme !== 'service:') return normalizeImage(name)

  const image = entryOf(project.services, name)?.image
  if (image !== undefined) return normalizeImage(image)
  return reject(
    at,
    `the context ${source} names no active service; a base that must not run can have deploy.replicas: 0`,
  )
}

/**
 * Returns the `--file` flag, if a Dockerfile is named. The path is resolved here, because Compose
 * looks for it in the context, and `docker build` in the working directory.
 */
const dockerfileOf = (written: JsonObject, context: string): string[] =>
  entriesOf(written['dockerfile']).map((file) => {
    const base = { directory: context, home: '/' }
    return `--file=${isRemoteContext(context) ? file : resolvePath(file, base)}`
  })

/** Returns the key of each secret that the build of a service reads, and its id in the Dockerfile. */
export function buildSecretsOf({ build }: ComposeService): { source: string; id: string }[] {
  const written = build?.keys['secrets']
  const grants: readonly Json[] = Array.isArray(written) ? written : []
  return grants.map((grant) => {
    const [source = ''] = entriesOf(isJsonObject(grant) ? grant['source'] : grant)
    const [id = source] = isJsonObject(grant) ? entriesOf(grant['target']) : []
    return { source, id }
  })
}

function secretsOf(service: ComposeService, project: ComposeProject, at: SourcePosition) {
  const env: Record<string, string> = {}
  const flags = buildSecretsOf(service).map(({ source, id }, index) => {
    const { file, content, variableValue = content } = entryOf(project.secrets, source) ?? {}
    if (file !== undefined) return `--secret=id=${id},src=${file}`
    const variable = `MESH_BUILD_SECRET_${index}`
    env[variable] = variableValue ?? reject(at, `the secret ${source} has no file or value`)
    return `--secret=id=${id},env=${variable}`
  })
  return { flags, env }
}
