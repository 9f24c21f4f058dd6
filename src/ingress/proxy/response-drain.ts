// What the drain of a task means for one response: whether the drain waits for the response, and how the
// response counts in the `Disruption` of its service.
import { defaultDrainMs } from '#model/labels/ingress-options.ts'
import type { DisruptionTable } from '#model/traffic/disruption.ts'
import { ascii, foldedByte } from '../http/message/char-classes.ts'
import {
  indexOfField,
  type HeaderFields,
  type RequestHead,
  type ResponseHead,
} from '../http/message/message.ts'
import type { HttpUpstream, UpstreamHost } from './http-upstream.ts'

const contentTypeName = ascii('content-type')
const acceptName = ascii('accept')
const eventStreamType = ascii('text/event-stream')
/** For each byte, how far a search for `eventStreamType` may advance if its window ends with that byte. */
const eventStreamShifts = foldedByte.map(
  (byte) => eventStreamType.length - 1 - eventStreamType.lastIndexOf(byte, -2),
)
const getMethod = ascii('get')
/** The ingress may learn of a drain this much later than the drain has begun on the task's node. */
const drainLagMs = 250

/**
 * What a response is to a drain. `websocket` and `event-stream` never end, and their clients reconnect
 * by themselves. `until-close` ends with its connection, so a cut looks like its end. `tunnel` is an
 * upgrade to another protocol.
 */
type ResponseKind = 'ordinary' | 'until-close' | 'event-stream' | 'websocket' | 'tunnel'

/** Follows one request at a time. An `Exchange` reuses it, so that a request does not allocate. */
export class ResponseDrain {
  kind: ResponseKind = 'ordinary'
  readonly #table: DisruptionTable
  #serviceId = ''
  #isGet = false
  /** The response is counted in `DrainingResponses`. */
  #isCounted = false

  constructor(table: DisruptionTable) {
    this.#table = table
  }

  onRequest({ fields, methodFrom, methodTo }: RequestHead, serviceId: string): void {
    this.kind = 'ordinary'
    this.#serviceId = serviceId
    this.#isGet = fields.equalsIgnoreCase(methodFrom, methodTo, getMethod)
  }

  onResponseHead(head: ResponseHead): void {
    const { status, framing, upgrade } = head
    if (status === 101) this.kind = /^websocket(?:\/|$)/i.test(upgrade) ? 'websocket' : 'tunnel'
    else if (framing !== 'chunked' && framing !== 'until-close') this.kind = 'ordinary'
    // An event stream that answers a POST is the result of that request, and no client repeats it.
    else if (this.#isGet && isEventStream(head.fields)) {
      this.kind = 'event-stream'
    } else this.kind = framing === 'until-close' ? framing : 'ordinary'
  }

  /**
   * Counts the response of a draining task, and returns whether it must be closed now. While no other
   * task serves, the drain is an outage, and a stream would only hold it until the deadline.
   */
  check(host: UpstreamHost, upstream: HttpUpstream): boolean {
    if (this.#isExpendable(host)) {
      if (upstream.hasServingHost) return false
      this.#table.add({ ServiceID: this.#serviceId, ClosedStreams: 1 })
      return true
    }

    const isUpgraded = this.kind === 'websocket' || this.kind === 'tunnel'
    if (!this.#isCounted && !isUpgraded) this.#setCounted(true)
    return false
  }

  /** Handles a response that the task has ended. If only the task's close shows that, the time decides. */
  onEnd(host: UpstreamHost, nowMs: () => number): void {
    const { drainStartedAtMs, drainMs = defaultDrainMs } = host
    if (drainStartedAtMs === null || this.kind !== 'until-close') return
    if (nowMs() >= drainStartedAtMs + drainMs - drainLagMs) this.onBroken(host)
  }

  /** Handles a response that the task has broken off, or has not begun and that cannot be retried. */
  onBroken(host: UpstreamHost): void {
    if (host.drainStartedAtMs === null || this.#isExpendable(host)) return
    this.#table.add({ ServiceID: this.#serviceId, CutResponses: 1 })
  }

  /** Whether the response is an event stream whose task is being stopped, so that its end is no failure. */
  endsStream(host: UpstreamHost): boolean {
    return host.drainStartedAtMs !== null && this.kind === 'event-stream'
  }

  /** Call this when the request leaves its task, for whatever reason. */
  release(): void {
    if (this.#isCounted) this.#setCounted(false)
  }

  /** Whether the client reconnects by itself, and the service has not asked for a drain with `mesh.drain`. */
  #isExpendable({ drainMs }: UpstreamHost): boolean {
    return drainMs === undefined && (this.kind === 'websocket' || this.kind === 'event-stream')
  }

  #setCounted(isCounted: boolean): void {
    this.#isCounted = isCounted
    this.#table.add({ ServiceID: this.#serviceId, DrainingResponses: isCounted ? 1 : -1 })
  }
}

/** Whether a request accepts server-sent events: alone, as a browser's `EventSource` does, or among other types. */
export function asksForEventStream({ fields }: RequestHead): boolean {
  for (let index = 0; index < fields.fieldCount; index++) {
    const isAccept = fields.equalsIgnoreCase(
      fields.nameFrom(index),
      fields.nameTo(index),
      acceptName,
    )
    if (isAccept && listsEventStream(fields, index)) return true
  }
  return false
}

/** Searches a field's value by Horspool's algorithm, which takes about ten steps for a browser's long Accept. */
function listsEventStream(fields: HeaderFields, index: number): boolean {
  const { length } = eventStreamType
  const valueTo = fields.valueTo(index)
  let to = fields.valueFrom(index) + length
  while (to <= valueTo) {
    if (fields.equalsIgnoreCase(to - length, to, eventStreamType)) return true
    to += eventStreamShifts[fields.bytes[to - 1] ?? 0] ?? 1
  }
  return false
}

function isEventStream(fields: HeaderFields): boolean {
  const index = indexOfField(fields, contentTypeName)
  if (index < 0) return false
  // Parameters, such as the character set, may follow the type.
  const from = fields.valueFrom(index)
  const to = Math.min(fields.valueTo(index), from + eventStreamType.length)
  return fields.equalsIgnoreCase(from, to, eventStreamType)
}
