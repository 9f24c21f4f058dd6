// Judges how a task has answered the request in the probe of a port.
import type { ProbeRequest } from '#model/docker.ts'

/**
 * The status of the response, or why there is none.
 *
 * - `refused`: the port accepts no connection.
 * - `no-response`: the task closed the connection, or did not answer in time.
 * - `other-protocol`: the task answered, but not in HTTP/1, as a gRPC server does.
 */
export type ProbeResponse = number | 'refused' | 'no-response' | 'other-protocol'

/** A request that a task has accepted, but not answered with a status below 500. */
export interface FailedProbeRequest {
  readonly request: ProbeRequest
  readonly response: ProbeResponse
}

/** Whether the port may get visitors. A redirect, a login or a 404 shows that the application runs. */
export const isWorking = (response: ProbeResponse): boolean =>
  typeof response === 'number' ? response < 500 : response === 'other-protocol'

/** Words a failed request for the operator. */
export function describeFailedRequest({ request, response }: FailedProbeRequest): string {
  const outcome = typeof response === 'number' ? `status ${response}` : 'no response'
  return `GET ${request.Host}${request.Path} on port ${request.TargetPort} got ${outcome}`
}
