// Traefik's `acme.json`, versions 2 and 3: `{RESOLVER: {Account, Certificates: [...]}}`.
import { tryParseJson } from '#mesh/base/json.ts'

/** One certificate of the file. */
export interface TraefikCertificate {
  /** The main domain, for messages. */
  readonly name: string
  /** The certificate chain and its key, each as PEM in Base64. */
  readonly certificate: string
  readonly key: string
}

/**
 * Lists the certificates of all resolvers. Field names match in any case, as in Go, which also
 * covers Traefik 1, whose file is a single resolver.
 *
 * @param only - The name of the one resolver to read.
 * @returns Null if the text is not such a file. It is never quoted, because it holds keys.
 */
export function parseAcmeJson(text: string, only?: string): TraefikCertificate[] | null {
  const document = tryParseJson(text)
  if (typeof document !== 'object' || document === null) return null
  const all = [document, ...(Object.values(document) as unknown[])]
  const lists = (only === undefined ? all : [field(document, only.toLowerCase())])
    .map((resolver) => field(resolver, 'certificates'))
    .filter((list) => list === null || Array.isArray(list))
  if (lists.length === 0) return null
  return lists
    .flatMap((list): unknown[] => list ?? [])
    .map((entry) => ({
      name: textOf(field(field(entry, 'domain'), 'main')),
      certificate: textOf(field(entry, 'certificate')),
      key: textOf(field(entry, 'key')),
    }))
}

function field(object: unknown, name: string): unknown {
  if (typeof object !== 'object' || object === null) return undefined
  return Object.entries(object).find(([key]) => key.toLowerCase() === name)?.[1]
}

const textOf = (value: unknown): string => (typeof value === 'string' ? value : '')
