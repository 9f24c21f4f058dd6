// HTTP requests to the CA and to DNS providers.
import type { IncomingHttpHeaders } from 'node:http'
import type { Clock } from '#mesh/base/clock.ts'
import { tryParseJson } from '#mesh/base/json.ts'
import { errorMessage, MeshError } from '#mesh/base/mesh-error.ts'
import type { OrderFault } from '#model/certificates/order-machine.ts'
import { requestUrl } from '#platform/runtime/http-request.ts'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import { deadline } from '#platform/runtime/deadline.ts'

/** A request. `json` becomes its body. */
export interface HttpCall {
  readonly method: string
  readonly url: string
  readonly headers?: Readonly<Record<string, string>>
  readonly json?: unknown
  /** The roots to trust. The default is the public roots. */
  readonly caPem?: string | undefined
  readonly clock: Clock
  readonly signal: AbortSignal
  /** What to try if the issuer of the server's certificate is not trusted. */
  readonly trustHint?: string
}

/** A complete response. `data` is parsed if it is JSON, and otherwise text. */
export interface HttpCallResult {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly data: unknown
}

const timeoutMs = 30_000
const maxResponseBytes = 256 * 1024

/** Creates the error that ends an attempt of an order. */
export const orderError = (
  reason: OrderFault['reason'],
  message: string,
  retryAfterMs: number | null = null,
  status?: number,
): MeshError<OrderFault> =>
  new MeshError({
    code: 'acme/failed',
    reason,
    message,
    ...(retryAfterMs !== null && { retryAfterMs }),
    ...(status !== undefined && { status }),
  })

/**
 * Sends a request, and follows no redirect.
 *
 * @throws MeshError `acme/failed` if no complete response arrives within 30 s.
 */
export async function callHttp(call: HttpCall): Promise<HttpCallResult> {
  const { method, url, json: sent, caPem } = call
  const headers = {
    ...(sent !== undefined && { 'content-type': 'application/json' }),
    ...call.headers,
  }
  using limit = deadline(call.clock, timeoutMs, call.signal)
  try {
    const options = { method, headers, signal: limit.signal, ...(caPem && { ca: caPem }) }
    const response = await requestUrl(url, options, JSON.stringify(sent))
    const body = await readAtMost(response, maxResponseBytes)
    if (body === null) throw new Error('the response is too large')
    const json = tryParseJson(body.toString())
    const data = json === undefined ? body.toString() : json
    return { status: response.statusCode ?? 0, headers: response.headers, data }
  } catch (error) {
    // A failure to connect to several addresses is an AggregateError without a message.
    const cause: unknown = error instanceof AggregateError ? error.errors[0] : error
    const why = limit.isExpired
      ? `no response in ${timeoutMs / 1000} s`
      : describeFailure(cause, call)
    throw orderError('unavailable', `the request to ${URL.parse(url)?.host} failed: ${why}`)
  }
}

/** OpenSSL's codes for an unknown issuer. Node's messages for them advise a flag of Node. */
const untrustedCodes: ReadonlySet<unknown> = new Set([
  'DEPTH_ZERO_SELF_SIGNED_CERT',
  'SELF_SIGNED_CERT_IN_CHAIN',
  'UNABLE_TO_GET_ISSUER_CERT',
  'UNABLE_TO_GET_ISSUER_CERT_LOCALLY',
  'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
])

function describeFailure(cause: unknown, { trustHint }: HttpCall): string {
  if (!untrustedCodes.has((cause as NodeJS.ErrnoException | undefined)?.code)) {
    return errorMessage(cause)
  }
  return `its certificate is from an unknown CA${trustHint ? `; ${trustHint}` : ''}`
}
