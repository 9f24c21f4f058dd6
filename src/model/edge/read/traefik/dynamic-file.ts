// Reads a document in Traefik's dynamic file format, which defines the `NAME@file` objects.
import { isJsonObject, type Json, type JsonObject } from '#mesh/base/json.ts'
import { memoize } from '../../../catalog-object.ts'
import type {
  BackendDeclaration,
  FileDeclarations,
  MiddlewareDeclaration,
  RouteProtocol,
  RouterDeclaration,
  ServersTransport,
} from '../../declarations.ts'
import { qualifyReference } from '../reference.ts'
import { closedHandshake, type HandshakeOptions, type NamedTlsOptions } from '../../route-model.ts'
import type { EdgeSettings } from '../../settings.ts'
import { readFileBackend } from './file-services.ts'
import { readMiddleware } from './middlewares.ts'
import { OptionReader, type OptionEntry } from './options.ts'
import { readRouter } from './routers.ts'

/**
 * The deepest nesting that is read from a dynamic file. It is deeper than any option of Traefik.
 */
const maxDepth = 8

/** Lists the fields of an object. Any other value has none. */
export const entriesOf = (value: Json | undefined): [string, Json][] =>
  isJsonObject(value) ? (Object.entries(value) as [string, Json][]) : []

/** Remembers the objects of the last file that was read, because the next file has most of them too. */
class ObjectCache<Result> {
  #last = new Map<string, Result>()
  #current = new Map<string, Result>()

  /** Begins a file. The objects that the last file did not have are forgotten. */
  advance(): void {
    this.#last = this.#current
    this.#current = new Map()
  }

  /** @param source - All that `read` depends on. */
  get(source: Json, read: () => Result): Result {
    const key = JSON.stringify(source)
    const result = this.#last.get(key) ?? read()
    this.#current.set(key, result)
    return result
  }
}

/** The last file that was read. One change passes it to a preview, a check and a compilation. */
let lastRead: { readonly text: string; readonly file: FileDeclarations } | undefined
const routingCache = new ObjectCache<FileRouting>()
const middlewareCache = new ObjectCache<ReturnType<typeof readMiddleware>>()

/** Returns the declarations of the edge's dynamic file. */
export const dynamicFileOf: (settings: EdgeSettings) => FileDeclarations = memoize(
  ({ Dynamic = {} }: EdgeSettings) => readDynamicFile(Dynamic),
)

/**
 * Reads the routers, services, middlewares, transports and TLS options of a dynamic file. Sections
 * that are not supported get a warning. It never throws. A router, service or middleware that the last
 * file had too keeps its identity, and so do the routes that are built from it.
 */
export function readDynamicFile(document: JsonObject): FileDeclarations {
  const text = JSON.stringify(document)
  if (lastRead?.text !== text) lastRead = { text, file: readSections(document) }
  return lastRead.file
}

function readSections(document: JsonObject): FileDeclarations {
  const routing: FileRouting = { routers: [], backends: [], errors: [], warnings: [] }
  const middlewares: MiddlewareDeclaration[] = []
  const transports = new Map<string, ServersTransport>()
  const tlsOptions = new Map<string, NamedTlsOptions>()
  const { errors, warnings } = routing
  routingCache.advance()
  middlewareCache.advance()

  for (const [root, sections] of entriesOf(document)) {
    const protocol = root.toLowerCase()
    if (!['http', 'tcp', 'udp', 'tls'].includes(protocol)) {
      errors.push(
        `${root} is not a section of a dynamic file; \`edge update\` has the static settings`,
      )
      continue
    }

    for (const [section, objects] of entriesOf(sections)) {
      const kind = `${protocol}.${section.toLowerCase()}`
      if (/^(?:http|tcp|udp)\.(?:routers|services)$/.test(kind)) {
        for (const [name, value] of entriesOf(objects)) {
          const read = routingCache.get([root, section, name, value], () =>
            readRouting(root, section, name, value),
          )
          routing.routers.push(...read.routers)
          routing.backends.push(...read.backends)
          errors.push(...read.errors)
          warnings.push(...read.warnings)
        }
      } else if (kind === 'http.middlewares' || kind === 'tcp.middlewares') {
        const own = protocol === 'tcp' ? 'tcp' : 'http'
        for (const [name, value] of entriesOf(objects)) {
          const result = middlewareCache.get([own, name, value], () =>
            readMiddleware(own, `${name}@file`, flatten(value)),
          )
          const { definition } = result
          const problems = definition.kind === 'invalid' ? [definition.problem] : result.warnings
          const list = definition.kind === 'invalid' && !result.isUnsupported ? errors : warnings
          list.push(...problems.map((text) => `middleware ${name}@file: ${text}`))
          middlewares.push({ protocol: own, name, definition })
        }
      } else if (kind === 'http.serverstransports') {
        for (const [name, value] of entriesOf(objects)) {
          const options = new OptionReader(`${root}.${section}.${name}`, flatten(value))
          transports.set(name, readTransport(options))
          errors.push(...options.finish())
          warnings.push(...options.warnings)
        }
      } else if (kind === 'tls.options') {
        for (const [name, value] of entriesOf(objects)) {
          const options = new OptionReader(`${root}.${section}.${name}`, flatten(value))
          const mayRestrict = options.has('clientauth')
          const read = readTlsOptions(options)
          const problems = options.finish()
          errors.push(...problems)
          warnings.push(...options.warnings)
          if (problems.length === 0 || !mayRestrict) tlsOptions.set(name, { name, ...read })
          else if (name === 'default') tlsOptions.set(name, { name, ...closedHandshake })
        }
      } else {
        const hint = protocol === 'tls' ? '; add certificates with `meshctl cert add`' : ''
        warnings.push(`${root}.${section} is not supported, and ignored${hint}`)
      }
    }
  }

  return { ...routing, middlewares, transports, tlsOptions }
}

interface FileRouting {
  readonly routers: RouterDeclaration[]
  readonly backends: BackendDeclaration[]
  readonly errors: string[]
  readonly warnings: string[]
}

/** Reads one router or service. */
function readRouting(root: string, section: string, name: string, value: Json): FileRouting {
  const options = new OptionReader(`${root}.${section}.${name}`, flatten(value))
  if (!/^[^\s@/]+$/.test(name)) options.reject('', 'has an invalid name')

  const read: FileRouting = { routers: [], backends: [], errors: [], warnings: [] }
  const add = section.toLowerCase() === 'routers' ? addRouter : addBackend
  add(root.toLowerCase() as RouteProtocol, `${name}@file`, options, read)
  read.warnings.push(...options.warnings)
  read.errors.push(...options.objections)
  return read
}

function addRouter(
  protocol: RouteProtocol,
  name: string,
  options: OptionReader,
  out: FileRouting,
): void {
  if (!options.has('service')) options.reject('service', 'is required')
  const router = readRouter(protocol, name, options, { rule: '', backend: '' })
  const errors = options.finish()
  if (router.problem !== undefined) errors.push(`router ${name}: ${router.problem}`)
  out.errors.push(...errors)
  // A new file is refused for a faulty rule, but the router of a stored file is still served.
  if (router.warning !== undefined) out.errors.push(`router ${name}: ${router.warning}`)
  out.routers.push({
    ...router,
    backend: qualifyReference(router.backend, 'file'),
    middlewares: router.middlewares.map((text) => qualifyReference(text, 'file')),
    ...(errors[0] !== undefined && { problem: errors[0] }),
  })
}

function addBackend(
  protocol: RouteProtocol,
  name: string,
  options: OptionReader,
  out: FileRouting,
): void {
  const kind = ['weighted', 'mirroring', 'failover', 'highestrandomweight'].find((one) =>
    options.has(one),
  )
  if (kind !== undefined) {
    return options.warn(kind, 'is not supported, so its routers are not served')
  }
  const backend = readFileBackend(protocol, name, options)
  const errors = options.finish()
  out.errors.push(...errors)
  if (errors.length === 0) out.backends.push(backend)
}

/** Removes the ignored parts of `tls`, because certificates and stores may hold private keys. */
export function withoutKeys(document: JsonObject): JsonObject {
  const reduce = (sections: Json): JsonObject =>
    Object.fromEntries(entriesOf(sections).filter(([name]) => name.toLowerCase() === 'options'))
  return Object.fromEntries(
    entriesOf(document).map(([root, sections]) => [
      root,
      root.toLowerCase() === 'tls' ? reduce(sections) : sections,
    ]),
  )
}

/** Converts an object to the entries that its labels would give. `{}` corresponds to `true`, and null to no label. */
export function flatten(value: Json, path: readonly string[] = []): OptionEntry[] {
  if (Array.isArray(value) && value.some(isJsonObject) && path.length < maxDepth) {
    return value.flatMap((item: Json, at) =>
      flatten(item, [...path.slice(0, -1), `${path.at(-1)}[${at}]`]),
    )
  }
  if (Array.isArray(value)) return [[path.join('.'), value.map(toText)]]
  if (value === null) return []
  if (!isJsonObject(value)) return [[path.join('.'), toText(value)]]
  const entries = path.length < maxDepth ? entriesOf(value) : []
  if (entries.length === 0) return path.length === 0 ? [] : [[path.join('.'), 'true']]
  return entries.flatMap(([name, child]) => flatten(child, [...path, name]))
}

const toText = (item: Json): string => (typeof item === 'string' ? item : JSON.stringify(item))

function readPems(options: OptionReader, path: string): readonly string[] {
  const pems = options.verbatim(path)
  if (!pems.every((pem) => pem.includes('-----BEGIN CERTIFICATE-----'))) {
    options.reject(path, 'must hold the certificates in PEM form, because nodes lack the files')
  }
  return pems
}

function readTransport(options: OptionReader): ServersTransport {
  const serverName = options.text('servername')
  const roots = readPems(options, 'rootcas')
  const connectTimeoutMs = options.durationMs('forwardingtimeouts.dialtimeout')
  const responseTimeoutMs = options.durationMs('forwardingtimeouts.responseheadertimeout')
  const maxIdleMs = options.durationMs('forwardingtimeouts.idleconntimeout')
  const maxIdle = options.integer('maxidleconnsperhost', -Number.MAX_SAFE_INTEGER)
  const connections = {
    ...(options.flag('disablehttp2') && { isHttp1Only: true }),
    ...(maxIdle ? { maxIdle: Math.max(0, maxIdle) } : {}),
    ...(maxIdleMs ? { maxIdleMs } : {}),
  }

  options.ignore('forwardingtimeouts.readidletimeout', 'forwardingtimeouts.pingtimeout')
  options.ignore('ciphersuites')
  for (const path of ['minversion', 'maxversion']) {
    const version = options.text(path)
    if (/^VersionTLS1[01]$/.test(version)) {
      options.reject(path, 'is not supported: a server needs TLS 1.2')
    } else if (version !== '') options.warn(path, 'is ignored: the edge offers TLS 1.2 and 1.3')
  }
  options.skip('forwardingtimeouts')
  options.refuse('certificates', 'peercerturi', 'peercertsans', 'spiffe')

  return {
    skipsVerification: options.flag('insecureskipverify'),
    ...(serverName !== '' && { serverName }),
    ...(roots.length > 0 && { caPem: roots.join('\n') }),
    ...(connectTimeoutMs ? { connectTimeoutMs } : {}),
    ...(responseTimeoutMs ? { responseTimeoutMs } : {}),
    ...(Object.keys(connections).length > 0 && { connections }),
  }
}

const clientAuthTypes = {
  noclientcert: null,
  requestclientcert: { isRequired: false, isVerified: false },
  requireanyclientcert: { isRequired: true, isVerified: false },
  verifyclientcertifgiven: { isRequired: false, isVerified: true },
  requireandverifyclientcert: { isRequired: true, isVerified: true },
}

function readTlsOptions(options: OptionReader): HandshakeOptions {
  const minVersion = options.text('minversion')
  const isTls13Only = minVersion === 'VersionTLS13'
  if (!isTls13Only && !['', 'VersionTLS12'].includes(minVersion)) {
    options.warn('minversion', 'is ignored: it must be VersionTLS12 or VersionTLS13')
  }
  options.skip('preferserverciphersuites')
  options.ignore('maxversion', 'ciphersuites', 'curvepreferences', 'disablesessiontickets')
  const alpnProtocols = options.list('alpnprotocols')
  const basic = {
    isTls13Only,
    ...(options.flag('snistrict') && { isSniStrict: true as const }),
    ...(alpnProtocols.length > 0 && { alpnProtocols }),
  }

  if (!options.section('clientauth')) return basic
  const path = 'clientauth.cafiles'
  const files = readPems(options, path)
  if (files.some((pem) => pem.includes('PRIVATE KEY'))) options.reject(path, 'holds a private key')
  const types = Object.keys(clientAuthTypes) as (keyof typeof clientAuthTypes)[]
  const absent = files.length > 0 ? 'requireandverifyclientcert' : 'noclientcert'
  const type = clientAuthTypes[options.choice('clientauth.clientauthtype', ...types) || absent]
  if (type?.isVerified && files.length === 0) options.reject(path, 'is required to verify clients')
  return { ...basic, ...(type && { clientAuth: { ...type, caPem: files.join('\n') } }) }
}
