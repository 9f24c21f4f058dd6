// Makes one document of Traefik's dynamic files, with the content of every file that they name.
import { posix } from 'node:path'
import { isJsonObject, type Json, type JsonObject } from '#mesh/base/json.ts'
import { entriesOf, readDynamicFile } from '#model/edge/read/traefik/dynamic-file.ts'
import { parseGoTemplate, type TemplateFunction } from '#model/formats/go-template.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { NewCertificate } from '#model/responses/endpoints/requests.ts'
import {
  CommandError,
  exitCodes,
  fileError,
  toCommandError,
  usageError,
} from '../session/command-error.ts'
import type { CliIo } from '../session/session.ts'
import type { ConfigFiles } from './config-files.ts'

/** Where the files and the variables of their templates come from. */
export interface DynamicContext {
  readonly files: ConfigFiles
  readonly env: CliIo['env']
  /** The folder against which relative paths in the files are resolved. */
  readonly directory: string
  /**
   * Whether the files are read for an import, or followed after it. Some mistakes then only get a warning,
   * because passing over them as Traefik does changes nothing for clients.
   */
  readonly isImport?: boolean
}

/** A certificate with a name for messages. */
export type NamedCertificate = NewCertificate & {
  readonly name: string
  /** It is left out if the cluster has a certificate for its names that lasts longer. */
  readonly yieldsToNewer?: true
}

/** The content of dynamic files. */
export interface DynamicContent {
  readonly document: JsonObject
  readonly certificates: readonly NamedCertificate[]
  /** The names of the certificates whose files cannot be read. Each has a warning. */
  readonly unreadCertificates: readonly string[]
  readonly warnings: readonly string[]
}

/**
 * Parses TOML or YAML by the file's name. Like Traefik, it reads only the first YAML document.
 *
 * @throws CommandError (usage) if the text is malformed.
 */
export async function parseConfig(file: string, content: string): Promise<JsonObject> {
  const document = await (/\.toml$/i.test(file) ? readToml : readYaml)(file, content)
  if (isJsonObject(document)) return document
  throw usageError(
    `${file} is not in Traefik's file format`,
    'begin it with a section such as http:',
  )
}

// The parsers are loaded on demand, so that other commands do not pay for them. Their errors name
// only the line, because its neighbours may hold a password's hash.
const parseError = (file: string, line: number, message: string): CommandError =>
  fileError(`cannot parse ${file}`, `line ${line}: ${message}`)

async function readYaml(file: string, content: string): Promise<Json> {
  const { InvalidYamlError, parseYaml, yamlToJson } = await import('#model/formats/yaml-tree.ts')
  try {
    const [first] = parseYaml(file, content)
    return (first && yamlToJson(first)) ?? {}
  } catch (error) {
    throw error instanceof InvalidYamlError ? parseError(file, error.at.line, error.message) : error
  }
}

async function readToml(file: string, content: string): Promise<Json> {
  const { parse, TomlError } = await import('smol-toml')
  try {
    const document = parse(content, { integersAsBigInt: 'asNeeded' })
    const text = JSON.stringify(document, (_key, it: unknown) =>
      typeof it === 'bigint' ? String(it) : it,
    )
    return JSON.parse(text) as Json
  } catch (error) {
    if (!(error instanceof TomlError)) throw error
    throw parseError(file, error.line, error.message.split('\n')[0] ?? '')
  }
}

const maxFiles = 1000

/** Whether Traefik reads a file of this name in its folder. */
export const isDynamicFile = (name: string): boolean => /\.(?:ya?ml|toml)$/i.test(name)

/** Reads the files that Traefik reads in a folder, in its order. Returns null if there is no such folder. */
export async function readFolder(
  files: ConfigFiles,
  folder: string,
): Promise<Map<string, string> | null> {
  const names = (await files.list(folder))?.filter(isDynamicFile)
  if (names === undefined) return null
  if (names.length > maxFiles) throw usageError(`${folder} has more than ${maxFiles} dynamic files`)
  const contents = new Map<string, string>()
  // A folder comes before the files whose names begin with its own.
  for (const name of names.map((it) => it.replaceAll('/', '\0')).sort()) {
    const path = posix.join(folder, name.replaceAll('\0', '/'))
    contents.set(path, await readRequired(files, path, `cannot read ${path}`))
  }
  return contents
}

/**
 * Reads a file that must exist.
 *
 * @throws CommandError (usage) that begins with `what` if the file is missing or unreadable.
 */
export async function readRequired(
  files: ConfigFiles,
  path: string,
  what: string,
): Promise<string> {
  const content = await files.read(path).catch((error: unknown) => {
    const { text } = toCommandError(error)
    throw new CommandError(exitCodes.usage, { ...text, what, why: text.why ?? text.what })
  })
  if (content !== null) return content
  throw new CommandError(exitCodes.usage, { what, why: `there is no file ${path}` })
}

/** Makes a map of its arguments, which are keys and values in turn. A template has no other way to list hosts. */
const dict: TemplateFunction = {
  call: (...args) =>
    Object.fromEntries(
      args.flatMap((key, at) => (at % 2 === 0 ? [[key, args[at + 1] ?? '']] : [])),
    ),
}

/**
 * Renders a dynamic file as a Go template. Printing an unset variable is an error: Traefik takes it
 * as empty, which could leave a guard without its users.
 */
function renderTemplate(file: string, content: string, env: CliIo['env']): string {
  if (!content.includes('{{')) return content
  const printed = content
    .replace(/(?:^|\s)#.*/g, '')
    .matchAll(/\{\{-?\s*env\s+["`](\w+)["`]\s*-?\}\}/g)
  const unset = [...printed].find(([, name = '']) => env[name] === undefined)?.[1]
  if (unset !== undefined) throw usageError(`${file} needs the variable ${unset}, which is not set`)
  try {
    const call = (name: unknown) => (typeof name === 'string' ? (env[name] ?? '') : null)
    return parseGoTemplate(content, { env: { arity: 1, call }, dict }).render(() => null)
  } catch (error) {
    const { text } = fileError(`cannot render the template in ${file}`, error)
    throw new CommandError(exitCodes.usage, {
      ...text,
      hint: "of sprig's functions, only env and dict work",
    })
  }
}

/** Returns the variables of `env` that the templates in these files name. */
export function variablesIn(
  contents: Iterable<string>,
  env: Readonly<Record<string, string>>,
): Record<string, string> {
  const actions = [...contents].flatMap((content) => content.match(/\{\{.*?\}\}/gs) ?? [])
  const quoted = new Set(actions.join().match(/(?<=["`])\w+(?=["`])/g))
  return Object.fromEntries(Object.entries(env).filter(([name]) => quoted.has(name)))
}

const fieldOf = (value: Json | undefined, name: string): Json | undefined =>
  entriesOf(value).find(([key]) => key.toLowerCase() === name)?.[1]
const listOf = (value: Json | undefined): Json[] => [value ?? []].flat()
const isPath = (value: Json | undefined): value is string =>
  typeof value === 'string' && !value.includes('-----BEGIN')

/**
 * Merges Traefik's dynamic files, given as a map from path to text, into one document with its
 * certificates.
 *
 * @param isLenient - Ignores unknown top-level keys, as Traefik does. A folder may hold the static file too.
 * @throws CommandError that names the file and the key of the first error.
 */
export async function mergeDynamicFiles(
  contents: ReadonlyMap<string, string>,
  context: DynamicContext,
  isLenient: boolean,
): Promise<DynamicContent> {
  const sections = new Map<string, Map<string, { file: string; value: Json }>>()
  const spellings = new Map<string, string>()
  const certificates: NamedCertificate[] = []
  const unreadCertificates: string[] = []
  const warnings: string[] = []

  for (const [file, content] of contents) {
    const all = entriesOf(await parseConfig(file, renderTemplate(file, content, context.env)))
    // As in a stack file, the `x-` sections only hold anchors.
    const known = all.filter(([root]) =>
      (isLenient ? /^(?:http|tcp|udp|tls)$/i : /^(?!x-)/).test(root),
    )
    const unknown = all.filter((entry) => !known.includes(entry) && !entry[0].startsWith('x-'))
    if (unknown.length > 0 && fieldOf(Object.fromEntries(all), 'providers') === undefined) {
      warnings.push(
        `${file}: ${unknown.map(([root]) => root).join(', ')} is no section of a dynamic file, and ignored`,
      )
    }

    const inlined = (await inlineFiles(Object.fromEntries(known), '', file, context)) as JsonObject
    const document = context.isImport ? withoutDeadServices(inlined, file, warnings) : inlined
    const { errors } = readDynamicFile(document)
    if (errors.length > 0) {
      const why = `${file}: ${errors.slice(0, 10).join('; ')}`
      throw new CommandError(exitCodes.error, { what: 'the file was not applied', why })
    }
    const tls = await readCertificates(fieldOf(document, 'tls'), file, context, warnings)
    certificates.push(...tls.certificates)
    unreadCertificates.push(...tls.unread)

    // Collect the objects by section. Section names ignore case, and the first definition counts.
    for (const [root, children] of entriesOf(document)) {
      for (const [section, objects] of entriesOf(children)) {
        const key = spellings.getOrInsert(
          `${root}.${section}`.toLowerCase(),
          `${root.toLowerCase()}.${section}`,
        )
        if (/^tls\.(?:certificates|stores)$/i.test(key)) continue
        const defined = sections.getOrInsert(key, new Map())
        for (const [name, value] of entriesOf(objects)) {
          const first = defined.getOrInsert(name, { file, value })
          if (jsonEqual(first.value, value)) continue
          const isUnguarded =
            /^http\.(?:routers|services)$/i.test(key) &&
            !/"(?:middlewares|tls)":/i.test(JSON.stringify(value))
          if (context.isImport && isUnguarded) {
            warnings.push(
              `${file}: ${key}.${name} is left out, as by Traefik: ${first.file} defines it first`,
            )
            continue
          }
          const hint = `Traefik uses only that of ${first.file}; remove or rename the other`
          throw usageError(`${file}: ${key}.${name} is defined differently in ${first.file}`, hint)
        }
      }
    }
  }

  const document: Record<string, JsonObject> = {}
  for (const [key, objects] of sections) {
    const [root = '', section = ''] = key.split('.')
    const values = Object.fromEntries([...objects].map(([name, { value }]) => [name, value]))
    document[root] = { ...document[root], [section]: values }
  }
  return { document, certificates, unreadCertificates, warnings }
}

/**
 * Removes each HTTP service with a server URL whose port is not a number, and adds a warning. Go
 * parses no such URL, so Traefik disables only the routers of that service.
 */
function withoutDeadServices(document: JsonObject, file: string, warnings: string[]): JsonObject {
  const { http } = document
  if (!isJsonObject(http) || !isJsonObject(http['services'])) return document
  const retained = entriesOf(http['services']).filter(([name, service]) => {
    const isDead = listOf(fieldOf(fieldOf(service, 'loadbalancer'), 'servers'))
      .map((server) => fieldOf(server, 'url'))
      .some((url) => typeof url === 'string' && /^\w+:\/\/[\w.-]+:\w*[a-z]\w*(?:\/|$)/i.test(url))
    if (isDead) {
      warnings.push(
        `${file}: http.services.${name} is left out, as by Traefik: the port in its URL is no number`,
      )
    }
    return !isDead
  })
  return { ...document, http: { ...http, services: Object.fromEntries(retained) } }
}

/** Returns the entries of a `usersFile`. */
export const usersIn = (content: string): string[] =>
  content.split('\n').flatMap((line) => (/^\s*(?:#|$)/.test(line) ? [] : line.trim()))

/**
 * Returns the PEM certificates in `content`, and throws a usage error if it has none. Nothing else
 * of a CA's file is sent, because it may hold the key of the CA too.
 */
export function certificatesIn(content: string, what: string): string {
  const blocks = content.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g)
  if (blocks !== null) return `${blocks.join('\n')}\n`
  throw usageError(`${what} holds no certificate`, 'give it in PEM form')
}

/**
 * Replaces each option of CrowdSec's plugin that names a file with an API key by the option with that key.
 * As in the plugin, the file wins over a key beside it.
 */
export async function inlineKeyFiles<Value extends Json>(
  options: Readonly<Record<string, Value>>,
  read: (path: string, option: string) => Promise<string>,
): Promise<Record<string, Value | string>> {
  const inlined = new Map<string, Value | string>(Object.entries(options))
  for (const [option, path] of Object.entries(options)) {
    const namesKey = /(?:^|\.)crowdsec(?:lapi|appsec)keyfile$/i.test(option)
    if (!namesKey || typeof path !== 'string' || path === '') continue
    const name = option.slice(0, -'file'.length)
    const written = Object.keys(options).find((it) => it.toLowerCase() === name.toLowerCase())
    inlined.set(written ?? name, (await read(path, option)).trim())
    inlined.delete(option)
  }
  return Object.fromEntries(inlined)
}

/** Replaces `usersFile`, CrowdSec's key files, and the file names in `caFiles` and `rootCAs`, by the content of the files. */
async function inlineFiles(
  value: Json,
  key: string,
  file: string,
  context: DynamicContext,
): Promise<Json> {
  const read = (kind: string, path: string): Promise<string> =>
    readRequired(
      context.files,
      posix.resolve(context.directory, path),
      `${file}: ${key}: cannot read the ${kind} ${path}`,
    )

  const isCaList =
    /^(?:tls\.options\..+\.clientauth\.cafiles|http\.serverstransports\..+\.rootcas)$/i.test(key)
  if (isCaList) {
    const inline = async (entry: Json): Promise<Json> =>
      isPath(entry)
        ? certificatesIn(await read('CA file', entry), `${file}: ${key}: the CA file ${entry}`)
        : entry
    return Promise.all(listOf(value).map(inline))
  }

  const usersFile = fieldOf(value, 'usersfile')
  if (/^http\.middlewares\..+\.basicauth$/i.test(key) && isPath(usersFile) && usersFile !== '') {
    const own = listOf(fieldOf(value, 'users')).flatMap((it) =>
      typeof it === 'string' ? it.split(',') : [],
    )
    const others = entriesOf(value).filter(([name]) => !/^users(?:file)?$/i.test(name))
    // As in Traefik, an entry of `users` replaces that of the file.
    const users = [...usersIn(await read('usersFile', usersFile)), ...own]
    const byName = new Map(users.map((entry) => [entry.split(':')[0], entry]))
    return { ...Object.fromEntries(others), users: [...byName.values()] }
  }

  if (!isJsonObject(value)) return value
  if (/^http\.middlewares\..+\.plugin\.[^.]+$/i.test(key)) {
    return inlineKeyFiles(Object.fromEntries(entriesOf(value)), (path, option) =>
      read(option, path),
    )
  }

  const prefix = key && `${key}.`
  const inlined: [string, Json][] = []
  for (const [name, child] of entriesOf(value)) {
    inlined.push([name, await inlineFiles(child, prefix + name, file, context)])
  }
  return Object.fromEntries(inlined)
}

/**
 * Reads the certificates and keys of a dynamic file's `tls` section. As in Traefik, a certificate
 * that cannot be read is left out with a warning.
 */
async function readCertificates(
  tls: Json | undefined,
  file: string,
  { files, directory }: DynamicContext,
  warnings: string[],
): Promise<{ certificates: NamedCertificate[]; unread: string[] }> {
  const store = fieldOf(fieldOf(tls, 'stores'), 'default')
  if (fieldOf(store, 'defaultgeneratedcert') !== undefined) {
    warnings.push(
      `${file}: tls.stores.default.defaultGeneratedCert is not supported; name its domains with --entrypoint-opt`,
    )
  }

  const fallback = fieldOf(store, 'defaultcertificate')
  const certificates: NamedCertificate[] = []
  const unread: string[] = []
  for (const pair of [...listOf(fieldOf(tls, 'certificates')), ...listOf(fallback)]) {
    const [chain, key] = ['certfile', 'keyfile'].map((name) => fieldOf(pair, name))
    const name = isPath(chain) ? chain : `a certificate in ${file}`
    const read = async (entry: Json | undefined): Promise<string> => {
      if (typeof entry !== 'string') return ''
      return isPath(entry) ? readRequired(files, posix.resolve(directory, entry), '') : entry
    }

    try {
      // A key that is no PEM text must not appear in a message as a path.
      if (isPath(key) && key.length > 255) throw usageError('its keyFile is no path')
      certificates.push({
        name,
        ChainPem: await read(chain),
        KeyPem: await read(key),
        IsDefault: pair === fallback,
      })
    } catch (error) {
      const { what, why = what } = toCommandError(error).text
      warnings.push(`${file}: tls: ${name} is left out: ${why}`)
      unread.push(name)
    }
  }
  return { certificates, unread }
}
