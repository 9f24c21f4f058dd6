// The label `mesh.callers`, which names the callers of a service.
import { parseList, type LabelRow } from './label-row.ts'

/** The label that names the callers of a service. */
export const callersLabel = 'mesh.callers'

/** One item of `mesh.callers` or of `network isolate --allow`. */
export interface CallerName {
  /** A service, a stack, or `*` for every container. */
  readonly name: string
  /** From the prefix `service/` or `stack/`. Without it, the name means a service; see `grantOf`. */
  readonly kind?: 'service' | 'stack'
  /** The only TCP and UDP port that it may call. */
  readonly port?: number
}

const maxCallers = 256
const itemPattern = /^(?:\*|(?:service\/|stack\/)?[a-zA-Z0-9][\w.-]{0,62})(?::[1-9]\d{0,4})?$/
/** Matches an item that is an IPv4 or IPv6 address, or a subnet. */
const addressPattern = /(?:^|[\s,])(?:\d+(?:\.\d+){3}\b|[\da-f]*:[\da-f]*:)/i

/** Parses a list such as `web,service/mon_prometheus:9100`, or `none`. Returns null if it is malformed. */
export function parseCallerNames(text: string): CallerName[] | null {
  if (text === 'none') return []
  if (addressPattern.test(text)) return null
  const callers = parseList(text, itemPattern, maxCallers)?.map((item): CallerName => {
    const [caller = '', port] = item.split(':')
    const kind = (['service', 'stack'] as const).find((it) => caller.startsWith(`${it}/`))
    const name = caller.slice(caller.indexOf('/') + 1)
    return { name, ...(kind && { kind }), ...(port !== undefined && { port: Number(port) }) }
  })
  return callers?.every(isValid) ? callers : null
}

const isValid = ({ name, kind, port = 0 }: CallerName): boolean =>
  (name !== 'none' || kind !== undefined) && port <= 65_535

/** Writes an item as `parseCallerNames` reads it. */
export const formatCallerName = ({ name, kind, port }: CallerName): string =>
  `${kind ? `${kind}/` : ''}${name}${port === undefined ? '' : `:${port}`}`

const values =
  'NAME, service/NAME or stack/NAME, separated by commas, each with an optional :PORT, or none, or *'

/** The definition of `mesh.callers`. */
export const callersRow: LabelRow<readonly CallerName[]> = {
  section: 'Services',
  description:
    'Who may connect to the service on overlay networks, besides its own tasks. In a stack, web means the service web of that stack. Default: everyone, or only the same stack on an isolated network.',
  values,
  parse: parseCallerNames,
  explain(text) {
    if (addressPattern.test(text)) {
      return 'names services, and no addresses; to limit the clients of a site, use mesh.route.allow'
    }
    const items = text.replaceAll(/\/(?:tcp|udp)\b/g, '').split(/[\s,;"'[\]]+/)
    const nearest = items.filter((item) => item !== '' && item !== 'none').join()
    return parseCallerNames(nearest) && `must be ${values}; did you mean ${nearest}?`
  },
}
