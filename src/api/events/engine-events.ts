import { createInterface } from 'node:readline'
import { sleep, withTimeout, type Clock } from '#mesh/base/clock.ts'
import { hiddenValue, shownLabelValue } from '#model/labels/shown-labels.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import { parseLossless } from '../server/lossless-json.ts'
import { optionalTimeoutMs, type LocalEngine } from '../server/local-engine.ts'

/** One event as a line of JSON, without its newline. */
export interface EventLine {
  /** Nanoseconds since 1970; a double cannot hold them. */
  readonly timeNs: bigint
  readonly text: string
}

/** The part of a client's `/events` request that is passed to the engine. */
export interface EngineEventQuery {
  /** The client's request target, for its API version and filters. */
  readonly url: string
  /**
   * Start of the time range that `untilNs` ends, in nanoseconds since 1970. Both bounds are
   * inclusive, and null is unbounded.
   */
  readonly sinceNs: bigint | null
  readonly untilNs: bigint | null
}

const reconnectMs = 1_000

/**
 * Reads the local engine's events: `past` for those before its construction, and `future` for later
 * ones. Lines pass unchanged, in the format of the client's API version. An engine that is down
 * yields nothing, so that the stream of cluster events continues.
 */
export class EngineEvents {
  readonly #engine: LocalEngine
  readonly #clock: Clock
  readonly #query: EngineEventQuery
  readonly #nowNs: bigint

  constructor(engine: LocalEngine, clock: Clock, query: EngineEventQuery) {
    this.#engine = engine
    this.#clock = clock
    this.#query = query
    this.#nowNs = this.#timeNs()
  }

  /** Returns the events that the engine has kept (at most 256), oldest first. */
  async past(closed: AbortSignal): Promise<EventLine[]> {
    const { sinceNs, untilNs } = this.#query
    const lastNs = untilNs !== null && untilNs < this.#nowNs ? untilNs : this.#nowNs
    if ((sinceNs === null && untilNs === null) || (sinceNs ?? 0n) > lastNs) return []
    const timeout = new AbortController()
    const signal = AbortSignal.any([closed, timeout.signal])
    const lines: EventLine[] = []
    const collect = async (): Promise<void> => {
      for await (const line of this.#read(sinceNs, lastNs, signal)) lines.push(line)
    }
    await withTimeout(this.#clock, optionalTimeoutMs, collect(), () => timeout.abort())
    return lines
  }

  /** Events from now until `untilNs`, across restarts of the engine. */
  async *future(closed: AbortSignal): AsyncGenerator<EventLine> {
    const { sinceNs, untilNs } = this.#query
    let nextNs = sinceNs !== null && sinceNs > this.#nowNs ? sinceNs : this.#nowNs + 1n
    if (untilNs !== null && untilNs < nextNs) return
    const remainingMs = untilNs === null ? Infinity : Number(untilNs - this.#nowNs) / 1e6
    using limit = deadline(this.#clock, remainingMs + optionalTimeoutMs, closed)
    const { signal } = limit
    while (!signal.aborted) {
      for await (const line of this.#read(nextNs, untilNs, signal)) {
        if (line.timeNs >= nextNs) nextNs = line.timeNs + 1n
        yield line
      }
      if (untilNs !== null && this.#timeNs() + 1_000_000n >= untilNs) return
      await sleep(this.#clock, reconnectMs, signal)
    }
  }

  async *#read(
    sinceNs: bigint | null,
    untilNs: bigint | null,
    signal: AbortSignal,
  ): AsyncGenerator<EventLine> {
    const { pathname, searchParams } = new URL(this.#query.url, 'http://docker')
    const query = new URLSearchParams({ filters: searchParams.get('filters') ?? '' })
    if (sinceNs !== null) query.set('since', timestamp(sinceNs))
    if (untilNs !== null) query.set('until', timestamp(untilNs))
    try {
      const input = await this.#engine.get(`${pathname}?${query.toString()}`, signal)
      for await (const text of createInterface({ input })) {
        const digits = /"timeNano":(\d+)/.exec(text)?.[1]
        // Such an event is of a Swarm on the same engine. An attribute is never followed by a number.
        const isOfSwarm = /"scope":"swarm","time":\d/.test(text)
        if (digits !== undefined && !isOfSwarm) yield { timeNs: BigInt(digits), text }
      }
    } catch {
      // The engine is down or the client is gone; the caller decides whether to try again.
    }
  }

  #timeNs(): bigint {
    return BigInt(Math.floor(this.#clock.nowMs())) * 1_000_000n
  }
}

const timestamp = (ns: bigint): string =>
  `${ns / 1_000_000_000n}.${String(ns % 1_000_000_000n).padStart(9, '0')}`

/** The fields of an event that can hold a password. */
interface EventFields {
  readonly Type?: string
  readonly Actor?: { readonly Attributes?: Record<string, string> | null }
}

/** The types of events that have labels among their attributes. */
const labelledTypes: ReadonlySet<string | undefined> = new Set(['container', 'image', 'daemon'])

/** Matches the attributes of such an event that are no labels. */
const engineAttribute = /^(?:name|oldName|image|exitCode|signal|execID|execDuration|height|width)$/

/** Returns an event without the command of an exec, and without the labels that may be passwords. */
export function lineForReader(line: string): string {
  const event = (parseLossless(Buffer.from(line)) ?? {}) as EventFields
  const attributes = (labelledTypes.has(event.Type) && event.Actor?.Attributes) || {}
  for (const [name, value] of Object.entries(attributes)) {
    if (!engineAttribute.test(name)) attributes[name] = shownLabelValue(name, value) ?? hiddenValue
  }

  // The engine appends the command to the action. Quotes inside a string are escaped.
  return JSON.stringify(event).replaceAll(/(?<="(?:Action|status)":"exec_\w+):(?:[^"\\]|\\.)*/g, '')
}
