import type { ApiEvent } from '../../client/types.ts'
import { parseTemplate } from '../output/template.ts'
import { parseMoment } from '../flags/timestamp.ts'
import { parseFilterFlags, type Session } from '../session.ts'

export interface EventFlags {
  readonly since?: string
  readonly until?: string
  readonly filter?: readonly string[]
  readonly format?: string
}

const scopingFilters = [
  'scope',
  'type',
  'container',
  'image',
  'volume',
  'network',
  'plugin',
  'daemon',
]

/** Prints the cluster's events, a line each; those of the node's engine if a filter asks for them. */
export async function showEvents({ io, client }: Session, flags: EventFlags): Promise<void> {
  const render = rendererOf(flags.format)
  const filters = parseFilterFlags(flags.filter)
  const isScoped = scopingFilters.some((key) => key in filters)
  const events = client.events({
    since: parseMoment(io, 'since', flags.since),
    until: parseMoment(io, 'until', flags.until),
    filters: isScoped ? filters : { ...filters, scope: ['swarm'] },
  })
  for await (const event of events) io.out(`${render(event)}\n`)
}

function rendererOf(format: string | undefined): (event: ApiEvent) => string {
  if (format === undefined || format === '') return inWords
  if (format === 'json') return JSON.stringify
  const template = parseTemplate(format)
  // Docker's names for the fields, beside those that the API has.
  return (event) => template.render({ ...event, ID: event.Actor.ID, Scope: event.scope })
}

/** As docker writes it. */
function inWords({ timeNano, Type, Action, Actor }: ApiEvent): string {
  const attributes = Object.entries(Actor.Attributes)
    .toSorted(([left], [right]) => (left < right ? -1 : 1))
    .map(([name, value]) => `${name}=${value}`)
  const time = `${new Date(timeNano / 1e6).toISOString().slice(0, -1)}000000Z`
  return `${time} ${Type} ${Action} ${Actor.ID} (${attributes.join(', ')})`
}
