// Reads from a response whether it counts for or against its version during a canary.
import type { AttemptOutcome } from '#model/traffic/version-counter.ts'
import { valueOf } from '../router/field-value.ts'
import type { CanaryAttempt } from '../stats/canary-attempt.ts'
import { ascii, latin1 } from '../http/message/char-classes.ts'
import type { BodyData, RequestHead, ResponseHead } from '../http/message/message.ts'

const contentTypeName = ascii('content-type')
const grpcStatusName = ascii('grpc-status')
const grpcStatusField = /grpc-status:[ \t]*(\d+)\r\n/i
/** The trailers of gRPC-Web are the last frame of the body. They are searched in this many bytes. */
const maxWebTrailerBytes = 8192

/**
 * The gRPC codes that OpenTelemetry's conventions count as errors of a server: UNKNOWN,
 * DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE and DATA_LOSS. The others are like 4xx.
 */
const grpcServerErrors: ReadonlySet<string> = new Set(['2', '4', '12', '13', '14', '15'])

function outcomeOfGrpc(code: string): AttemptOutcome {
  if (code === '0') return 'ok'
  return grpcServerErrors.has(code) ? 'error' : 'rejected'
}

/** Follows the response to one request. It exists only during a canary. */
export class OutcomeReader {
  readonly #connector: { readonly canaryAttempt: CanaryAttempt | null }
  readonly #protocol: 'http' | 'grpc' | 'grpc-web' = 'http'
  #isEventStream = false
  #grpcStatus: string | undefined

  constructor(request: RequestHead, connector: { readonly canaryAttempt: CanaryAttempt | null }) {
    this.#connector = connector
    const type = valueOf(request, contentTypeName).toLowerCase()
    if (type.startsWith('application/grpc-web')) this.#protocol = 'grpc-web'
    else if (type.startsWith('application/grpc') && request.acceptsTrailers) this.#protocol = 'grpc'
  }

  /**
   * Reports the outcome if the response head already decides it. A success is known only at the end
   * of the response, which may still break.
   */
  onHead(head: ResponseHead): void {
    const attempt = this.#connector.canaryAttempt
    const { status } = head
    this.#isEventStream = /^text\/event-stream\b/i.test(valueOf(head, contentTypeName))
    attempt?.onProgress(this.#isEventStream, false)
    if (status >= 400) return attempt?.finish(status >= 500 ? 'error' : 'rejected')
    if (status >= 300 && status !== 304) return attempt?.finish('redirected')
    if (status === 101) return attempt?.finish('ok')
    const code = this.#protocol === 'http' ? '' : valueOf(head, grpcStatusName)
    if (code !== '') attempt?.finish(outcomeOfGrpc(code))
  }

  /**
   * Reports the body's progress, and looks for a gRPC status in its trailers.
   *
   * @param bytes - The bytes of the slab that `body` describes.
   */
  onData(bytes: Uint8Array, { ranges, trailer, dataBytes }: BodyData): void {
    const isCall = this.#protocol !== 'http'
    this.#connector.canaryAttempt?.onProgress(
      this.#isEventStream || (isCall && dataBytes > 0),
      dataBytes > 0,
    )
    if (this.#protocol === 'grpc' && trailer !== null) this.#findStatus(trailer)
    if (this.#protocol !== 'grpc-web' || ranges.length === 0) return
    const to = ranges.at(-1) ?? 0
    this.#findStatus(bytes.subarray(Math.max(ranges[0] ?? 0, to - maxWebTrailerBytes), to))
  }

  /**
   * Reports the outcome of a complete response. A gRPC call without a status has failed. A gRPC-Web
   * call has not, since its status may be encoded or compressed.
   */
  onEnd(): void {
    const code = this.#grpcStatus
    const fallback = this.#protocol === 'grpc' ? 'error' : 'ok'
    this.#connector.canaryAttempt?.finish(code === undefined ? fallback : outcomeOfGrpc(code))
  }

  #findStatus(bytes: Uint8Array): void {
    this.#grpcStatus = grpcStatusField.exec(latin1(bytes))?.[1] ?? this.#grpcStatus
  }
}
