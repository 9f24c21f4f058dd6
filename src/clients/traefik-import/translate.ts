// Translates Traefik's static configuration as a whole.
import type { ContainerProvider } from '#model/edge/container-record.ts'
import type { EdgeSettings, EntryPointSettings } from '#model/edge/settings.ts'
import { parseConstraints } from '#model/edge/read/traefik/constraints.ts'
import { findDefaultRuleError } from '#model/edge/read/traefik/default-rule.ts'
import { OptionReader, parseGoBool, type OptionEntry } from '#model/edge/read/traefik/options.ts'
import type { ImportRemarks, TraefikDeployment } from './deployment.ts'
import { formatLimit, translateEntryPoints } from './entry-points.ts'
import { keepOwnLabels } from './own-labels.ts'
import { translateResolvers, type ImportedResolvers } from './resolvers.ts'

/** The options of Traefik's provider for containers or for services. */
type ProviderOptions = Required<Omit<ContainerProvider, 'Node'>>

/** The edge's settings for one Traefik, and the files that are still to be read. */
export interface TraefikTranslation extends ImportRemarks, Omit<ImportedResolvers, 'acme'> {
  /** The edge's settings. `ServiceConstraints` is present only if Traefik has a Swarm provider. */
  readonly settings: Omit<EdgeSettings, 'Enabled'>
  /** Traefik's names of all its entry points. */
  readonly entryPointNames: readonly string[]
  /** The port of each entry point in Traefik's container, by the edge's name. */
  readonly innerPorts: Readonly<Record<string, number>>
  /**
   * The options of the provider for containers. Present if Traefik routes to the stand-alone
   * containers of its machine.
   */
  readonly containers?: ProviderOptions
  /** The file provider's folder or file, as a path in Traefik's container. */
  readonly dynamic?: {
    readonly key: string
    readonly path: string
    readonly isFolder: boolean
    readonly isWatched: boolean
  }
}

const alternatives = {
  api: "`meshctl dashboard` and `meshctl route ls` replace Traefik's dashboard and API",
  metrics: 'every node serves metrics of its own, under other names',
  tracing: 'the edge sends no traces',
}

/** The options with which a provider reads Docker's engine. meshd has its own way to the engine. */
const engineOptions = [
  'allowemptyservices',
  'httpclienttimeout',
  'password',
  'refreshseconds',
  'swarmmoderefreshseconds',
  'tls',
  'username',
  'watch',
]

/** The options that have no effect on traffic, or that another function translates. */
const silentOptions = [
  'accesslog.bufferingsize',
  'certificatesresolvers',
  'configfile',
  'core.defaultrulesyntax',
  'entrypoints',
  'global.checknewversion',
  'global.sendanonymoususage',
  'log',
  'pilot',
  'ping',
  'providers.providersthrottleduration',
]

/** The known options without which the sites still work. */
const ignoredOptions = [
  'experimental.abortonpluginfailure',
  'experimental.fastproxy',
  'experimental.http3',
  'experimental.knative',
  'experimental.kubernetesgateway',
  'experimental.kubernetesingressnginx',
  'experimental.localplugins',
  'experimental.otlplogs',
  'experimental.plugins',
  'global.notappendxforwardedfor',
  'hostresolver',
  'ocsp',
  'providers.precedence',
  'serverstransport.forwardingtimeouts.idleconntimeout',
  'serverstransport.maxidleconnsperhost',
  'spiffe',
  'tcpserverstransport',
]

/** The options with which Traefik reaches servers that the edge would fail to reach. */
const neededOptions = [
  'serversTransport.rootCAs',
  'serversTransport.spiffe',
  'tcpServersTransport.tls',
]

/** Top-level options of Traefik 1. Many static files still have some, because later versions ignore them. */
const obsoleteOptions = [
  'acme',
  'checknewversion',
  'debug',
  'defaultentrypoints',
  'docker',
  'file',
  'insecureskipverify',
  'loglevel',
  'retry',
  'sendanonymoususage',
  'web',
]

/**
 * Translates Traefik's static configuration into the edge's settings.
 *
 * @param entries - The one source that Traefik reads: its file, its flags or its variables.
 * @param chosen - The ports that the operator has named for entry points.
 */
export function translateTraefik(
  entries: readonly OptionEntry[],
  deployment: TraefikDeployment,
  chosen: readonly EntryPointSettings[] = [],
): TraefikTranslation {
  const remarks: ImportRemarks = {
    notes: [],
    failures: [],
    risks: [],
    unknownOptions: [],
    obstacles: [],
    errors: [],
  }
  const options = new OptionReader('', entries)
  const entryPoints = translateEntryPoints(entries, options, deployment, chosen, remarks)
  const { resolver } = entryPoints
  const { acme, ...resolvers } = translateResolvers(entries, deployment.env, resolver, remarks)
  const { services, containers, DefaultRule, isSwarmMode } = readProviders(options)
  const dynamic = readFileProvider(options)

  // Traefik's own labels count only if one of its providers exposes it.
  const ownLabels = [
    [services, deployment.serviceLabels],
    [containers, deployment.containerLabels],
  ] as const
  const exposed = ownLabels.flatMap(([provider, labels]) => {
    const enable = Object.entries(labels).find(([label]) => /^traefik\.enable$/i.test(label))?.[1]
    const isExposed = provider && (parseGoBool(enable ?? '') ?? provider.ExposedByDefault)
    return isExposed ? Object.entries(labels) : []
  })

  const hasPing = options.section('ping') && !options.flag('ping.manualrouting')
  const ping = entryPoints.names.get(options.text('ping.entrypoint') || 'traefik')
  if (hasPing && ping === undefined) {
    options.warn('ping', 'moves: every entry point answers /ping, unless a route matches')
  }

  const hasAccessLog = options.section('accesslog')
  const format = options.text('accesslog.format').toLowerCase() === 'json' ? 'json' : 'common'
  if (options.skip('accesslog.filepath')) {
    options.warn('accessLog.filePath', 'is /var/log/meshd/access.log on each node')
  }

  const timeoutOf = (name: string): string =>
    formatLimit(options.durationMs(`serverstransport.forwardingtimeouts.${name}`) || undefined)
  const settings: TraefikTranslation['settings'] = {
    ...entryPoints.settings,
    Limits: {
      ...entryPoints.settings.Limits,
      'connect-timeout': timeoutOf('dialtimeout'),
      'response-timeout': timeoutOf('responseheadertimeout'),
    },
    ...(deployment.constraints.length > 0 && { Constraints: deployment.constraints }),
    ...(services && { Network: services.Network, ServiceConstraints: services.Constraints }),
    ExposedByDefault: services?.ExposedByDefault ?? false,
    InsecureSkipVerify: options.flag('serverstransport.insecureskipverify'),
    DefaultRule,
    RuleSyntax: isSwarmMode || readsV2Rules(options, deployment, remarks) ? '' : 'v3',
    PingEntryPoint: (hasPing && ping) || '',
    ...(hasAccessLog && { AccessLogFormat: format }),
    TraefikLabels: {
      ...keepOwnLabels(Object.fromEntries(exposed), entryPoints.names, options.has('api'), remarks),
      ...entryPoints.labels,
    },
    ...(acme && { Acme: acme }),
  }

  reportRest(options, remarks)
  return {
    ...remarks,
    ...resolvers,
    settings,
    entryPointNames: entryPoints.entryPointNames,
    innerPorts: entryPoints.innerPorts,
    ...(containers && { containers }),
    ...(dynamic && { dynamic }),
  }
}

/**
 * Whether this Traefik parses rules in the v2 syntax. An unknown version counts as 3, because that
 * guess opens no route. The official image has the label.
 */
function readsV2Rules(
  options: OptionReader,
  { image, containerLabels }: TraefikDeployment,
  remarks: ImportRemarks,
): boolean {
  const syntax = options.text('core.defaultrulesyntax') || 'v3'
  if (syntax !== 'v2' && syntax !== 'v3') {
    remarks.unknownOptions.push(`core.defaultRuleSyntax=${syntax}`)
  }

  const label = containerLabels['org.opencontainers.image.version']
  return /:v?2\b[^/]*$/.test(image) || label?.startsWith('v2.') === true || syntax === 'v2'
}

/**
 * Reads the options of Traefik's providers for services and for containers. In Traefik 2,
 * `providers.docker.swarmMode` is what `providers.swarm` is in Traefik 3.
 */
function readProviders(options: OptionReader) {
  let DefaultRule = ''
  const read = (path: string): ProviderOptions | undefined => {
    if (!options.section(path)) return undefined
    const rule = options.text(`${path}.defaultrule`)
    const ruleError = rule === '' ? null : findDefaultRuleError(rule)
    if (ruleError !== null) {
      options.warn(
        `${path}.defaultRule`,
        `is not supported, so each router needs its own rule: ${ruleError}`,
      )
    }
    DefaultRule ||= rule

    const provider = {
      ExposedByDefault: options.flag(`${path}.exposedbydefault`, true),
      Network: options.text(`${path}.network`),
      Constraints: options.text(`${path}.constraints`),
    }
    const meets = parseConstraints(provider.Constraints)
    if (typeof meets === 'string') options.reject(`${path}.constraints`, `is invalid: ${meets}`)

    if (options.text(`${path}.endpoint`).startsWith('ssh:')) {
      options.warn(`${path}.endpoint`, 'is another machine, which must join the cluster')
    }
    if (options.flag(`${path}.usebindportip`)) {
      options.warn(`${path}.useBindPortIP`, "is ignored: the edge dials a container's own address")
    }
    options.skip(...engineOptions.map((name) => `${path}.${name}`))
    return provider
  }

  const isSwarmMode = options.flag('providers.docker.swarmmode')
  const swarm = read('providers.swarm')
  const docker =
    read('providers.docker') ??
    (isSwarmMode ? { ExposedByDefault: true, Network: '', Constraints: '' } : undefined)
  return {
    services: isSwarmMode ? docker : swarm,
    containers: isSwarmMode ? undefined : docker,
    DefaultRule,
    isSwarmMode,
  }
}

/**
 * Returns the folder or file from which Traefik reads its dynamic configuration. As in Traefik, a
 * folder comes before a file.
 */
function readFileProvider(options: OptionReader): TraefikTranslation['dynamic'] {
  const isWatched = options.flag('providers.file.watch', true)
  const [found] = ['directory', 'filename'].flatMap((name) => {
    const key = `providers.file.${name}`
    const path = options.text(key)
    return path === '' ? [] : { key, path, isFolder: name === 'directory', isWatched }
  })
  options.skip('providers.file.debugloggeneratedtemplate')
  return found
}

/** Adds a remark for every option that the translation has not read. */
function reportRest(options: OptionReader, remarks: ImportRemarks): void {
  const { notes, failures, unknownOptions, errors } = remarks
  const unreadLike = (pattern: RegExp, depth: number): string[] =>
    options.unreadOptions(depth).filter((path) => pattern.test(path))
  options.skip(...silentOptions)

  for (const [section, text] of Object.entries(alternatives)) {
    if (options.section(section)) notes.push(`${section}: ${text}`)
    options.skip(section)
  }

  for (const path of unreadLike(/^experimental\.\w*plugins\./i, 3)) {
    const isBuiltIn = /crowdsec-bouncer/i.test(options.text(`${path.toLowerCase()}.modulename`))
    const note = `${path}: plugins are not supported, so every route with such a middleware is closed`
    if (!isBuiltIn) notes.push(note)
    options.skip(path.toLowerCase())
  }

  for (const option of neededOptions) {
    const text = `${option} is not supported, so the servers that need it would fail; give their services a serversTransport of the dynamic file, with rootCAs`
    if (options.skip(option.toLowerCase())) remarks.risks.push({ option, text })
  }

  const logOptions = unreadLike(/^accesslog\./i, 3).map((path) => path.toLowerCase())
  options.ignore(...ignoredOptions, ...obsoleteOptions, ...logOptions)
  // As in a stack file, the `x-` sections only hold anchors.
  options.skip(...unreadLike(/^x-/i, 1).map((path) => path.toLowerCase()))

  for (const path of unreadLike(/^providers\.(?!(?:docker|swarm|file)$)/i, 2)) {
    failures.push({ option: path, text: `${path} is not supported, so its routes are missing` })
    options.skip(path.toLowerCase())
  }

  unknownOptions.push(...options.takeUnknown())
  errors.push(...options.finish())
  notes.push(...options.warnings)
}
