// Handlers for `/mesh/edge`. An enabled edge claims its ports in the catalog, so it shares no port with a
// service.
import { X509Certificate } from 'node:crypto'
import * as z from 'zod'
import { parseIpRange } from '#mesh/base/ip-address.ts'
import { isJsonObject, type JsonObject } from '#mesh/base/json.ts'
import { orNull } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { watchVacancies } from '#model/addresses/report.ts'
import { defaultLimit, findLimitError, type EdgeLimits } from '#model/labels/limits.ts'
import {
  canonicalEntryPoint,
  isBuiltInEntryPoint,
  openedSiteLimits,
  mergeDefaults,
  trustedRangesOf,
  type EdgeSettings,
  type EntryPointSettings,
} from '#model/edge/settings.ts'
import { isListenItem, maxListenItems } from '#model/edge/listen.ts'
import { renderWarnings } from '#model/warnings.ts'
import { readDynamicFile, withoutKeys } from '#model/edge/read/traefik/dynamic-file.ts'
import { findDefaultsError } from '#model/edge/read/check-defaults.ts'
import { parseConstraints } from '#model/edge/read/traefik/constraints.ts'
import { findDefaultRuleError } from '#model/edge/read/traefik/default-rule.ts'
import { validateConstraint } from '#model/cluster/constraint.ts'
import { isSelfReported, selectedNodes } from '#model/cluster/edge-nodes.ts'
import { clientAuthOptionsOf, edgeObject, storedEdgeSettings } from '#model/cluster/edge.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { ClusterView } from '#model/observed.ts'
import { validatePublishedPort } from '#model/published-ports.ts'
import type { EdgeChange } from '#model/responses/endpoints/requests.ts'
import { servicesOf } from '#model/service.ts'
import { hasRole } from '../auth/authorize.ts'
import { acmeChangeSchema, applyAcmeChange, checkDirectory } from '../certificates/acme-schema.ts'
import { checkLegoProvider } from '../certificates/lego-checks.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { badRequest, conflict, forbidden } from '../server/api-error.ts'
import { decode } from '../server/decode.ts'
import { readJson } from '../server/request-body.ts'
import { queryFlag, sendJson } from '../server/request-context.ts'
import { aliasFields, bridgeAliasesOf, changeAliases } from './alias-settings.ts'
import { awaitListings, changeProviders, containerFields } from './container-nodes.ts'
import { defaultsSchema, entryPointName, findLiftedDefaults } from './entry-point-defaults.ts'
import { changeReach, checkReach, reachFields } from './reach-settings.ts'
import { allRouteWarnings, ruleFilterFor, trustWarningsOf } from './route-list.ts'
import { createOrUpdate } from '../server/lookup.ts'

const filePath = z.string().max(4096)

const maxEntryPoints = 64
const tooManyEntryPoints = `the edge can have at most ${maxEntryPoints} entry points`
const maxDigests = 1024

/** A name of the engine. It appears in the commands that `doctor` suggests. */
const engineName = z.string().regex(/^\w[\w.-]{0,254}$/)

const ranges = z
  .array(z.string().refine((text) => parseIpRange(text) !== null, 'must be an address or a CIDR'))
  .max(256)

const changeSchema = z.strictObject({
  Enabled: z.boolean().exactOptional(),
  /** The entry points to add. Each replaces a current entry point of the same name. */
  EntryPoints: z
    .array(
      z.strictObject({
        Name: entryPointName,
        Protocol: z.enum(['tcp', 'udp']).default('tcp'),
        Port: z.int().min(1).max(65_535),
        IsInternal: z.literal(true).exactOptional(),
        Listen: z
          .array(z.string().refine(isListenItem, 'must be one address, a CIDR or an interface'))
          .min(1)
          .max(maxListenItems)
          .exactOptional(),
      }),
    )
    .max(maxEntryPoints, tooManyEntryPoints)
    .default([]),
  RemovedEntryPoints: z.array(entryPointName).max(maxEntryPoints, tooManyEntryPoints).default([]),
  Constraints: z.array(z.string().max(1024)).max(64).exactOptional(),
  ExposedByDefault: z.boolean().exactOptional(),
  InsecureSkipVerify: z.boolean().exactOptional(),
  ForgetsRequests: z.boolean().exactOptional(),
  Trust: ranges.exactOptional(),
  ProxyProtocolTrust: ranges.exactOptional(),
  /** The format of the access log. The empty text turns the log off. */
  AccessLogFormat: z.enum(['common', 'json', '']).exactOptional(),
  /**
   * The limits to change, by name. They are merged into the current limits, and the value `default`
   * removes a limit.
   */
  Limits: z.record(z.string(), z.string().max(64)).exactOptional(),
  Network: z.string().max(255).exactOptional(),
  PingEntryPoint: z.union([z.literal(''), entryPointName]).exactOptional(),
  ...containerFields,
  ...reachFields,
  ...aliasFields,
  /** A change that is merged into the current ACME settings. */
  Acme: acmeChangeSchema.exactOptional(),
  Dynamic: z.custom<JsonObject>(isJsonObject, 'must be an object').exactOptional(),
  UnappliedPath: filePath.exactOptional(),
  FileSource: z
    .strictObject({
      Node: z.string().max(64),
      Path: filePath,
      WorkingDirectory: filePath,
      Mounts: z.record(filePath, filePath),
      Env: z.record(z.string(), z.string()),
    })
    .exactOptional(),
  RemovesFileSource: z.boolean().exactOptional(),
  /**
   * Changes to the defaults of entry points, by name. They are merged field by field, and an empty
   * or false value removes a field.
   */
  EntryPointDefaults: z.record(z.string(), defaultsSchema).exactOptional(),
  DefaultRule: z.string().max(1024).exactOptional(),
  ServiceConstraints: z
    .string()
    .max(1024)
    .refine(
      (text) => typeof parseConstraints(text) !== 'string',
      'must be an expression of Label and LabelRegex',
    )
    .exactOptional(),
  RuleSyntax: z.enum(['v3', '']).exactOptional(),
  TraefikLabels: z.record(z.string(), z.string()).exactOptional(),
  UsersFiles: z.record(filePath, z.array(z.string())).exactOptional(),
  ImportDigests: z
    .record(z.string().max(255), z.string().max(64))
    .refine((digests) => Object.keys(digests).length <= maxDigests, 'has too many entries')
    .exactOptional(),
  Switch: z
    .strictObject({
      Phase: z.enum(['switching', 'done', 'returning']),
      Node: z.string().max(64),
      Container: engineName,
      ComposeService: engineName.exactOptional(),
      RestartPolicy: z.strictObject({ Name: engineName, MaximumRetryCount: z.int().min(0) }),
      OpenedSites: z
        .array(z.string().max(openedSiteLimits.maxLength))
        .max(openedSiteLimits.maxCount)
        .exactOptional(),
    })
    .exactOptional(),
  RemovesSwitch: z.boolean().exactOptional(),
  Fallback: z
    .strictObject({
      Servers: z
        .array(z.strictObject({ Node: z.string().max(64), Address: z.union([z.ipv4(), z.ipv6()]) }))
        .max(1000),
      Ports: z.record(entryPointName, z.int().min(1).max(65_535)),
      Nodes: z.array(z.string().max(64)).max(1000),
      Services: z.array(z.string().max(255)).max(10_000),
      IsDraining: z.boolean().exactOptional(),
    })
    .exactOptional(),
  RemovesFallback: z.boolean().exactOptional(),
} satisfies Record<keyof EdgeChange, z.ZodType>)

type SettingsChange = z.infer<typeof changeSchema>

/**
 * `GET /mesh/edge`: the edge's settings. The dynamic file holds hashes and tokens, so a response
 * with it is audited. A reader does not get the file, and `brief` leaves it out for clients that
 * poll.
 */
export const inspectEdge: ApiHandler<'GET /mesh/edge'> = async (context, request) => {
  const { catalog } = await context.requestedView(request)
  const settings = storedEdgeSettings(catalog)
  const {
    Dynamic = {},
    TraefikLabels,
    UsersFiles,
    FileSource,
    ImportDigests: _digests,
    ...withoutFile
  } = settings
  const { caller, query, actor, res } = request
  if (queryFlag(query, 'brief') || !hasRole(catalog, caller, 'deployer')) {
    const DefaultRule = ruleFilterFor(catalog, caller)(settings.DefaultRule ?? '')
    return sendJson(request, 200, { ...withoutFile, ...(DefaultRule && { DefaultRule }) })
  }
  const send = async (): Promise<void> => sendJson(request, 200, settings)
  await (Object.keys({ ...Dynamic, ...TraefikLabels, ...UsersFiles, ...FileSource }).length > 0
    ? context.deps.audit.record(actor, request, res, send)
    : send())
}

/**
 * `POST /mesh/edge`: changes the settings that the body names, and responds with all settings.
 *
 * @throws ApiError 409 if a service publishes the port of an entry point.
 */
export const updateEdge: ApiHandler<'POST /mesh/edge'> = async (context, request) => {
  context.requireManager()
  const { change, fileWarnings } = decodeChange(await readJson(request.req))
  await checkDirectory(context, change.Acme)
  const dnsWarnings = await checkNewProvider(context, change)

  let liftWarnings: readonly string[] = []
  const write = async ({ catalog }: ClusterView): Promise<EdgeSettings> => {
    const current = storedEdgeSettings(catalog)
    const settings = applyChange(current, change, catalog)
    const isChoice = !jsonEqual(settings.Containers, current.Containers)
    if (isChoice && !hasRole(catalog, request.caller, 'admin')) {
      throw forbidden(
        'only an admin may choose the nodes whose containers get routes',
        'root on such a node can then add routes',
      )
    }
    const hasSameAliases = jsonEqual(bridgeAliasesOf(settings), bridgeAliasesOf(current))
    if (!hasSameAliases && !hasRole(catalog, request.caller, 'admin')) {
      throw forbidden(
        "only an admin may change the edge's aliases on a node's own networks",
        "an alias takes names and addresses from that node's containers",
      )
    }
    if (change.FileSource && !hasRole(catalog, request.caller, 'admin')) {
      throw forbidden(
        'only an admin may choose the files that a watcher follows',
        'the watcher reads them as root',
      )
    }

    checkSettings(settings, change, catalog)

    liftWarnings = [
      ...findLiftedRequirements(current, change.Dynamic),
      ...findLiftedDefaults(current, settings),
    ]
    await context.write([createOrUpdate(catalog, edgeObject(settings))])
    return settings
  }

  const vacancies = watchVacancies(context.localView())
  const Settings = await retryOnContention(context, write)
  if (change.Enabled || change.Containers.length > 0) await awaitListings(context)

  const routeWarnings = allRouteWarnings(context.localView())
  const Nodes = selectedNodes(context.localView().catalog, Settings).map(({ name }) => name)
  const constraintWarnings = (change.Constraints ?? [])
    .filter(isSelfReported)
    .map(
      (text) =>
        `any node can meet ${text} by what it reports about itself, and then gets the edge's keys; prefer node.labels`,
    )
  const warnings = renderWarnings([
    ...fileWarnings,
    ...dnsWarnings,
    ...liftWarnings,
    ...constraintWarnings,
    ...(Settings.Containers &&
    Settings.Constraints?.length &&
    (change.Constraints || change.Containers.length > 0)
      ? [
          'the route labels of containers, with their password hashes, also reach the nodes outside the edge',
        ]
      : []),
    ...vacancies(context.localView()),
    ...routeWarnings,
    ...trustWarningsOf(context, trustedRangesOf(change)),
  ])
  sendJson(request, 200, { Settings, Nodes, ...warnings, Warnings: warnings.Warnings ?? [] })
}

/** Tries the DNS provider that a change chooses, and returns warnings about what stays unknown. */
async function checkNewProvider(context: ApiContext, change: SettingsChange): Promise<string[]> {
  const { catalog } = context.localView()
  const current = storedEdgeSettings(catalog)
  if (change.Acme?.Dns === undefined || jsonEqual(change.Acme.Dns, current.Acme?.Dns)) return []
  return checkLegoProvider(context, applyChange(current, change, catalog), change.Acme.KnownNames)
}

/** Decodes the body of `POST /mesh/edge`, with the checks that need no catalog. */
function decodeChange(body: unknown): { change: SettingsChange; fileWarnings: readonly string[] } {
  const change = decode(changeSchema, body, 'edge settings')
  const fileWarnings = change.Dynamic === undefined ? [] : checkDynamicFile(change.Dynamic)
  // An import stores any rule. The routers that need an invalid rule are then off, and get no other host.
  const isImport = change.ImportDigests !== undefined
  const ruleError = !isImport && change.DefaultRule && findDefaultRuleError(change.DefaultRule)
  if (ruleError) throw badRequest('the default rule is invalid', ruleError)
  if (
    JSON.stringify({ ...change.TraefikLabels, ...change.UsersFiles }).length > maxDynamicFileBytes
  ) {
    throw badRequest(`Traefik's labels are larger than ${maxDynamicFileBytes / 1024} KB`)
  }
  return { change, fileWarnings }
}

/**
 * Returns the settings that a body of `POST /mesh/edge` would lead to.
 *
 * @param isStrict - Also makes the checks of a write. An import previews while its ports are still in use.
 * @throws ApiError 400 if the body is malformed.
 */
export function settingsAfter(
  catalog: CatalogReader,
  body: unknown,
  isStrict: boolean,
): EdgeSettings {
  const { change } = decodeChange(body)
  const settings = applyChange(storedEdgeSettings(catalog), change, catalog)
  if (isStrict) checkSettings(settings, change, catalog)
  return settings
}

function checkSettings(
  settings: EdgeSettings,
  change: SettingsChange,
  catalog: CatalogReader,
): void {
  checkEntryPoints(settings, catalog)
  if (change.Constraints !== undefined) checkConstraints(settings, catalog)
  const defaultsError = findDefaultsError(settings)
  if (defaultsError !== null) throw badRequest('the edge was not changed', defaultsError)
  checkReach(settings, change)
}

function checkConstraints(settings: EdgeSettings, catalog: CatalogReader): void {
  const { Constraints = [] } = settings
  for (const error of Constraints.map(validateConstraint)) {
    if (error !== null) throw badRequest(error)
  }
  if (selectedNodes(catalog, settings).length > 0) return
  throw badRequest(
    `no node meets ${Constraints.join(' and ')}`,
    'no node would serve the edge',
    'label a node first, as in `meshctl node update --label-add edge=true NODE`',
  )
}

function applyChange(
  current: EdgeSettings,
  change: SettingsChange,
  catalog: CatalogReader,
): EdgeSettings {
  const {
    EntryPoints: added,
    RemovedEntryPoints: removed,
    Acme: acmeChange,
    EntryPointDefaults: defaults,
    Containers: chosen,
    RemovedContainers,
    RemovesFallback,
    RemovesSwitch,
    RemovesFileSource,
    Reach,
    RemovedReach,
    Aliases,
    RemovedAliases,
    ...others
  } = change
  const { Acme: currentAcme, EntryPointDefaults: _, Containers: old, ...kept } = current
  const Containers = changeProviders(catalog, old ?? [], chosen, RemovedContainers)
  const Acme = applyAcmeChange(currentAcme, acmeChange, catalog)

  const entryPoints = new Map(current.EntryPoints.map((one) => [one.Name, one]))
  for (const name of removed) {
    if (isBuiltInEntryPoint(name)) throw badRequest(`the entry point ${name} cannot be removed`)
    if (!entryPoints.delete(name)) throw badRequest(`there is no entry point ${name}`)
  }
  for (const entryPoint of added) entryPoints.set(entryPoint.Name, entryPoint)
  for (const name of Object.keys(defaults ?? {}).map(canonicalEntryPoint)) {
    if (!entryPoints.has(name)) throw badRequest(`there is no entry point ${name}`)
  }

  return {
    ...kept,
    ...others,
    ...changeReach(current, Reach, RemovedReach),
    ...(RemovesFileSource && current.FileSource && { FileSource: null }),
    ...(RemovesSwitch && { Switch: null }),
    ...(RemovesFallback && { Fallback: null }),
    ...(others.Dynamic && { Dynamic: withoutKeys(others.Dynamic) }),
    ...(others.Dynamic && current.UnappliedPath && { UnappliedPath: '' }),
    ...(others.Limits && { Limits: mergeLimits(current.Limits, others.Limits) }),
    EntryPoints: [...entryPoints.values()],
    ...(Containers.length > 0 && { Containers }),
    ...changeAliases(catalog, current, { added: Aliases, removed: RemovedAliases }, [
      ...entryPoints.values(),
    ]),
    ...(Acme && { Acme }),
    ...mergeDefaults(current, defaults ?? {}, [...entryPoints.keys()]),
  }
}

function mergeLimits(current: EdgeLimits | undefined, change: EdgeLimits): EdgeLimits {
  for (const [name, value] of Object.entries(change)) {
    const error = findLimitError(name, value)
    if (error !== null) throw badRequest(error)
  }
  const merged = Object.entries({ ...current, ...change })
  return Object.fromEntries(merged.filter(([, value]) => value !== defaultLimit))
}

/**
 * Largest size of the dynamic file as JSON. Bounded, because every node keeps the file in memory.
 */
const maxDynamicFileBytes = 256 * 1024

/** Rejects a file with errors, because it would close the routes that use it. Returns its warnings. */
function checkDynamicFile(document: JsonObject): readonly string[] {
  if (Buffer.byteLength(JSON.stringify(document)) > maxDynamicFileBytes) {
    throw badRequest(`the file is larger than ${maxDynamicFileBytes / 1024} KB`)
  }
  const file = readDynamicFile(document)
  const errors = [...file.errors]
  for (const options of file.tlsOptions.values()) {
    if (hasDamagedCertificate(options.clientAuth?.caPem ?? '')) {
      errors.push(`tls.options.${options.name} has a CA that is no valid certificate`)
    }
  }
  if (errors.length === 0) return file.warnings
  throw badRequest('the file was not applied', errors.slice(0, 10).join('; '))
}

/**
 * Returns a warning for the TLS options that no longer require a client certificate. Routers whose options
 * are missing are closed, but no router names `default`.
 */
function findLiftedRequirements(current: EdgeSettings, document?: JsonObject): string[] {
  const required = clientAuthOptionsOf(current).filter(({ clientAuth }) => clientAuth?.isRequired)
  if (document === undefined || required.length === 0) return []
  const { tlsOptions } = readDynamicFile(document)
  return required.flatMap(({ name, clientAuth }) => {
    const next = tlsOptions.get(name)
    if (next === undefined && name !== 'default') return []
    if (!next?.clientAuth?.isRequired) {
      return `tls.options.${name} no longer requires a client certificate`
    }
    return clientAuth?.isVerified && !next.clientAuth.isVerified
      ? `tls.options.${name} no longer verifies client certificates`
      : []
  })
}

const hasDamagedCertificate = (pem: string): boolean =>
  (pem.match(/-----BEGIN CERTIFICATE-----[^-]*(?:-----END CERTIFICATE-----)?/g) ?? []).some(
    (block) => orNull(() => new X509Certificate(block)) === null,
  )

function checkEntryPoints(
  { Enabled, EntryPoints, PingEntryPoint: ping }: EdgeSettings,
  catalog: CatalogReader,
): void {
  if (ping && !EntryPoints.some(({ Name, Protocol }) => Name === ping && Protocol === 'tcp')) {
    throw badRequest(
      `/ping needs the TCP entry point ${ping}`,
      undefined,
      `add it with --entrypoint-add ${ping}=PORT, or use --ping none`,
    )
  }
  if (EntryPoints.length > maxEntryPoints) {
    throw badRequest(tooManyEntryPoints)
  }

  const names = new Map<string, string>()
  for (const entryPoint of EntryPoints) {
    const { Name, Protocol, Port, Listen } = entryPoint
    if (isBuiltInEntryPoint(Name) && Protocol !== 'tcp') {
      throw badRequest(`the entry point ${Name} must use TCP`)
    }
    if (Listen !== undefined) checkMayHaveAddress(entryPoint)
    for (const place of Listen?.map((item) => ` on ${item}`) ?? ['']) {
      const port = `${Port}/${Protocol}${place}`
      const first = names.getOrInsert(port, Name)
      if (first !== Name) {
        throw badRequest(`the entry points ${first} and ${Name} both use port ${port}`)
      }
    }
    if (Enabled) checkPortIsFree(entryPoint, catalog)
  }
}

function checkMayHaveAddress({ Name, Protocol, IsInternal }: EntryPointSettings): void {
  const what = `the entry point ${Name} cannot have an address`
  if (IsInternal) throw badRequest(what, 'an internal entry point is open only at aliases')
  if (Protocol === 'udp') throw badRequest(what, 'only a TCP entry point can have one')
}

/**
 * Refuses an entry point whose port is reserved, or published by a service. The catalog would
 * detect an ingress port too, but ports in host mode have no claim.
 */
function checkPortIsFree(
  { Name, Protocol, Port, Listen }: EntryPointSettings,
  catalog: CatalogReader,
): void {
  const problem = validatePublishedPort(catalog, Port, Protocol)
  if (problem !== null) throw badRequest(problem, undefined, `choose another port for ${Name}`)
  const holder = servicesOf(catalog).find(({ ports }) =>
    ports.some(({ protocol, publishedPort }) => protocol === Protocol && publishedPort === Port),
  )
  if (holder === undefined) return
  throw conflict(
    `the entry point ${Name} cannot use port ${Port}/${Protocol}`,
    `service ${holder.name} publishes it`,
    `remove that port from ${holder.name}, or choose another one with \`meshctl edge update --entrypoint-add ${Name}=${Listen ? 'ADDRESS:' : ''}PORT\``,
  )
}
