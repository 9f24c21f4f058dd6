// The label `mesh.allow`, which names the callers of a service.
import { parseList, type LabelRow } from './label-row.ts'

/** The label that names the callers of a service. */
export const allowLabel = 'mesh.allow'

/** One item of `mesh.allow` or of `network isolate --allow`. */
export interface CallerName {
  /** A service, a stack, or `*` for every container. */
  readonly name: string
  /** The only TCP and UDP port that it may call. */
  readonly port?: number
}

const maxCallers = 256
const itemPattern = /^(?:\*|[a-zA-Z0-9][\w.-]{0,62})(?::[1-9]\d{0,4})?$/

/** Parses a list such as `web,mon_prometheus:9100`, or `none`. Returns null if it is malformed. */
export function parseCallerNames(text: string): CallerName[] | null {
  if (text === 'none') return []
  const callers = parseList(text, itemPattern, maxCallers)?.map((item): CallerName => {
    const [name = '', port] = item.split(':')
    return port === undefined ? { name } : { name, port: Number(port) }
  })
  return callers?.every(({ name, port = 0 }) => name !== 'none' && port <= 65_535) ? callers : null
}

const values = 'services or stacks separated by commas, each with an optional :PORT, or none, or *'

/** The definition of `mesh.allow`. */
export const allowRow: LabelRow<readonly CallerName[]> = {
  section: 'Services',
  description:
    'On its overlay networks, the service accepts only these callers and its own tasks. Default: all, or its own stack on an isolated network.',
  values,
  parse: parseCallerNames,
  explain(text) {
    const items = text.replaceAll(/\/(?:tcp|udp)\b/g, '').split(/[\s,;"'[\]]+/)
    const nearest = items.filter((item) => item !== '' && item !== 'none').join()
    return parseCallerNames(nearest) && `must be ${values}; did you mean ${nearest}?`
  },
}
