// Converts the `build` keys of a project (Compose Build Specification) to calls of `docker build`.
import { isJsonObject, type Json, type JsonObject } from '#mesh/base/json.ts'
import { normalizeArchitecture } from '#model/cluster/constraint.ts'
import type { NodeDescription } from '#model/docker.ts'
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
  /** The arguments of `docker build`, without `--platform`. */
  readonly args: readonly string[]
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
  additional_contexts: '--build-context',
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

const otherKeys = ['context', 'dockerfile', 'dockerfile_inline', 'platforms', 'secrets']

/** Returns one build for each image. Errors and ignored keys go to `diagnostics`. */
export function toBuilds(project: ComposeProject, diagnostics: Diagnostics): ImageBuild[] {
  const builds = new Map<string, ImageBuild>()
  for (const service of Object.values(project.services)) {
    const build = diagnostics.attempt(() => toBuild(service, project, diagnostics))
    if (build === undefined) continue
    const first = builds.getOrInsert(normalizeImage(build.image), build)
    const isSameBuild = jsonEqual(
      [first.args, first.platforms, first.input ?? ''],
      [build.args, build.platforms, build.input ?? ''],
    )
    if (!isSameBuild) {
      const message = `another service builds ${build.image} differently; give each its own name`
      diagnostics.error(positionOf(service, 'image'), message)
    }
  }
  return [...builds.values()]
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
    return entriesOf(value).map((entry) => `${flag}=${flagValueOf(key, entry, project, at)}`)
  })

  const [context = '.'] = entriesOf(keys['context'])
  const [input] = entriesOf(keys['dockerfile_inline'])
  const file = input === undefined ? dockerfileOf(service.build.keys, context) : ['--file=-']
  const secrets = secretsOf(service, project, at)
  return {
    image,
    args: [`--tag=${normalizeImage(image)}`, ...file, ...flags, ...secrets.flags, context],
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

function flagValueOf(key: string, entry: string, project: ComposeProject, at: SourcePosition) {
  const [, name = '', value = ''] = /^([^=]*)=(.*)$/s.exec(entry) ?? []
  if (key === 'shm_size') return String(parseByteSize(entry) ?? entry)
  // Before version 25, Docker's command line takes only a colon.
  if (key === 'extra_hosts') return entry.replace('=', ':')
  if (key !== 'additional_contexts' || isRemoteContext(value)) return entry
  if (value.startsWith('service:')) {
    reject(at, `the context ${value} is not supported; use docker-image://NAME`)
  }
  return `${name}=${resolvePath(value, { directory: project.directory, home: '/' })}`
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

/**
 * Chooses the platform of a build: of those that the file names, or else of all, the one that most
 * nodes have. Returns null if neither the file nor a node with an engine names one.
 */
export function choosePlatform(
  named: readonly string[],
  nodes: readonly Pick<NodeDescription, 'Platform' | 'Runtime'>[],
): string | null {
  const present = nodes
    .filter(({ Runtime }) => Runtime !== 'process')
    .map(({ Platform }) => `${Platform.OS}/${normalizeArchitecture(Platform.Architecture)}`)
  const countOf = (platform: string): number =>
    present.filter((each) => `${platform}/`.startsWith(`${each}/`)).length
  const candidates = named.length > 0 ? named : [...new Set(present)].sort()
  return candidates.toSorted((a, b) => countOf(b) - countOf(a))[0] ?? null
}
