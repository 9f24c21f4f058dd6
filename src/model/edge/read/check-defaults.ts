// Finds the defaults of entry points that cannot work. A mistake there would close every route of the entry point.
import { importedDeclarationsOf } from './active-declarations.ts'
import { splitReference } from './reference.ts'
import { defaultsOf, type EdgeSettings } from '../settings.ts'
import { dynamicFileOf } from './traefik/dynamic-file.ts'

/**
 * Checks the defaults of the entry points, and returns the first problem or null. A middleware of a
 * service may be deployed later, so only the middlewares of the dynamic file and of an imported
 * Traefik are checked.
 */
export function findDefaultsError(settings: EdgeSettings): string | null {
  if (settings.EntryPointDefaults === undefined) return null

  const file = dynamicFileOf(settings)
  const byProvider = new Map([
    ['file', file.middlewares],
    ['swarm', importedDeclarationsOf(settings).middlewares],
  ])

  // Follows a reference to a middleware through its chains.
  const visited = new Set<string>()
  const check = (text: string, from: string): string[] => {
    const { name, provider } = splitReference(text, from)
    if (provider === 'internal' || visited.has(`${name}@${provider}`)) return []
    visited.add(`${name}@${provider}`)
    const found = byProvider.get(provider)?.find((it) => it.protocol === 'http' && it.name === name)
    if (found === undefined) return provider === 'swarm' ? [] : [`${text}, which does not exist`]
    const { definition } = found
    if (definition.kind === 'invalid') return [`${text}: ${definition.problem}`]
    if (definition.kind === 'steps') return []
    return definition.references.flatMap((one) => check(one, provider))
  }

  const names = settings.EntryPoints.map(({ Name }) => Name)
  const otherNames = names.map((name) => defaultsOf(settings, name).OtherName)
  const problems = names.flatMap((name, at) => {
    const {
      OtherName,
      Middlewares = [],
      TlsOptions = 'default',
      RedirectTo,
    } = defaultsOf(settings, name)
    const port = Number(/^:(\d+)$/.exec(RedirectTo ?? '')?.[1])
    const isTarget = names.includes(RedirectTo ?? name) || (port > 0 && port <= 65_535)
    const isTaken =
      OtherName !== undefined && (names.includes(OtherName) || otherNames.indexOf(OtherName) < at)
    const hasOptions = TlsOptions === 'default' || file.tlsOptions.has(TlsOptions)
    return [
      ...Middlewares.flatMap((text) => check(text, 'swarm')).map(
        (it) => `needs the middleware ${it}`,
      ),
      ...(hasOptions ? [] : [`needs the TLS options ${TlsOptions}, which the dynamic file lacks`]),
      ...(isTarget ? [] : [`redirects to ${RedirectTo}, which is no entry point or port`]),
      ...(isTaken ? [`has the other name ${OtherName}, which names another entry point`] : []),
    ].map((problem) => `the entry point ${name} ${problem}`)
  })
  return problems[0] ?? null
}
