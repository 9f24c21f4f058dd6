// `GET /events`: the events of the cluster and of the node's engine, in one stream. A failure of the engine
// does not end the stream. A client that falls behind the event log is disconnected.
import type { Attributes } from '#model/cluster/event-attributes.ts'
import { eventKinds } from '#model/kinds.ts'
import { checkReaderFilters, isReader } from '../auth/readers.ts'
import { parseTime } from '../logs/log-query.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { forbidden } from '../server/api-error.ts'
import { matchesFilter, matchesLabelFilter, parseFilters, type Filters } from '../server/filters.ts'
import { closingSignal, writeChunk } from '../server/streaming.ts'
import { EngineEvents, lineForReader, type EventLine } from './engine-events.ts'
import type { EventLog } from '../recorders/event-log.ts'
import type { ClusterEvent } from '../recorders/journal.ts'

/** Filters that only the engine's events can match. */
const engineKeys = ['container', 'image', 'volume', 'plugin', 'daemon']
const filterKeys = ['type', 'event', 'scope', 'label', ...eventKinds, ...engineKeys]

/**
 * `GET /events`: streams one JSON object per line, from this node's engine and, on a manager, from
 * the cluster. With `since` or `until`, past events come first, ordered by time.
 */
export const streamEvents: ApiHandler<'GET /events'> = async (context, request) => {
  const { req, res, query } = request
  const filters = parseFilters(query, filterKeys)
  const engine = canMatchEngine(filters) ? context.engine : null
  const isLimited = isReader(context.localView().catalog, request.caller)
  if (isLimited) checkReaderFilters(query)
  if (isLimited && filters.get('event')?.some((action) => /^exec_\w+:/.test(action))) {
    throw forbidden('a reader may not filter by the command of an exec', 'it could hold a secret')
  }
  const hasClusterEvents = context.isManager && canMatchCluster(filters)
  if (engine !== null && !isLimited && !hasClusterEvents) return engine.forward(req, res)

  const range = { sinceNs: parseTime(query, 'since'), untilNs: parseTime(query, 'until') }
  const { events, clock } = context.deps
  const signal = closingSignal(req, res)
  const engineEvents = engine && new EngineEvents(engine, clock, { url: req.url ?? '', ...range })
  // The engine's events need no quorum.
  await context.linearizableView().catch((error: unknown) => {
    if (engineEvents === null) throw error
  })
  if (signal.aborted) return
  context.streams.acquire(res)
  res.writeHead(200, { 'content-type': 'application/json' })
  res.flushHeaders()

  const { sinceNs, untilNs } = range
  const linesOf = (event: ClusterEvent | undefined): EventLine[] => {
    if (event === undefined || !matchesFilters(event, filters)) return []
    const timeNs = BigInt(Math.round(event.timeNano / 1e6)) * 1_000_000n
    const isInRange = timeNs >= (sinceNs ?? 0n) && timeNs <= (untilNs ?? timeNs)
    return isInRange ? [{ timeNs, text: JSON.stringify(event) }] : []
  }
  const send = ({ text }: EventLine): Promise<boolean> =>
    writeChunk(res, `${isLimited ? lineForReader(text) : text}\n`)

  const follower = new EventFollower(events, signal)
  const pastCount = sinceNs === null && untilNs === null ? 0 : events.next - events.first
  const past = Array.from({ length: pastCount }, (_, at) => events.at(events.first + at))
  const remainingMs = untilNs === null ? Infinity : Number(untilNs / 1_000_000n) - clock.nowMs()
  const cancelTimer = clock.after(remainingMs, () => follower.finish())
  const history = [...past.flatMap(linesOf), ...((await engineEvents?.past(signal)) ?? [])]
  for (const line of history.sort((a, b) => Number(a.timeNs - b.timeNs))) await send(line)

  const followCluster = async (): Promise<void> => {
    for await (const event of follower.read()) for (const line of linesOf(event)) await send(line)
    if (follower.isOverrun) res.destroy()
  }
  const followEngine = async (): Promise<void> => {
    for await (const line of engineEvents?.future(signal) ?? []) await send(line)
  }
  await Promise.all([followCluster(), followEngine()]).finally(cancelTimer)
  res.end()
}

/**
 * Whether the filters can match an event of the engine. The engine does not know the filters `task`
 * and `address`, and would ignore them.
 */
const canMatchEngine = (filters: Filters): boolean =>
  !filters.has('task') &&
  !filters.has('address') &&
  matchesFilter(filters, 'scope', (scope) => scope !== 'swarm') &&
  matchesFilter(filters, 'type', (type) => type === 'network' || !isClusterKind(type))

const canMatchCluster = (filters: Filters): boolean =>
  engineKeys.every((key) => matchesFilter(filters, key, () => false)) &&
  matchesFilter(filters, 'scope', (scope) => scope === 'swarm') &&
  matchesFilter(filters, 'type', isClusterKind)

const isClusterKind = (type: string): boolean => eventKinds.includes(type)

/** A cursor into the event log that advances at the client's pace. */
class EventFollower {
  readonly #log: EventLog
  readonly #signal: AbortSignal
  #next: number
  #isFinished = false
  #wake = (): void => {}

  /** Starts after the newest event in the log. */
  constructor(log: EventLog, signal: AbortSignal) {
    this.#log = log
    this.#next = log.next
    this.#signal = signal
  }

  /** Whether unread events were evicted. The client is then dropped and can resume with `since`. */
  get isOverrun(): boolean {
    return this.#next < this.#log.first
  }
  /** Makes `read` end once it has yielded all events that are in the log. */
  finish(): void {
    this.#isFinished = true
    this.#wake()
  }

  async *read(): AsyncGenerator<ClusterEvent> {
    const wake = (): void => this.#wake()
    const unsubscribe = this.#log.watch(wake)
    this.#signal.addEventListener('abort', wake)
    try {
      while (!this.#signal.aborted) {
        const event = this.#log.at(this.#next)
        if (event !== undefined) {
          this.#next++
          yield event
        } else if (this.isOverrun || this.#isFinished) return
        else await new Promise<void>((resolve) => (this.#wake = resolve))
      }
    } finally {
      unsubscribe()
      this.#signal.removeEventListener('abort', wake)
    }
  }
}

function matchesFilters({ Type, Action, Actor, scope }: ClusterEvent, filters: Filters): boolean {
  const { ID, Attributes } = Actor
  const isActor = (kind: string) => (reference: string) =>
    (Type === kind && (ID.startsWith(reference) || matchesName(kind, Attributes, reference))) ||
    (kind === 'service' && Type === 'task' && belongsToService(Attributes, reference))
  return (
    canMatchCluster(filters) &&
    matchesFilter(filters, 'type', (type) => type === Type) &&
    matchesFilter(filters, 'event', (action) => action === Action) &&
    matchesFilter(filters, 'scope', (value) => value === scope) &&
    matchesLabelFilter(filters, 'label', Attributes) &&
    eventKinds.every((kind) => matchesFilter(filters, kind, isActor(kind)))
  )
}

/** Whether an event's object has the name `reference`. A task also matches `service.slot`. */
const matchesName = (kind: string, { name = '' }: Attributes, reference: string): boolean =>
  name === reference || (kind === 'task' && name.startsWith(`${reference}.`))

/**
 * Whether a task's event is of the service with this name or id prefix. The filter `service` also
 * selects such events.
 */
const belongsToService = (attributes: Attributes, reference: string): boolean =>
  attributes['service.name'] === reference ||
  attributes['service.id']?.startsWith(reference) === true
