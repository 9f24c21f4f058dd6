import { sleep } from '#mesh/base/clock.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import type { Random } from '#mesh/base/random.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { AlertState } from '#model/notify/alert.ts'
import { dueEvents, withOutcome, withReceivers } from '#model/notify/delivery.ts'
import type { AlertEvent, DeliveryOutcome } from '#model/notify/delivery.ts'
import type { NotifyReceiver } from '#model/notify/receiver.ts'
import type { Controller } from '#platform/runtime/controller.ts'
import { toNotifyEvent, type NotifyEvent } from '../alerts/message.ts'
import { advanceTimers, trackAlerts, type ConditionTimers } from '../alerts/tracker.ts'
import type { Verdict } from '../health/condition.ts'

/** The stored state of the alerts at the start of a pass, and the way to replace it. */
export interface StoredAlerts {
  readonly state: AlertState
  /**
   * Stores a new state.
   *
   * @throws MeshError if the state has changed since it was loaded, or if it may not have been
   *   stored.
   */
  replace(state: AlertState): Promise<void> | void
}

/** What a loop reports on, and where it keeps its state. */
export interface AlertSource {
  /**
   * Reads the stored alerts. Returns null while this node has nothing to report.
   *
   * @throws MeshError if the current state is not known.
   */
  load(): Promise<StoredAlerts | null>
  conditions(): Iterable<readonly Verdict[]>
}

/**
 * What a node's two alert loops need: the loop for the cluster's alerts, and the loop for the
 * manager's own.
 */
export interface AlertLoopDeps extends DriverDeps {
  readonly receivers: () => readonly NotifyReceiver[]
  /**
   * Sends events to a receiver in one message. Resolves with null if the receiver has accepted it,
   * and otherwise with the reason.
   */
  readonly send: (
    receiver: NotifyReceiver,
    events: readonly NotifyEvent[],
    signal: AbortSignal,
  ) => Promise<string | null>
  readonly random: Random
}

/** The time between two passes. Conditions depend on time and on gossip, and not only on the catalog. */
export const alertPeriodMs = 2000
/**
 * Most time that one pass adds to the timers of conditions. A longer pause, as of a suspended
 * process, says nothing about how long a condition has held.
 */
const maxElapsedMs = 3 * alertPeriodMs
const maxSliceMs = 10

/** Tracks the conditions of one source, and sends their events to all receivers. */
export class AlertLoop {
  readonly #source: AlertSource
  readonly #deps: AlertLoopDeps
  readonly #controller: Controller
  /**
   * The outcome of the last message, by receiver id. It is null while the message is in flight, and
   * is removed once it is stored.
   */
  readonly #outcomes = new Map<string, DeliveryOutcome | null>()
  #timers: ConditionTimers = new Map()
  #trackedAtMs: number

  /**
   * Creates a loop for one source.
   *
   * @param controller - The controller that calls `pass`.
   */
  constructor(source: AlertSource, controller: Controller, deps: AlertLoopDeps) {
    this.#source = source
    this.#controller = controller
    this.#deps = deps
    this.#trackedAtMs = deps.clock.monotonicMs()
  }

  async pass(signal: AbortSignal): Promise<void> {
    const stored = await this.#source.load()
    if (stored === null) {
      this.#timers = new Map()
      return
    }

    const receivers = this.#deps.receivers()
    const ids = receivers.map(({ ID }) => ID)
    const conditions = ids.length > 0 ? await this.#collectConditions() : []
    const outcomes = [...this.#outcomes.values()].filter((outcome) => outcome !== null)
    const before = withReceivers(outcomes.reduce(withOutcome, stored.state), ids)
    const state = this.#track(before, conditions)

    if (signal.aborted) return
    if (!jsonEqual(state, stored.state)) await stored.replace(state)
    for (const { receiver } of outcomes) this.#outcomes.delete(receiver)
    this.#logChanges(state, before.Seq)

    // Each receiver has at most one message in flight.
    for (const receiver of receivers) {
      if (signal.aborted || this.#outcomes.has(receiver.ID)) continue
      const events = dueEvents(state, receiver.ID, this.#deps.clock.nowMs())
      if (events.length === 0) continue
      this.#deliver(receiver, events).catch((error: unknown) => {
        this.#outcomes.delete(receiver.ID)
        this.#controller.report(error)
      })
    }
  }

  async #collectConditions(): Promise<Verdict[]> {
    const { clock } = this.#deps
    const conditions: Verdict[] = []
    let sliceStartMs = clock.monotonicMs()
    for (const group of this.#source.conditions()) {
      conditions.push(...group)
      if (clock.monotonicMs() - sliceStartMs < maxSliceMs) continue
      await sleep(clock, 0)
      sliceStartMs = clock.monotonicMs()
    }
    return conditions
  }

  #track(state: AlertState, conditions: readonly Verdict[]): AlertState {
    const { clock, random } = this.#deps
    const elapsedMs = Math.min(maxElapsedMs, clock.monotonicMs() - this.#trackedAtMs)
    this.#trackedAtMs = clock.monotonicMs()
    const input = { conditions, elapsedMs, nowMs: clock.nowMs(), random }
    this.#timers = advanceTimers(this.#timers, state, input)
    return trackAlerts(state, this.#timers, input)
  }

  #logChanges({ Alerts }: AlertState, afterSeq: number): void {
    for (const { Kind: kind, Subject: subject, Fired, Resolved } of Alerts) {
      const { ID: event, Seq } = Resolved ?? Fired
      if (Seq > afterSeq) {
        this.#deps.log.info({ kind, subject, event }, Resolved ? 'alert resolved' : 'alert fired')
      }
    }
  }

  async #deliver(receiver: NotifyReceiver, events: readonly AlertEvent[]): Promise<void> {
    const { send, clock, log } = this.#deps
    const { signal } = this.#controller
    this.#outcomes.set(receiver.ID, null)
    const error = await send(receiver, events.map(toNotifyEvent), signal)
    if (signal.aborted) return
    const fields = { receiver: receiver.Name, events: events.length }
    if (error === null) log.info(fields, 'notification sent')
    else log.warn({ ...fields, reason: error }, 'cannot send a notification')
    const seq = events.at(-1)?.Seq ?? null
    this.#outcomes.set(receiver.ID, { receiver: receiver.ID, seq, error, atMs: clock.nowMs() })
    await this.#controller.run()
  }
}
