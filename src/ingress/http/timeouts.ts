type AllOptions = import('../../routing/route-table.ts').ListenerConfig['options']

/**
 * What a request in progress waits for. `room`: the task to read more of the request body.
 * `continue`: the task's 100 Continue, or else the body. The two `in-doubt` states apply after the
 * client's FIN: it may have half-closed or be gone, and only sending it data would tell.
 */
export type WaitingFor =
  | 'task'
  | 'body'
  | 'continue'
  | 'room'
  | 'answer'
  | 'answer-in-doubt'
  | 'client'
  | 'answer-body'
  | 'answer-body-in-doubt'

/** Beyond what `Keep-Alive` promises: a request that is on its way meets an open connection. */
const keepAliveGraceMs = 2000
/**
 * Limits after the client's FIN if no `response-timeout` is set. Without them, every abandoned long poll
 * or event stream would hold two sockets for as long as its task stays silent.
 */
const halfClosedHeadMs = 60_000
const halfClosedBodyMs = 15_000

const endingIdleMs = 1000
/** A connection on which something waits to be taken is looked at this often in its time. */
export const looks = 4

/** Whoever still sends has not read our last word yet: a reset would take it away. */
const lingerQuietMs = 5000
const lingerMs = 30_000

/** How long a connection may be without a request. */
export function idleWaitMs(
  options: AllOptions,
  given: { readonly isNew: boolean; readonly isEnding: boolean },
): number {
  if (given.isEnding) return endingIdleMs
  return given.isNew ? options.headTimeoutMs : options.keepAliveTimeoutMs + keepAliveGraceMs
}

/** Until when what still comes is read and dropped, if nothing more does. */
export function lingerDeadlineMs(sinceMs: number, nowMs: number): number {
  return Math.min(nowMs + lingerQuietMs, sinceMs + lingerMs)
}

/** How long a WebSocket or a response body may be idle: without limit, unless a label sets one. */
export function joinedWaitMs({ idleTimeoutMs }: AllOptions): number {
  return idleTimeoutMs || Number.POSITIVE_INFINITY
}

export function exchangeWaitMs(options: AllOptions, waitsFor: WaitingFor): number {
  switch (waitsFor) {
    case 'task':
      // The search has limits of its own.
      return Number.POSITIVE_INFINITY
    case 'body':
    case 'client':
      return options.bodyTimeoutMs
    case 'continue':
      // Never unlimited: any client could evade the body timeout with `Expect: 100-continue`.
      return options.answerTimeoutMs ?? options.bodyTimeoutMs
    case 'room':
    case 'answer':
      return options.answerTimeoutMs ?? Number.POSITIVE_INFINITY
    case 'answer-in-doubt':
      return options.answerTimeoutMs ?? halfClosedHeadMs
    case 'answer-body':
      return joinedWaitMs(options)
    case 'answer-body-in-doubt':
      return Math.min(options.answerTimeoutMs ?? halfClosedBodyMs, joinedWaitMs(options))
  }
}
