import { parseTimestampNs } from '../../formats/rfc3339.ts'
import type { ApiContext } from '../server/api-context.ts'
import { badRequest } from '../server/api-error.ts'
import { parseFilters, passes, passesLabels, type Filters } from '../server/filters.ts'
import type { RequestContext } from '../server/request-context.ts'
import { closingSignal, write } from '../server/streaming.ts'
import { EngineEvents, type EventLine } from './engine-events.ts'
import type { ApiEvent } from './journal.ts'
import type { EventLog } from './log.ts'

const kinds = ['service', 'node', 'task', 'network', 'secret', 'config'] as const
/** Filters that only the engine's events can match. */
const engineKeys = ['container', 'image', 'volume', 'plugin', 'daemon']
const filterKeys = ['type', 'event', 'scope', 'label', ...kinds, ...engineKeys]

/**
 * Streams events, one JSON object a line: those of this node's engine and, on a manager, those of
 * the cluster. With `since` or `until` the past comes first, in the order of time.
 */
export async function streamEvents(context: ApiContext, exchange: RequestContext): Promise<void> {
  const { req, res, query } = exchange
  const filters = parseFilters(query, filterKeys)
  const engine = canMatchEngine(filters) ? context.engine : null
  if (engine !== null && !(context.isManager && canMatchCluster(filters))) {
    return engine.forward(req, res)
  }
  const range = { sinceNs: parseTime(query, 'since'), untilNs: parseTime(query, 'until') }
  const { events, clock } = context.deps
  const signal = closingSignal(req, res)
  const local = engine && new EngineEvents(engine, clock, { url: req.url ?? '', ...range })
  // The engine's events need no quorum.
  await (local === null ? context.currentView() : context.currentView().catch(() => {}))
  if (signal.aborted) return
  context.streams.take(res)
  res.writeHead(200, { 'content-type': 'application/json' })
  res.flushHeaders()

  const { sinceNs, untilNs } = range
  const linesOf = (event: ApiEvent | undefined): EventLine[] => {
    if (event === undefined || !isWanted(event, filters)) return []
    const timeNs = BigInt(Math.round(event.timeNano / 1e6)) * 1_000_000n
    const isInRange = timeNs >= (sinceNs ?? 0n) && timeNs <= (untilNs ?? timeNs)
    return isInRange ? [{ timeNs, text: JSON.stringify(event) }] : []
  }
  const send = (line: EventLine): Promise<boolean> => write(res, `${line.text}\n`)
  const follower = new EventFollower(events, events.next, signal)
  const pastCount = sinceNs === null && untilNs === null ? 0 : events.next - events.first
  const past = Array.from({ length: pastCount }, (_, at) => events.at(events.first + at))
  const leftMs = untilNs === null ? Infinity : Number(untilNs / 1_000_000n) - clock.nowMs()
  const endWait = clock.after(leftMs, () => follower.finish())
  const history = [...past.flatMap(linesOf), ...((await local?.past(signal)) ?? [])]
  for (const line of history.sort((a, b) => Number(a.timeNs - b.timeNs))) await send(line)

  const followCluster = async (): Promise<void> => {
    for await (const event of follower.read()) for (const line of linesOf(event)) await send(line)
    if (follower.isLate) res.destroy()
  }
  const followEngine = async (): Promise<void> => {
    for await (const line of local?.future(signal) ?? []) await send(line)
  }
  await Promise.all([followCluster(), followEngine()]).finally(endWait)
  res.end()
}

/** The engine does not know the filter `task`, and would ignore it. */
const canMatchEngine = (filters: Filters): boolean =>
  !filters.has('task') &&
  passes(filters, 'scope', (scope) => scope !== 'swarm') &&
  passes(filters, 'type', (type) => type === 'network' || !isClusterKind(type))

const canMatchCluster = (filters: Filters): boolean =>
  engineKeys.every((key) => passes(filters, key, () => false)) &&
  passes(filters, 'scope', (scope) => scope === 'swarm') &&
  passes(filters, 'type', isClusterKind)

const isClusterKind = (type: string): boolean => kinds.some((kind) => kind === type)

/** Reads on as fast as its client does. */
class EventFollower {
  readonly #log: EventLog
  readonly #signal: AbortSignal
  #next: number
  #isFinished = false
  #isLate = false
  #wake = (): void => {}

  constructor(log: EventLog, next: number, signal: AbortSignal) {
    this.#log = log
    this.#next = next
    this.#signal = signal
  }

  /** It read slower than the cluster changes: it is cut off, and may come again. */
  get isLate(): boolean {
    return this.#isLate
  }

  /** It ends with what there is. */
  finish(): void {
    this.#isFinished = true
    this.#wake()
  }

  async *read(): AsyncGenerator<ApiEvent> {
    const wake = (): void => this.#wake()
    const endWatch = this.#log.watch(wake)
    this.#signal.addEventListener('abort', wake)
    try {
      while (!this.#signal.aborted) {
        const event = this.#log.at(this.#next)
        if (event !== undefined) {
          this.#next++
          yield event
        } else if (this.#next < this.#log.first) {
          this.#isLate = true
          return
        } else if (this.#isFinished) return
        else await new Promise<void>((resolve) => (this.#wake = resolve))
      }
    } finally {
      endWatch()
      this.#signal.removeEventListener('abort', wake)
    }
  }
}

function isWanted({ Type, Action, Actor, scope }: ApiEvent, filters: Filters): boolean {
  const { ID, Attributes } = Actor
  const isActor = (kind: string) => (reference: string) =>
    (Type === kind && (ID.startsWith(reference) || nameFits(kind, Attributes, reference))) ||
    (kind === 'service' && Type === 'task' && isOfService(Attributes, reference))
  return (
    canMatchCluster(filters) &&
    passes(filters, 'type', (type) => type === Type) &&
    passes(filters, 'event', (action) => action === Action) &&
    passes(filters, 'scope', (wanted) => wanted === scope) &&
    passesLabels(filters, 'label', Attributes) &&
    kinds.every((kind) => passes(filters, kind, isActor(kind)))
  )
}

/** A task goes by `service.slot` as well. */
const nameFits = (
  kind: string,
  { name = '' }: Readonly<Record<string, string>>,
  reference: string,
): boolean => name === reference || (kind === 'task' && name.startsWith(`${reference}.`))

/** What happens to its tasks happens to a service. */
const isOfService = (attributes: Readonly<Record<string, string>>, reference: string): boolean =>
  attributes['service.name'] === reference ||
  attributes['service.id']?.startsWith(reference) === true

/** Nanoseconds since 1970, from seconds with an optional fraction or from RFC 3339. */
function parseTime(query: URLSearchParams, name: string): bigint | null {
  const text = query.get(name) ?? ''
  if (text === '' || text === '0') return null
  const epochNs = parseTimestampNs(text)
  if (epochNs === null) throw badRequest(`invalid ${name} ${JSON.stringify(text)}`)
  return epochNs
}
