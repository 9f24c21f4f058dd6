// Reads a document in Traefik's dynamic file format, which defines the `NAME@file` objects.
import { isJsonObject, type Json, type JsonObject } from '#mesh/base/json.ts'
import type { FileDeclarations, MiddlewareDeclaration, ServersTransport } from '../declarations.ts'
import { readMiddleware } from './middlewares.ts'
import { OptionReader, type OptionEntry } from './options.ts'

/** Deeper than any option of Traefik. */
const maxDepth = 8

const entriesOf = (value: Json | undefined): [string, Json][] =>
  isJsonObject(value) ? (Object.entries(value) as [string, Json][]) : []

/** Reads the middlewares and servers transports. Other sections get a warning. It never throws. */
export function readDynamicFile(document: JsonObject): FileDeclarations {
  const middlewares: MiddlewareDeclaration[] = []
  const transports = new Map<string, ServersTransport>()
  const tlsOptions = new Set<string>()
  const errors: string[] = []
  const warnings: string[] = []
  for (const [root, sections] of entriesOf(document)) {
    const protocol = root.toLowerCase()
    if (!['http', 'tcp', 'udp', 'tls'].includes(protocol)) {
      errors.push(
        `${root} is not a section of a dynamic file; \`edge enable\` has the static settings`,
      )
      continue
    }
    for (const [section, objects] of entriesOf(sections)) {
      const kind = `${protocol}.${section.toLowerCase()}`
      if (kind === 'http.middlewares' || kind === 'tcp.middlewares') {
        const own = protocol === 'tcp' ? 'tcp' : 'http'
        for (const [name, value] of entriesOf(objects)) {
          const result = readMiddleware(own, `${name}@file`, flatten(value))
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
          if (options.has('clientauth')) {
            const list = name === 'default' ? errors : warnings
            list.push(`tls.options.${name}: client certificates are not supported`)
          } else {
            tlsOptions.add(name)
            warnings.push(`tls.options.${name} is ignored: the edge offers TLS 1.2 and 1.3`)
          }
        }
      } else {
        const hint = protocol === 'tls' ? '; add certificates with `meshctl cert add`' : ''
        warnings.push(`${root}.${section} is not supported, and ignored${hint}`)
      }
    }
  }
  return { middlewares, transports, tlsOptions, errors, warnings }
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
function flatten(value: Json, path: readonly string[] = []): OptionEntry[] {
  if (Array.isArray(value)) return [[path.join('.'), value.map(toText)]]
  if (value === null) return []
  if (!isJsonObject(value)) return [[path.join('.'), toText(value)]]
  const entries = path.length < maxDepth ? entriesOf(value) : []
  if (entries.length === 0) return path.length === 0 ? [] : [[path.join('.'), 'true']]
  return entries.flatMap(([name, child]) => flatten(child, [...path, name]))
}

const toText = (item: Json): string => (typeof item === 'string' ? item : JSON.stringify(item))

function readTransport(options: OptionReader): ServersTransport {
  const serverName = options.text('servername')
  const roots = options.verbatim('rootcas')
  if (!roots.every((pem) => pem.includes('-----BEGIN CERTIFICATE-----'))) {
    options.reject(
      'rootcas',
      'must hold the certificates in PEM form, because nodes lack the files',
    )
  }
  const connectTimeoutMs = options.durationMs('forwardingtimeouts.dialtimeout')
  const responseTimeoutMs = options.durationMs('forwardingtimeouts.responseheadertimeout')
  options.skip('maxidleconnsperhost', 'disablehttp2', 'forwardingtimeouts')
  options.refuse('certificates', 'peercerturi', 'spiffe')
  return {
    skipsVerification: options.flag('insecureskipverify'),
    ...(serverName !== '' && { serverName }),
    ...(roots.length > 0 && { caPem: roots.join('\n') }),
    ...(connectTimeoutMs ? { connectTimeoutMs } : {}),
    ...(responseTimeoutMs ? { responseTimeoutMs } : {}),
  }
}
