import type { ListenerOptions } from '../../routing/route-table.ts'

/**
 * What a request on its way may wait for. `answer-body-in-doubt`: for a client whose FIN has come. It
 * may listen or be gone, as most who leave a stream of events are: only bytes for it would tell.
 */
export type WaitingFor =
  | 'task'
  | 'body'
  | 'room'
  | 'answer'
  | 'client'
  | 'answer-body'
  | 'answer-body-in-doubt'

/** Beyond what `Keep-Alive` promises: a request that is on its way meets an open connection. */
const keepAliveGraceMs = 2000
const defaultIdleMs = 3_600_000

const endingIdleMs = 1000
/** A connection on which something waits to be taken is looked at this often in its time. */
export const looks = 4

/** Whoever still sends has not read our last word yet: a reset would take it away. */
const lingerQuietMs = 5000
const lingerMs = 30_000

/** How long a connection may be without a request. */
export function idleWaitMs(
  options: ListenerOptions,
  given: { readonly isNew: boolean; readonly isEnding: boolean },
): number {
  if (given.isEnding) return endingIdleMs
  return given.isNew ? options.headTimeoutMs : options.keepAliveTimeoutMs + keepAliveGraceMs
}

/** Until when what still comes is read and dropped, if nothing more does. */
export function lingerDeadlineMs(sinceMs: number, nowMs: number): number {
  return Math.min(nowMs + lingerQuietMs, sinceMs + lingerMs)
}

/** How long nothing may pass on a connection that is the task's by now. */
export function joinedWaitMs({ idleTimeoutMs }: ListenerOptions): number {
  return idleTimeoutMs ?? defaultIdleMs
}

export function exchangeWaitMs(options: ListenerOptions, waitsFor: WaitingFor): number {
  switch (waitsFor) {
    case 'task':
      // The search has limits of its own.
      return Number.POSITIVE_INFINITY
    case 'body':
    case 'client':
    case 'room':
      return options.bodyTimeoutMs
    case 'answer':
      return options.answerTimeoutMs
    case 'answer-body':
      return joinedWaitMs(options)
    case 'answer-body-in-doubt':
      return Math.min(options.answerTimeoutMs, joinedWaitMs(options))
  }
}
