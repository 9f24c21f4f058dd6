// `meshctl edge` and `meshctl route`.
import { readFileSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { isJsonObject, type Json, type JsonObject } from '#mesh/base/json.ts'
import type { ApiRouter } from '#model/responses/extensions.ts'
import { edgeLimits } from '#model/labels/edge-limits.ts'
import {
  httpEntryPoint,
  httpsEntryPoint,
  type EdgeSettings,
  type EntryPointSettings,
} from '#model/edge/settings.ts'
import { fileError, invalidValue, usageError } from '../session/command-error.ts'
import { acmeChangeOf } from '../flags/acme-flags.ts'
import { FlagValues } from '../flags/flag-values.ts'
import {
  printListing,
  printObjects,
  withDashes,
  type ListingOptions,
  type ListingRow,
} from '../output/listing.ts'
import { parseFilterFlags, printWarnings, readText, type Session } from '../session/session.ts'
import { listRouteTraffic } from '../output/route-traffic.ts'

const switches = {
  'redirect-https': 'RedirectHttps',
  'tls-default': 'TlsDefault',
  'exposed-by-default': 'ExposedByDefault',
  'insecure-skip-verify': 'InsecureSkipVerify',
} as const

/** `edge enable`. Settings without a flag stay as they are. */
export async function enableEdge(session: Session, options: object): Promise<void> {
  const flags = new FlagValues(options, session.io.env)
  const trust = flags.texts('trust')?.flatMap((list) => list.split(','))
  const constraints = flags.texts('constraint')
  const accessLog = flags.text('access-log')
  const limits = Object.keys(edgeLimits).flatMap((name) => {
    const value = flags.text(name)
    return value === undefined ? [] : [[name, value] as const]
  })
  const [Network, PingEntryPoint] = ['network', 'ping'].map((flag) =>
    flags.text(flag)?.replace(/^none$/, ''),
  )
  const result = await session.client.updateEdge({
    Enabled: true,
    ...(limits.length > 0 && { Limits: Object.fromEntries(limits) }),
    ...(Network !== undefined && { Network }),
    ...(PingEntryPoint !== undefined && { PingEntryPoint }),
    ...Object.fromEntries(Object.entries(switches).map(([flag, key]) => [key, flags.isOn(flag)])),
    EntryPoints: entryPointsOf(flags),
    RemovedEntryPoints: flags.texts('entrypoint-rm') ?? [],
    ...(constraints && { Constraints: constraints.filter((text) => text !== 'none') }),
    ...(trust && { Trust: trust.filter((range) => range !== 'none') }),
    ...(accessLog !== undefined && parseAccessLog(accessLog)),
    ...(await acmeChangeOf(flags)),
  })
  printWarnings(session, result)
  const ports = result.Settings.EntryPoints.map(
    ({ Name, Port, Protocol }) => `${Name} ${Port}/${Protocol}`,
  )
  const nodes = result.Settings.Constraints?.length
    ? result.Nodes.join(', ') || 'no node'
    : 'every node'
  session.io.out(`The edge is enabled on ${nodes}: ${ports.join(', ')}\n`)
  if (accessLog !== undefined && result.Settings.AccessLogFormat !== undefined) {
    session.io.out(
      'Each node writes /var/log/meshd/access.log, or without systemd access.log in its data directory.\n',
    )
  }
}

function entryPointsOf(flags: FlagValues): EntryPointSettings[] {
  const builtIn = Object.entries({ 'http-port': httpEntryPoint, 'https-port': httpsEntryPoint })
  const changed = builtIn.flatMap(([flag, Name]): EntryPointSettings[] => {
    const port = flags.text(flag)
    if (port === undefined) return []
    if (!/^\d{1,5}$/.test(port)) throw invalidValue(`--${flag}`, port, 'give a port number')
    return [{ Name, Protocol: 'tcp', Port: Number(port) }]
  })
  return [...changed, ...(flags.texts('entrypoint') ?? []).map(parseEntryPoint)]
}

function parseEntryPoint(value: string): EntryPointSettings {
  const [, Name, port, protocol] = /^([^=]+)=:?(\d{1,5})(?:\/(tcp|udp))?$/.exec(value) ?? []
  if (Name === undefined) {
    throw invalidValue('--entrypoint', value, 'write it as postgres=5432 or syslog=514/udp')
  }
  return { Name, Protocol: protocol === 'udp' ? 'udp' : 'tcp', Port: Number(port) }
}

function parseAccessLog(value: string): Pick<EdgeSettings, 'AccessLogEvery' | 'AccessLogFormat'> {
  if (value === 'common' || value === 'json') return { AccessLogFormat: value }
  if (value === 'off' || value === 'all') return { AccessLogEvery: value === 'all' ? 1 : 0 }
  const every = /^1\/([1-9]\d{0,6})$/.exec(value)?.[1]
  if (every === undefined)
    throw invalidValue('--access-log', value, 'use common, json, all, 1/100 or off')
  return { AccessLogEvery: Number(every) }
}

export async function disableEdge({ client, io }: Session): Promise<void> {
  await client.updateEdge({ Enabled: false })
  io.out('The edge is disabled. Its settings and certificates are kept.\n')
}

export async function inspectEdge(
  { client, io }: Session,
  flags: { readonly format?: string },
): Promise<void> {
  printObjects(io, [await client.edge({ hasDynamicFile: true })], {
    ...flags,
    optional: [
      'AccessLogFormat',
      'Acme',
      'Constraints',
      'Dynamic',
      'Limits',
      'Network',
      'PingEntryPoint',
    ],
  })
}

/** `edge apply`: replaces all `NAME@file` objects with those of a file. */
export async function applyDynamicFile(session: Session, file: string): Promise<void> {
  const result = await session.client.updateEdge({ Dynamic: await readDynamicFile(session, file) })
  printWarnings(session, result)
  session.io.out(`Applied ${file === '-' ? 'standard input' : file}\n`)
}

async function readDynamicFile({ io }: Session, file: string): Promise<JsonObject> {
  const content = await readText(file, io)
  // The parser is loaded on demand, so that other commands do not pay for it.
  if (file.endsWith('.toml')) throw usageError('TOML is not supported', 'convert the file to YAML')
  const { parse } = await import('yaml')
  let document: unknown
  try {
    document = parse(content, { merge: true }) ?? {}
  } catch (error) {
    throw fileError(`cannot parse ${file}`, error)
  }
  if (isJsonObject(document)) {
    // As in a stack file, these sections only hold anchors.
    const sections = Object.entries(document).filter(([name]) => !name.startsWith('x-'))
    return withCaFiles(Object.fromEntries(sections), dirname(file))
  }
  throw usageError(`${file} is not in Traefik's dynamic file format`, 'begin it with http:')
}

/** Replaces each file name in the `caFiles` of `tls.options` by that file's certificates. */
function withCaFiles(object: JsonObject, folder: string, path = ''): JsonObject {
  const replace = (value: Json | undefined, at: string): Json | undefined => {
    if (/^\/tls\/options\/[^/]+\/clientauth\/cafiles$/i.test(at))
      return [value ?? []].flat().map((one: Json) => readCaFile(one, folder))
    return isJsonObject(value) && /^\/tls(?:\/|$)/i.test(at)
      ? withCaFiles(value, folder, at)
      : value
  }
  return Object.fromEntries(
    Object.entries(object).map(([name, value]) => [name, replace(value, `${path}/${name}`)]),
  )
}

/** Nothing else of the file is sent, because it may hold the key of the CA too. */
function readCaFile(entry: Json, folder: string): Json {
  if (typeof entry !== 'string' || entry.includes('-----BEGIN')) return entry
  let text: string
  try {
    text = readFileSync(resolve(folder, entry), 'latin1')
  } catch (error) {
    throw fileError(`cannot read the CA file ${entry}`, error)
  }
  const blocks = text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g)
  if (blocks !== null) return `${blocks.join('\n')}\n`
  throw usageError(`the CA file ${entry} holds no certificate`, 'give it in PEM form')
}

const columns = {
  Name: 'NAME',
  Service: 'SERVICE',
  Rule: 'RULE',
  EntryPoints: 'ENTRY POINTS',
  TLS: 'TLS',
  Middlewares: 'MIDDLEWARES',
  Target: 'TARGET',
  Tasks: 'TASKS',
  State: 'STATE',
  Problems: 'PROBLEMS',
}

/** `route ls`: one row for each router, and one for the other problems of a service. */
export async function listRoutes(
  session: Session,
  flags: ListingOptions & { readonly traffic?: boolean },
): Promise<void> {
  const { service, name, ...unknown } = parseFilterFlags(flags.filter)
  const [key] = Object.keys(unknown)
  if (key !== undefined) throw invalidValue('--filter', key, 'filter by service or name')
  const routers = await session.client.routes()
  if (routers.length === 0 && !(await session.client.edge()).Enabled) {
    session.io.err('warning: the edge is disabled; run `meshctl edge enable`\n')
  }
  const selected = routers.filter(
    (router) => hasPrefix(service, router.ServiceName) && hasPrefix(name, router.Name),
  )
  if (flags.traffic === true) {
    const names = new Set(selected.map(({ Name }) => Name))
    const isFiltered = (service ?? name) !== undefined
    return listRouteTraffic(session, flags, (route) => !isFiltered || names.has(route))
  }
  const rows = selected
    .filter((router) => flags.quiet !== true || router.Name !== undefined)
    .sort((left, right) => left.ServiceName.localeCompare(right.ServiceName))
    .map(rowOf)
  printListing(session.io, columns, rows, flags)
}

const hasPrefix = (prefixes: readonly string[] | undefined, value = ''): boolean =>
  prefixes?.some((prefix) => value.startsWith(prefix)) ?? true

function rowOf(router: ApiRouter): ListingRow {
  const fields = {
    ID: router.Name ?? '',
    Name: router.Name ?? '',
    Service: router.ServiceName,
    ServiceID: router.ServiceID,
    Protocol: router.Protocol ?? '',
    Rule: router.Rule ?? '',
    Priority: String(router.Priority ?? ''),
    EntryPoints: router.EntryPoints?.join(',') ?? '',
    TLS: router.TLS ?? '',
    Middlewares: router.Middlewares?.join(',') ?? '',
    Target: router.Targets?.join(',') ?? '',
    Tasks: String(router.Tasks ?? ''),
    State: router.State ?? '',
    Problems: router.Problems.join('; '),
  }
  const names = Object.keys(fields).filter((name) => name !== 'Problems')
  return withDashes(fields, names)
}
