// The project: the merged files after profiles and env files are applied, and its printed form.
import type { Json, JsonObject } from '#mesh/base/json.ts'
import { noSuchFile, readTextFile, type ReadFile } from './read-file.ts'
import {
  fileShape,
  type ComposeFile,
  type ComposeFileObject,
  type ComposeNetwork,
  type ComposeService,
  type ComposeVolume,
} from './schema/compose-file.ts'
import { entryOf, positionOf, warnOfIgnoredKeys, type FileScope } from './schema/shape.ts'
import type { Diagnostics, SourcePosition } from './syntax/diagnostics.ts'
import type { VariableLookup } from './syntax/interpolate.ts'
import { readEnvFile, type EnvFileSyntax } from './syntax/env-file.ts'

/** Top-level entries by their key, each with the name that it has in the cluster. */
type Named<T> = Readonly<Record<string, T & { readonly name: string }>>

/** A validated project. Every reference in it is defined, and paths are absolute. */
export interface ComposeProject {
  readonly name: string
  /** The folder of the first file. */
  readonly directory: string
  readonly isSwarmCompatible: boolean
  /** The services of the active profiles. Their env files are folded into `environment`. */
  readonly services: Readonly<Record<string, ComposeService>>
  /** The services of the other profiles, as the files have them. */
  readonly inactiveServices: Readonly<Record<string, ComposeService>>
  readonly networks: Named<ComposeNetwork>
  readonly volumes: Named<ComposeVolume>
  readonly secrets: Named<ComposeFileObject>
  readonly configs: Named<ComposeFileObject>
  /** The top-level `x-` keys. */
  readonly extensions: JsonObject
}

interface ProjectContext {
  readonly name: string
  readonly profiles: readonly string[]
  readonly extensions: JsonObject
  readonly scope: FileScope
  /** The variables without those of `.env`. */
  readonly shell: VariableLookup
  readonly readFile: ReadFile
  readonly builds: boolean
}

const resourceKinds = ['networks', 'volumes', 'secrets', 'configs'] as const
type ResourceKind = (typeof resourceKinds)[number]

/** Makes the project of the merged files. Errors go to the diagnostics of the scope. */
export function finishProject(model: ComposeFile, context: ProjectContext): ComposeProject {
  const { name, profiles, extensions, scope } = context
  const all = Object.entries(model.services ?? {})
  const isActive = ({ profiles: own = [] }: ComposeService): boolean =>
    own.length === 0 || profiles.includes('*') || own.some((each) => profiles.includes(each))
  const active = all.filter(([, service]) => isActive(service))

  // Entries that only inactive services use are left out.
  const named = <T extends ComposeVolume>(kind: ResourceKind, entries?: Record<string, T>) => {
    const [used, declared] = [active, all].map((services) => usedKeys(services, kind))
    const retained = Object.entries(entries ?? {}).filter(
      ([key]) => used?.has(key) || !declared?.has(key),
    )
    return Object.fromEntries(retained.map(([key, entry]) => [key, withName(entry, key, name)]))
  }

  const project: ComposeProject = {
    name,
    directory: scope.directory,
    isSwarmCompatible: scope.isSwarmCompatible,
    services: Object.fromEntries(
      active.map(([key, each]) => [key, finishService(withImage(each, key, context), context)]),
    ),
    inactiveServices: Object.fromEntries(all.filter(([, service]) => !isActive(service))),
    networks: named<ComposeNetwork>('networks', { default: {}, ...model.networks }),
    volumes: named('volumes', model.volumes),
    secrets: named('secrets', model.secrets),
    configs: named('configs', model.configs),
    extensions,
  }

  for (const service of Object.values(project.services)) {
    checkReferences(service, project, scope.diagnostics)
    checkDependencies(service, project, model, scope.diagnostics)
  }

  const services = Object.values(project.services).map((service) => {
    const { build: _, ...rest } = service
    return context.builds ? rest : service
  })
  warnOfIgnoredKeys(
    { ...model, ...project, services, inactiveServices: null, extensions: null },
    scope.diagnostics,
  )
  return project
}

/**
 * Gives a service that is built and has no `image` the image name `PROJECT-SERVICE`, as Compose
 * does.
 */
function withImage(service: ComposeService, key: string, context: ProjectContext): ComposeService {
  if (!context.builds || service.build === undefined || service.image) return service
  return { ...service, image: `${context.name}-${key}`.toLowerCase() }
}

function withName<T extends ComposeVolume>(entry: T, key: string, project: string) {
  const { name, external = false } = entry
  if (typeof external === 'string') return { ...entry, name: external }
  return { ...entry, name: name || (external ? key : `${project}_${key}`) }
}

/** Returns the keys of a service's networks. A service that lists none is on `default`. */
export function networkKeysOf(service: ComposeService): readonly string[] {
  const keys = Object.keys(service.networks ?? {})
  return keys.length === 0 ? ['default'] : keys
}

function referencesOf(service: ComposeService, kind: ResourceKind): [string, SourcePosition][] {
  if (kind === 'networks') {
    return networkKeysOf(service).map((key) => [key, positionOf(service.networks ?? service, key)])
  }
  const entries =
    kind === 'volumes' ? service.volumes?.filter(({ type }) => type === 'volume') : service[kind]
  return (entries ?? []).flatMap((entry) =>
    entry.source ? [[entry.source, positionOf(entry)]] : [],
  )
}

/** Returns the keys of the top-level entries of one kind that these services use. */
export const usedKeys = (
  services: readonly (readonly [string, ComposeService])[],
  kind: ResourceKind,
): ReadonlySet<string> =>
  new Set(services.flatMap(([, service]) => referencesOf(service, kind).map(([key]) => key)))

function finishService(service: ComposeService, context: ProjectContext): ComposeService {
  const { env_file: envFiles = [], label_file: labelFiles = [], ...rest } = service

  // As in Compose, a value in an env file can refer to the service's own variables.
  const lookup = (name: string) =>
    context.scope.lookup(name) ?? entryOf(service.environment, name) ?? undefined
  const scope = context.scope.isSwarmCompatible ? context.scope : { ...context.scope, lookup }
  const read = (
    into: Map<string, string>,
    path: string,
    syntax: EnvFileSyntax,
    at: SourcePosition,
  ) =>
    context.scope.diagnostics.attempt(() => {
      readEnvFile({ path, text: readTextFile(context.readFile, path, at), syntax }, scope, into)
    })

  const variables = new Map<string, string>()
  for (const file of envFiles) {
    const { path = '', required = true, format } = file
    if (required || context.readFile(path) !== noSuchFile) {
      read(variables, path, format || 'service', positionOf(file))
    }
  }

  const labels = new Map<string, string>()
  for (const path of labelFiles) read(labels, path, 'compose', positionOf(service, 'label_file'))

  const isOnDefault = Object.keys(service.networks ?? {}).length === 0 && !service.network_mode
  return {
    ...rest,
    label_file: labelFiles,
    environment: withShellValues(
      { ...Object.fromEntries(variables), ...service.environment },
      service,
      context,
    ),
    labels: { ...Object.fromEntries(labels), ...service.labels },
    ...(isOnDefault && { networks: { default: {} } }),
  }
}

/**
 * Replaces each empty value with the shell's variable of the same name, as `docker stack` does.
 * Outside the Swarm-compatible mode, it only warns of the difference.
 * See `test/findings/docker-stack-empty-variable.sh`.
 */
function withShellValues(
  environment: Readonly<Record<string, string | null>>,
  service: ComposeService,
  { shell, scope }: ProjectContext,
): Readonly<Record<string, string | null>> {
  const names = Object.keys(environment).filter((name) => environment[name] === '' && shell(name))
  if (scope.isSwarmCompatible) {
    return { ...environment, ...Object.fromEntries(names.map((name) => [name, shell(name) ?? ''])) }
  }
  for (const name of names) {
    const message = `${name} is empty, while docker stack gives it the value that it has in the shell`
    scope.diagnostics.warnOfDifference(positionOf(service.environment ?? service, name), message)
  }
  return environment
}

function checkReferences(
  service: ComposeService,
  project: ComposeProject,
  diagnostics: Diagnostics,
): void {
  for (const kind of resourceKinds) {
    for (const [key, at] of referencesOf(service, kind)) {
      if (!Object.hasOwn(project[kind], key)) {
        diagnostics.error(at, `${key} is not defined under the top-level key ${kind}`)
      }
    }
  }
}

/**
 * Reports each required `depends_on` whose service is not active. `docker stack` accepts a
 * dependency on an undefined service, so that is only a warning.
 */
function checkDependencies(
  { depends_on: dependencies = {} }: ComposeService,
  project: ComposeProject,
  model: ComposeFile,
  diagnostics: Diagnostics,
): void {
  for (const [key, { required = true }] of Object.entries(dependencies)) {
    if (Object.hasOwn(project.services, key) || !required) continue
    const at = positionOf(dependencies, key)
    const profiles = entryOf(model.services, key)?.profiles
    if (profiles === undefined) diagnostics.warn(at, `ignored: there is no service ${key}`)
    else diagnostics.error(at, `the service ${key} is not active; add --profile ${profiles[0]}`)
  }
}

/**
 * Returns the project as `docker compose config --format json` prints it: without unused networks,
 * volumes, secrets and configs, and with `$` doubled, so that loading it gives the same project.
 */
export function printProject(project: ComposeProject, { escapes = true } = {}): JsonObject {
  const { name, services, extensions } = project
  const resources = resourceKinds.map((kind) => {
    const users = Object.entries(services).filter(
      ([, each]) => kind !== 'networks' || each.networks,
    )
    const used = usedKeys(users, kind)
    const entries = Object.entries(project[kind]).filter(([key]) => used.has(key))
    return [kind, Object.fromEntries(entries)] as const
  })
  const printed = fileShape.print({ services, ...Object.fromEntries(resources) }) as JsonObject
  const result = { name, services: {}, ...printed, ...extensions }
  return escapes ? (escapeDollars(result) as JsonObject) : result
}

const escapeDollars = (value: Json): Json =>
  JSON.parse(JSON.stringify(value), (_key, inner: unknown) =>
    typeof inner === 'string' ? inner.split('$').join('$$') : inner,
  ) as Json
