import type { EdgeRequest } from '../http/message/edge-request.ts'
import type { EdgeResponse } from '../http/message/edge-response.ts'
import type { DirectResponse } from '../http/message/local-reply.ts'

/** A compiled middleware. It is shared by all requests of its route. */
export interface MiddlewareStep {
  /** May change the request. Returns null to let it pass, or the response that it gets instead. */
  onRequest(request: EdgeRequest): DirectResponse | PendingStep | null
  /** May change the response to a request that this step has let pass. */
  readonly onResponse?: (response: EdgeResponse, request: EdgeRequest) => void
  /** May replace the response to a request that this step has let pass. Null leaves it. */
  readonly replaceResponse?: (status: number, request: EdgeRequest) => PendingStep | null
}

/** A decision that takes time. The request body is not read meanwhile. */
export interface PendingStep {
  /**
   * Resolves to null if the request passes, or to the response that it gets instead. If it rejects,
   * the request gets `fallback` or a 500.
   */
  readonly result: Promise<DirectResponse | null>
  readonly fallback?: DirectResponse
  /** Abandons the decision, because the client has gone. */
  cancel(): void
}
