// Asks an old task for the page that a new task has failed to serve; see `Task.BaselineRequest`.
import type { ProbeStatus } from '#model/docker.ts'
import type { ProbeResponse } from '../task/probe-response.ts'

/** An old task counts as failing after it has answered only 5xx, or nothing, for this long. */
const failingForMs = 10_000
const pauseMs = 2_500

/** The effects of `probeBaseline`. */
export interface BaselineProbeDeps {
  /** Sends the request once. */
  readonly send: () => Promise<ProbeResponse>
  readonly sleep: (delayMs: number) => Promise<void>
  readonly monotonicMs: () => number
  /** Whether the leader still waits for the result. */
  readonly isWanted: () => boolean
}

/**
 * Sends up to five requests. A single failure proves nothing, because it would let a broken release replace
 * a version that had one bad moment.
 *
 * @returns The first status below 500, the last status if all were 5xx, or `no-response` if the task
 *   accepted every connection and never answered in HTTP. Otherwise undefined.
 */
export async function probeBaseline(deps: BaselineProbeDeps): Promise<ProbeStatus | undefined> {
  const startedMs = deps.monotonicMs()
  const responses: ProbeResponse[] = []
  while (deps.isWanted()) {
    const response = await deps.send()
    if (typeof response === 'number' && response < 500) return response
    responses.push(response)

    if (responses.length > 1 && deps.monotonicMs() - startedMs >= failingForMs) {
      if (responses.every(isAcceptedWithoutHttp)) return 'no-response'
      return responses.every((it) => typeof it === 'number') ? responses.at(-1) : undefined
    }
    await deps.sleep(pauseMs)
  }
  return undefined
}

const isAcceptedWithoutHttp = (response: ProbeResponse): boolean =>
  response === 'no-response' || response === 'other-protocol'
