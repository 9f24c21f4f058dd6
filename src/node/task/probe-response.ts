// Judges how a task has answered the request in the probe of a port.
import type { Baseline, ProbeRequest } from '#model/docker.ts'

/**
 * The status of the response, or why there is none.
 *
 * - `refused`: the port accepts no connection.
 * - `no-response`: the task closed the connection, or did not answer in time.
 * - `other-protocol`: the task answered, but not in HTTP/1, as a gRPC server does, or refused the TLS handshake.
 */
export type ProbeResponse = number | 'refused' | 'no-response' | 'other-protocol'

/** A request that a task has accepted, but whose answer does not make the task ready. */
export interface FailedProbeRequest {
  readonly request: ProbeRequest
  readonly response: ProbeResponse
}

/**
 * Decides whether a port may get visitors: the new task must answer no worse than the old task. A
 * redirect or a login shows that the application runs. A 404 or 5xx is `undecided` until the leader
 * has added its baseline to the request.
 */
export function judgeResponse(
  request: ProbeRequest,
  response: ProbeResponse,
): 'ready' | 'not-ready' | 'undecided' {
  if (typeof response !== 'number') return response === 'other-protocol' ? 'ready' : 'not-ready'
  if (response !== 404 && response < 500) return 'ready'

  const baseline = baselineOf({ request, response })
  if (baseline === undefined && request.Baselines !== undefined) return 'undecided'

  const { OldStatus } = baseline ?? {}
  const hadPage = typeof OldStatus === 'number' && OldStatus < 400
  const isNoWorse = response === 404 ? !hadPage : response === OldStatus
  return isNoWorse ? 'ready' : 'not-ready'
}

/**
 * Whether an accepted connection replaces the request, because neither the new nor the old task has
 * responded to it. A port that serves only WebSockets, for example, may never answer a plain `GET`.
 */
export const isUnansweredByBoth = (request: ProbeRequest): boolean =>
  baselineOf({ request, response: 'no-response' })?.OldStatus === 'no-response'

const baselineOf = ({ request, response }: FailedProbeRequest): Baseline | undefined =>
  request.Baselines?.find(({ NewStatus }) => NewStatus === response)

/** Words a failed request for the operator. */
export function describeFailedRequest(failed: FailedProbeRequest): string {
  const { request, response } = failed
  const outcome = typeof response === 'number' ? `status ${response}` : 'no response'
  const { OldStatus } = baselineOf(failed) ?? {}
  const old = typeof OldStatus === 'number' ? `, but ${OldStatus} from the old version` : ''
  return `GET ${request.Host}${request.Path} on port ${request.TargetPort} got ${outcome}${old}`
}
