// Reads the `traefik.*` labels of one service, as Traefik's Swarm provider does.
import type {
  BackendDeclaration,
  Declarations,
  MiddlewareDeclaration,
  RouteProtocol,
  RouterDeclaration,
} from '../../declarations.ts'
import { nearMatch } from '../../../formats/did-you-mean.ts'
import { parseHttpUrl } from '../../http-url.ts'
import { readHealthCheck } from './file-services.ts'
import { readMiddleware } from './middlewares.ts'
import { groupEntries, OptionReader, parseGoBool, type OptionEntry } from './options.ts'
import { readBackend, readRouter } from './routers.ts'

/** The service or container whose Traefik labels are read. */
export interface LabelledService {
  readonly name: string
  readonly labels: Readonly<Record<string, string>>
  /** Its published ports. If there is only one, its target is the default `server.port`. */
  readonly ports: readonly { readonly protocol: string; readonly targetPort: number }[]
  /** Only for a stand-alone container: the names that it has in Docker's DNS. */
  readonly containerNames?: readonly string[]
}

/** The result of reading the labels of a service. */
export interface TraefikLabels {
  /** `traefik.enable`, or null without that label. */
  readonly isEnabled: boolean | null
  readonly declarations: Declarations
}

/** Whether a label is meant for Traefik. */
export const isTraefikLabel = (label: string): boolean => /^traefik\./i.test(label)

interface Collected {
  readonly routers: RouterDeclaration[]
  readonly backends: BackendDeclaration[]
  readonly middlewares: MiddlewareDeclaration[]
  readonly warnings: string[]
  /** The invalid labels. As in Traefik, any error leaves the service without routes. */
  readonly errors: string[]
}

/**
 * Reads the `traefik.*` labels of a service into routers, backends and middlewares. It never
 * throws. Labels of Traefik v1 are ignored, as by v2 and v3.
 */
export function readTraefikLabels(service: LabelledService): TraefikLabels {
  const entries = Object.entries(service.labels)
    .filter(([label]) => isTraefikLabel(label))
    .sort(([left], [right]) => (left < right ? -1 : 1))
    .map(([label, value]): OptionEntry => [label.slice('traefik.'.length), value])
  const roots = byLowerCaseName(entries)
  const out: Collected = { routers: [], backends: [], middlewares: [], warnings: [], errors: [] }

  const enable = roots.get('enable')?.[0]?.[1]
  const isEnabled = enable === undefined ? null : parseGoBool(String(enable).trim())
  if (enable !== undefined && isEnabled === null) {
    out.errors.push('traefik.enable must be true or false')
  }

  // Traefik selects labels by their prefix, so `traefik.enabled=false` hides a service by being invalid.
  for (const root of roots.keys()) {
    if (/^(?:enable|http|tcp|udp)./.test(root)) {
      out.errors.push(`traefik.${root} is unknown`)
    }
  }
  // The errors below may concern options that only the edge lacks.
  const isInvalidInTraefik = out.errors.length > 0

  for (const provider of ['docker', 'swarm']) {
    const options = new OptionReader(`traefik.${provider}`, roots.get(provider) ?? [])
    options.skip('network', 'lbswarm')
    if (parseGoBool(options.text('allownonrunning'))) {
      out.warnings.push(
        `traefik.${provider}.allownonrunning is ignored: a stopped container's hosts answer 404`,
      )
    }
    out.errors.push(...options.finish())
  }
  if (roots.has('tls')) out.warnings.push('traefik.tls is not supported, and ignored')

  for (const protocol of ['http', 'tcp', 'udp'] as const) {
    const isDefault = protocol === 'http' && !roots.has('tcp') && !roots.has('udp')
    if (!roots.has(protocol) && !isDefault) continue
    readProtocol(protocol, roots.get(protocol) ?? [], service, out)
  }
  const declaresNothing = out.routers.length + out.middlewares.length + out.backends.length === 0
  if (isEnabled === true && declaresNothing) {
    out.warnings.push(missingPort('http', normalize(service.name)))
  }

  const { name, labels: Labels } = service
  const ruleFields = { Name: normalize(name), ContainerName: name, Labels }
  const declarations = { ...finish(out, isInvalidInTraefik), ruleFields }
  return { isEnabled: enable === undefined ? null : (isEnabled ?? true), declarations }
}

const byLowerCaseName = (entries: readonly OptionEntry[]): Map<string, OptionEntry[]> =>
  new Map(groupEntries(entries).map(([name, group]) => [name.toLowerCase(), group]))

/** Traefik's default name for a service: `shop_web` becomes `shop-web`. */
const normalize = (name: string): string => name.replace(/[^a-z\d]+/gi, '-')

const missingPort = (protocol: RouteProtocol, backend: string): string =>
  `the port is not known; set traefik.${protocol}.services.${backend}.loadbalancer.server.port`

function readProtocol(
  protocol: RouteProtocol,
  entries: readonly OptionEntry[],
  service: LabelledService,
  out: Collected,
): void {
  const sections = byLowerCaseName(entries)
  const known =
    protocol === 'udp' ? ['routers', 'services'] : ['routers', 'services', 'middlewares']
  for (const section of sections.keys()) {
    if (!known.includes(section)) out.errors.push(`traefik.${protocol}.${section} is unknown`)
  }

  const objectsOf = (section: string): [string, OptionEntry[]][] =>
    groupEntries(sections.get(section) ?? []).filter(([name]) => {
      const isValid = /^[^\s@/]+$/.test(name)
      if (!isValid) out.errors.push(`traefik.${protocol}.${section} has the invalid name "${name}"`)
      return isValid
    })
  const read = <Result>(
    path: string,
    options: readonly OptionEntry[],
    parse: (reader: OptionReader) => Result,
  ): Result => {
    const reader = new OptionReader(`traefik.${protocol}.${path}`, options)
    const result = parse(reader)
    out.errors.push(...reader.finish())
    out.warnings.push(...reader.warnings)
    return result
  }

  // Without a declared backend, the service gets a default backend.
  const defaultName = normalize(service.name)
  const services = objectsOf('services')
  if (services.length === 0) services.push([defaultName, []])
  const withoutPort = new Set<string>()
  for (const [name, options] of services) {
    const port = onlyTargetPort(service, protocol)
    const checkOptions = service.containerNames ? options.filter(isHealthCheckOption) : []
    const others = options
      .filter((it) => !checkOptions.includes(it))
      .flatMap((it) => expandOwnUrl(it, service))
    const backend = read(`services.${name}`, others, (one) =>
      readBackend(protocol, name, one, port),
    )
    if (backend === null) withoutPort.add(name)
    else out.backends.push(withHealthCheck(backend, checkOptions, out))
  }

  // Routers default to the only backend. Without a declared router, HTTP gets a default router.
  const backend = services.length === 1 ? (services[0]?.[0] ?? null) : null
  const defaults = { rule: `Host(\`${defaultName}\`)`, backend }
  const routers = objectsOf('routers')
  const hasDefaultBackend = backend !== null && withoutPort.size === 0
  if (routers.length === 0 && protocol === 'http' && hasDefaultBackend) {
    routers.push([defaultName, []])
  }
  for (const [name, options] of routers) {
    const declared = read(`routers.${name}`, options, (one) =>
      readRouter(protocol, name, one, defaults),
    )
    const router = {
      ...declared,
      middlewares: [...declared.middlewares, ...misspeltMiddlewares(options)],
    }
    const lacksPort = withoutPort.has(router.backend) && router.problem === undefined
    out.routers.push(
      lacksPort ? { ...router, problem: missingPort(protocol, router.backend) } : router,
    )
  }

  for (const [name, options] of objectsOf('middlewares')) {
    const { definition, warnings } = readMiddleware(protocol, `${name}@swarm`, options)
    // Whether its `usersfile` is known depends on the settings, so only its routers report that.
    const isInvalid = definition.kind === 'invalid' && definition.usersFile === undefined
    const problems = isInvalid ? [definition.problem] : warnings
    out.warnings.push(...problems.map((text) => `middleware ${name}: ${text}`))
    out.middlewares.push({ protocol, name, definition })
  }
}

const isHealthCheckOption = ([path]: OptionEntry): boolean =>
  /^loadbalancer\.healthcheck\./i.test(path)

/** Adds a health check to a container's backend. An invalid check is only a warning, because the site works without it. */
function withHealthCheck(
  backend: BackendDeclaration,
  entries: readonly OptionEntry[],
  out: Collected,
): BackendDeclaration {
  const { protocol, name, scheme } = backend
  if (entries.length === 0 || protocol === 'udp') return backend
  const options = new OptionReader(`traefik.${protocol}.services.${name}`, entries)
  const healthCheck = readHealthCheck(protocol, scheme, options)
  const errors = options.finish()
  out.warnings.push(
    ...options.warnings,
    ...options.objections,
    ...errors.map((it) => `${it}, so the check is ignored`),
  )
  return healthCheck && errors.length === 0 ? { ...backend, healthCheck } : backend
}

/** Turns a `server.url` that names the container itself into a scheme and a port. Other options stay. */
function expandOwnUrl(entry: OptionEntry, { containerNames = [] }: LabelledService): OptionEntry[] {
  const [path, value] = entry
  const url = path.toLowerCase() === 'loadbalancer.server.url' && parseHttpUrl(String(value))
  if (!url || !containerNames.some((name) => name.toLowerCase() === url.host)) return [entry]
  return [
    ['loadbalancer.server.scheme', url.scheme],
    ['loadbalancer.server.port', String(url.port)],
  ]
}

/**
 * Lists the references in a router's misspelt `middlewares` option. Such a router has an error, but
 * must still count as restricting access.
 */
const misspeltMiddlewares = (options: readonly OptionEntry[]): string[] =>
  options.flatMap(([path, value]) => {
    const key = path.toLowerCase()
    const isMisspelt = !/^middlewares(?:$|\[)/.test(key) && nearMatch(key, ['middlewares']) !== null
    return isMisspelt ? String(value).split(',') : []
  })

function onlyTargetPort({ ports }: LabelledService, protocol: RouteProtocol): number | null {
  const transport = protocol === 'udp' ? 'udp' : 'tcp'
  const targets = ports.filter((port) => port.protocol === transport).map((port) => port.targetPort)
  return new Set(targets).size === 1 ? (targets[0] ?? null) : null
}

/**
 * Turns what was collected into declarations. After an error the routers get a problem and the
 * backends are dropped, but the middlewares stay, because other services may use them.
 */
function finish(
  { routers, backends, middlewares, warnings, errors }: Collected,
  isInvalidInTraefik: boolean,
): Declarations {
  if (errors.length === 0) return { routers, backends, middlewares, problems: warnings }
  const problem = 'its service has an invalid label'
  return {
    routers: routers.map((router) => ({
      ...router,
      problem,
      ...(isInvalidInTraefik && { isInvalidInTraefik }),
    })),
    backends: [],
    middlewares,
    problems: [...errors, ...warnings],
  }
}
