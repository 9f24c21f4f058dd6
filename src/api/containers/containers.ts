import { Resolver } from 'node:dns'
import { isIPv4 } from 'node:net'
import type { ContainerInspectInfo } from 'dockerode'
import * as z from 'zod'
import { isLoopbackIp } from '#mesh/base/ip-address.ts'
import { parseJsonObject } from '#mesh/base/json.ts'
import { callersLabel } from '#model/labels/callers-label.ts'
import { forwardingOptions, networksOf } from '#model/network.ts'
import type { ApiNetwork } from '#model/responses/objects.ts'
import { checkReaderFilters, isReader, textForReader } from '../auth/readers.ts'
import { listAllEngineNetworks } from '../networks/lookup.ts'
import { badRequest, conflict, forbidden } from '../server/api-error.ts'
import type { LocalEngine } from '../server/local-engine.ts'
import type { ApiContext } from '../server/api-context.ts'
import { readBody } from '../server/request-body.ts'
import type { RequestContext } from '../server/request-context.ts'
import {
  checkStaticAddress,
  findOverlay,
  overlayIdOf,
  resolveForJoin,
  type JoinableNetwork,
} from './bridges.ts'
import { goStruct, parseLossless, toBody } from '../server/lossless-json.ts'
import { pruneContainers } from './prune-containers.ts'
import { redirectSockets, sendContainers, serveMountRequest } from './socket-mounts.ts'

type EngineRequest = Omit<RequestContext, 'reference'>

/**
 * Serves a request for the engine that may name an overlay network or a mount, that a role limits, or
 * that prunes containers.
 *
 * @returns False if it is another request, which the caller must forward.
 * @throws ApiError if a container has `mesh.callers`, or cannot join a network; see `resolveForJoin`.
 */
export async function serveContainerRequest(
  context: ApiContext,
  engine: LocalEngine,
  request: EngineRequest,
): Promise<boolean> {
  const route = `${request.method} ${request.path}`
  const [, network = '', verb] =
    /^POST \/networks\/([^/%]+)\/(connect|disconnect)$/.exec(route) ?? []
  const isLimited =
    readerDocuments.test(route) && isReader(context.localView().catalog, request.caller)
  if (isLimited) checkReaderFilters(request.query)

  if (route === 'POST /containers/create') await createContainer(context, engine, request)
  else if (route === 'POST /containers/prune') await pruneContainers(context, engine, request)
  else if (verb === 'connect') await connect(context, engine, request, network)
  else if (verb === 'disconnect') await disconnect(context, engine, request, network)
  else if (/^GET \/containers\/(?:[^/]+\/)?json\/?$/.test(route)) {
    return read(context, engine, request, isLimited)
  } else if (/^GET \/containers\/[^/]+\/top\/?$/.test(route)) await top(context, engine, request)
  else if (/^GET \/containers\/[^/]+\/logs\/?$/.test(route)) await logs(context, engine, request)
  else if (isLimited) {
    await sendContainers(engine, request.req.url ?? '/', request.res, textForReader)
  } else return serveMountRequest(engine, request)
  return true
}

/** Matches the requests to the engine that a reader may send, except for logs, processes and statistics. */
const readerDocuments = /^GET \/(?:system|volumes|images|containers\/(?:[^/]+\/)?json)(?:\/|$)/

/**
 * Forwards `GET /containers/{id}/logs` to the engine. A reader gets no details, because those are the
 * values of the variables and labels that the log driver's options name.
 */
function logs(
  context: ApiContext,
  engine: LocalEngine,
  { caller, req, res, query }: EngineRequest,
): Promise<void> {
  if (isReader(context.localView().catalog, caller)) {
    const allowed = new URLSearchParams([...query].filter(([name]) => name !== 'details'))
    req.url = `${req.url?.split('?', 1)[0]}?${allowed.toString()}`
  }
  return engine.forward(req, res)
}

/**
 * Forwards `GET /containers/{id}/top` to the engine. A reader gets only the names of programs,
 * because their arguments and environment can hold a secret.
 */
function top(
  context: ApiContext,
  engine: LocalEngine,
  { caller, req, res, query }: EngineRequest,
): Promise<void> {
  if (!isReader(context.localView().catalog, caller)) return engine.forward(req, res)
  if ([...query.values()].some((value) => value !== '')) {
    throw forbidden('a reader may not pass options to ps', 'they could reveal a secret')
  }
  const columns = new URLSearchParams({ ps_args: '-eo user,pid,ppid,stime,tty,time,comm' })
  req.url = `${req.url?.split('?', 1)[0]}?${columns.toString()}`
  return engine.forward(req, res)
}

// Only the fields that matter here. A body that does not fit goes to the engine, which rejects it.
const endpointSchema = goStruct({
  IPAMConfig: goStruct({ IPv4Address: z.string().nullish() }).nullish(),
}).nullish()
const createSchema = goStruct({
  Labels: z.record(z.string(), z.unknown()).nullish(),
  HostConfig: goStruct({
    NetworkMode: z.string().nullish(),
    Dns: z.array(z.string()).nullish(),
    DnsOptions: z.array(z.string()).nullish(),
  }).nullish(),
  NetworkingConfig: goStruct({
    EndpointsConfig: z.record(z.string(), endpointSchema).nullish(),
  }).nullish(),
})
const connectSchema = goStruct({ Container: z.string().nullish(), EndpointConfig: endpointSchema })

type EndpointSettings = z.infer<typeof endpointSchema>

async function createContainer(
  context: ApiContext,
  engine: LocalEngine,
  { req, res }: EngineRequest,
): Promise<void> {
  const original = await redirectSockets(engine, await readBody(req))
  const body = createSchema.safeParse(parseLossless(original)).data
  if (body?.Labels?.[callersLabel] !== undefined) {
    throw badRequest(
      `${callersLabel} cannot restrict a stand-alone container`,
      'the container would accept every caller',
      'run it as a service, or remove the label',
    )
  }

  const mode = body?.HostConfig?.NetworkMode ?? ''
  const endpoints = Object.entries(body?.NetworkingConfig?.EndpointsConfig ?? {})

  const joined = new Map<string, JoinableNetwork>()
  for (const reference of new Set([mode, ...endpoints.map(([name]) => name)])) {
    const network = await resolveForJoin(context, engine, reference)
    if (network !== null) joined.set(reference, network)
  }
  const [first] = joined.values()
  if (body === undefined || first === undefined) return engine.forward(req, res, original)

  const EndpointsConfig = Object.fromEntries(
    endpoints.map(([name, settings]) => {
      const network = joined.get(name)
      return network === undefined
        ? [name, settings]
        : [network.bridgeName, onBridge(context, network, settings)]
    }),
  )

  const { Dns, DnsOptions } = body.HostConfig ?? {}
  const { servers = [], options = [] } = (await engine.dockerd.read())?.dns ?? {}
  const fallback = servers.length > 0 ? servers : remoteResolvers()
  const HostConfig = {
    ...body.HostConfig,
    NetworkMode: joined.get(mode)?.bridgeName ?? mode,
    // The engine queries a loopback resolver from the host, where meshd cannot intercept the query.
    // The other servers take over if the container is disconnected from the network.
    Dns: [...new Set([first.overlay.gateway, ...(Dns?.length ? Dns : fallback)])],
    DnsOptions: forwardingOptions(DnsOptions?.length ? DnsOptions : options),
  }
  const NetworkingConfig = { ...body.NetworkingConfig, EndpointsConfig }
  return engine.forward(req, res, toBody({ ...body, HostConfig, NetworkingConfig }))
}

/** The host's name servers that a container can reach. */
const remoteResolvers = (): string[] =>
  new Resolver().getServers().filter((server) => isIPv4(server) && !isLoopbackIp(server))

async function connect(
  context: ApiContext,
  engine: LocalEngine,
  { req, res }: EngineRequest,
  reference: string,
): Promise<void> {
  const original = await readBody(req)
  const network = await resolveForJoin(context, engine, reference)
  const body = connectSchema.safeParse(parseLossless(original)).data
  if (network === null || body === undefined) return engine.forward(req, res, original)
  await requireDetached(engine, body.Container ?? '', network)
  const EndpointConfig = onBridge(context, network, body.EndpointConfig)
  req.url = withNetwork(req.url, network.bridgeName)
  return engine.forward(req, res, toBody({ ...body, EndpointConfig }))
}

/**
 * Checks that a container is not on the network yet.
 *
 * @throws ApiError 409 with Swarm's text, which clients match, if it runs on the network.
 */
async function requireDetached(
  engine: LocalEngine,
  container: string,
  { overlay, bridgeName }: JoinableNetwork,
): Promise<void> {
  const url = `/containers/${encodeURIComponent(container)}/json`
  const info = (await engine.optionalJson(url)) as Partial<ContainerInspectInfo> | null
  if (!info?.NetworkSettings?.Networks?.[bridgeName]?.EndpointID) return
  throw conflict(`${info.Name?.slice(1)} is already attached to network ${overlay.name}`)
}

async function disconnect(
  context: ApiContext,
  engine: LocalEngine,
  { req, res }: EngineRequest,
  reference: string,
): Promise<void> {
  const name = engineNameOf(context, await listAllEngineNetworks(engine), reference)
  req.url = withNetwork(req.url, name)
  return engine.forward(req, res)
}

/** Returns the name of an overlay's bridge among `networks`. Any other reference stays as it is. */
function engineNameOf(
  context: ApiContext,
  networks: readonly ApiNetwork[],
  reference: string,
): string {
  const overlay = findOverlay(context, reference)
  if (overlay === undefined) return reference
  return networks.find((each) => overlayIdOf(each) === overlay.id)?.Name ?? overlay.name
}

const withNetwork = (url: string | undefined, name: string): string =>
  (url ?? '').replace(/\/networks\/[^/]+/, `/networks/${encodeURIComponent(name)}`)

/** Checks a container's settings for an overlay, and drops the id, which the engine does not know. */
function onBridge(
  context: ApiContext,
  network: JoinableNetwork,
  settings: EndpointSettings,
): object {
  const { NetworkID: _, ...rest } = settings ?? {}
  const address = settings?.IPAMConfig?.IPv4Address
  if (address) checkStaticAddress(context, network, address)
  return rest
}

/**
 * Serves a listing or an inspection with the ids and names of overlays in place of those of their bridges.
 * Compose recreates a container whose `NetworkID` is not that of its network.
 *
 * @param isLimited - Whether the caller is a reader.
 * @returns False if there is nothing to change.
 */
async function read(
  context: ApiContext,
  engine: LocalEngine,
  request: EngineRequest,
  isLimited: boolean,
): Promise<boolean> {
  const { req, res, query } = request
  const { catalog } = context.localView()
  if (!isLimited && networksOf(catalog).length === 0) return serveMountRequest(engine, request)

  const networks = await listAllEngineNetworks(engine)
  const overlayIds = new Map(networks.map((each) => [each.Id, overlayIdOf(each)]))
  const overlayNames = new Map(
    networks.map((each) => [each.Name, findOverlay(context, overlayIdOf(each) ?? '')?.name]),
  )
  const url = withNetworkFilter(req.url ?? '/', query, (value) =>
    engineNameOf(context, networks, String(value)),
  )

  // Inside a JSON string the quotes would be escaped, so this matches only fields.
  await sendContainers(engine, url, res, (body) =>
    (isLimited ? textForReader(body) : String(body))
      .replace(/(?<="NetworkID":")[0-9a-f]{64}(?=")/g, (id) => overlayIds.get(id) ?? id)
      .replace(networkNames, (name) => overlayNames.get(name) ?? name),
  )
  return true
}

/**
 * Matches the places in JSON text that may hold a network's name: the value of `NetworkMode`, and
 * the keys of objects, as in `NetworkSettings.Networks`.
 */
const networkNames = /(?<="NetworkMode":")[\w.-]+(?=")|(?<=[{,]")[\w.-]+(?=":\{)/g

/** Replaces each value of the `network` filter. */
function withNetworkFilter(
  url: string,
  query: URLSearchParams,
  nameOf: (value: unknown) => string,
): string {
  const filters = parseJsonObject(query.get('filters') ?? '')
  const values = filters?.['network']
  if (typeof values !== 'object' || values === null) return url
  // All keys of one request must have the same form: lists, or objects with the values as keys.
  const network: unknown = Array.isArray(values)
    ? values.map(nameOf)
    : Object.fromEntries(Object.entries(values).map(([value, isOn]) => [nameOf(value), isOn]))
  const changed = new URLSearchParams(query)
  changed.set('filters', JSON.stringify({ ...filters, network }))
  return `${url.slice(0, url.indexOf('?'))}?${changed.toString()}`
}
