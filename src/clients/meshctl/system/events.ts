import type { TimeRange } from '#model/responses/endpoints/requests.ts'
import type { ApiEvent } from '#model/responses/system.ts'
import type { ListingOptions } from '../output/listing.ts'
import { parseTemplate } from '../output/template.ts'
import { parseTimestamp } from '../flags/value-parsers.ts'
import { parseFilterFlags, type Session } from '../session/session.ts'

type EventFlags = TimeRange & Pick<ListingOptions, 'filter' | 'format'>

/**
 * The filter keys with which the user selects the sources of events. Without any of them, only
 * cluster events are shown.
 */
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

/** `events`: prints one line per cluster event. Filters can also select the engine's events. */
export async function showEvents({ io, client }: Session, flags: EventFlags): Promise<void> {
  const render = rendererOf(flags.format)
  const filters = parseFilterFlags(flags.filter)
  const isScoped = scopingFilters.some((key) => key in filters)
  const events = client.events({
    since: parseTimestamp(io, 'since', flags.since),
    until: parseTimestamp(io, 'until', flags.until),
    filters: isScoped ? filters : { ...filters, scope: ['swarm'] },
  })
  io.exitOnClosedOutput()
  for await (const event of events) io.out(`${render(event)}\n`)
}

function rendererOf(format: string | undefined): (event: ApiEvent) => string {
  if (format === undefined || format === '') return formatEvent
  if (format === 'json') return JSON.stringify
  const template = parseTemplate(format)
  // Docker's templates also offer `.ID` and `.Scope`.
  return (event) => template.render({ ...event, ID: event.Actor.ID, Scope: event.scope })
}

/** Formats an event in the default format of `docker events`. */
function formatEvent({ timeNano, Type, Action, Actor }: ApiEvent): string {
  const attributes = Object.entries(Actor.Attributes)
    .toSorted(([left], [right]) => (left < right ? -1 : 1))
    .map(([name, value]) => `${name}=${value}`)
  const time = `${new Date(timeNano / 1e6).toISOString().slice(0, -1)}000000Z`
  return `${time} ${Type} ${Action} ${Actor.ID} (${attributes.join(', ')})`
}
