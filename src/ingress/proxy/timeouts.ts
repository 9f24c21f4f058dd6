// Selects the timeout of a request from what the request is waiting for.
import type { ListenerOptions, RouteOptions } from '#wire/tables/route-table.ts'

/**
 * What a request in progress is waiting for.
 *
 * - `continue`: the task's 100 Continue, or the body if the client sends it anyway.
 * - `upstream-drain`, `downstream-drain`: the task or the client to read what was sent to it.
 * - `half-closed-…`: as `response-…`, but after the client's FIN. The client may have half-closed or
 *   may be gone, and only sending it data would show which.
 */
export type WaitState =
  | 'connect'
  | 'request-body'
  | 'continue'
  | 'upstream-drain'
  | 'downstream-drain'
  | 'response-head'
  | 'response-body'
  | 'half-closed-head'
  | 'half-closed-body'

/** A timeout is checked in this many steps, so that a peer that reads slowly counts as active. */
export const ticksPerTimeout = 4

/**
 * Timeouts for the response's head and body after the client's FIN, if no `response-timeout` is
 * set. Without them, every abandoned long poll or event stream would hold two sockets for as long
 * as its task stays silent.
 */
const halfClosedHeadMs = 60_000
const halfClosedBodyMs = 15_000

/** Returns how long a request whose client has gone may still wait for the head of its response. */
export const abandonedTimeoutMs = ({ responseTimeoutMs }: RouteOptions): number =>
  Math.min(responseTimeoutMs ?? halfClosedHeadMs, halfClosedHeadMs)

/** Counts the timeout checks of a request since its last progress. */
export class IdleTicks {
  #ticks = 0
  #ackedBytes = 0

  reset(): void {
    this.#ticks = 0
  }

  /**
   * Counts a check, and returns whether the timeout has passed. A peer that reads slowly causes no
   * event for a long time, but its acknowledged bytes grow.
   */
  count(ackedBytes: number): boolean {
    const hasProgressed = this.#ticks > 0 && ackedBytes !== this.#ackedBytes
    this.#ackedBytes = ackedBytes
    this.#ticks = hasProgressed ? 1 : this.#ticks + 1
    return this.#ticks >= ticksPerTimeout
  }
}

/** Returns how long a WebSocket or a response body may be idle. Without a label there is no limit. */
export function streamIdleTimeoutMs({ idleTimeoutMs }: ListenerOptions): number {
  return idleTimeoutMs || Number.POSITIVE_INFINITY
}

/** Returns the time between two ticks of a request in `state`. The result may be infinite. */
export const requestTickMs = (
  state: WaitState,
  listener: ListenerOptions,
  route: RouteOptions,
): number => requestTimeoutMs(state, listener, route) / ticksPerTimeout

/** How long a request may stay in `state` without progress. */
function requestTimeoutMs(
  state: WaitState,
  listener: ListenerOptions,
  route: RouteOptions,
): number {
  switch (state) {
    case 'connect':
      // The connector has its own timeouts.
      return Number.POSITIVE_INFINITY
    case 'request-body':
      return Math.min(listener.bodyTimeoutMs, listener.uploadTimeoutMs || Number.POSITIVE_INFINITY)
    case 'downstream-drain':
      return listener.bodyTimeoutMs
    case 'continue':
      // Never unlimited: any client could evade the body timeout with `Expect: 100-continue`.
      return route.responseTimeoutMs ?? listener.bodyTimeoutMs
    case 'upstream-drain':
    case 'response-head':
      return route.responseTimeoutMs ?? Number.POSITIVE_INFINITY
    case 'half-closed-head':
      return route.responseTimeoutMs ?? halfClosedHeadMs
    case 'response-body':
      return streamIdleTimeoutMs(listener)
    case 'half-closed-body':
      return Math.min(route.responseTimeoutMs ?? halfClosedBodyMs, streamIdleTimeoutMs(listener))
  }
}

/**
 * Returns the party at fault when a wait times out: the task, or the client as the sender of the
 * request or the receiver of the response. Null while the connector has its own deadline.
 */
export function latePartyOf(
  state: WaitState,
  { responseTimeoutMs }: Pick<RouteOptions, 'responseTimeoutMs'>,
): 'sender' | 'receiver' | 'task' | null {
  switch (state) {
    case 'request-body':
      return 'sender'
    case 'continue':
      return responseTimeoutMs === null ? 'sender' : 'task'
    case 'downstream-drain':
    case 'half-closed-body':
      return 'receiver'
    case 'upstream-drain':
    case 'response-head':
    case 'half-closed-head':
    case 'response-body':
      return 'task'
    case 'connect':
      return null
  }
}
