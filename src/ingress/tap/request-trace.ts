import type { HttpRoute } from '#model/edge/route-model.ts'
import { clientClosedRequest } from '#model/stats/client-left.ts'
import { isClientFailure, type FailureKind } from '#wire/ingress-series.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import type { NotableKind } from '#wire/tap.ts'
import { ascii } from '../http/message/char-classes.ts'
import { indexOfField, type RequestHead } from '../http/message/message.ts'

/** The phases of a request, as indexes of `RequestTrace.spentMs`. `TapPhases` describes them. */
export const phases = { guards: 0, wait: 1, connect: 2, answer: 3, send: 4 } as const

type TracePhase = (typeof phases)[keyof typeof phases]

/** The most bytes that a trace keeps of each part of a head. */
const maxBytes = { method: 16, host: 260, target: 236, userAgent: 256 }
const userAgentName = ascii('user-agent')
/** A request is slow if its response begins this late. A long download or a WebSocket is not slow. */
const slowMs = 500
const noStep = -1

/** What a tap shows of one request. It is pooled, and recording allocates nothing. */
export class RequestTrace {
  /** The method, the host, the target and the user agent, one after the other. */
  readonly bytes: Buffer = Buffer.alloc(
    maxBytes.method + maxBytes.host + maxBytes.target + maxBytes.userAgent,
  )
  methodTo = 0
  hostTo = 0
  targetTo = 0
  isTargetCut = false
  /** Whether `setRequest` copies the user agent, which then ends at `userAgentTo`. */
  hasUserAgent = false
  userAgentTo = 0
  readonly spentMs: Float64Array = new Float64Array(Object.keys(phases).length)
  requestNumber = 0
  client = ''
  /** The name of the calling service. Null unless the request is an internal call. */
  caller: Uint8Array | null = null
  route: HttpRoute | null = null
  service = ''
  /** The task or server that was tried last. */
  endpoint: Endpoint | null = null
  /** The whole milliseconds that had passed when `endpoint` was chosen. */
  beforeAttemptMs = 0
  status = 0
  retries = 0
  isComplete = false
  /** The response had no end of its own, and was closed because its task stops. */
  isDrained = false
  /** The reason of the ingress's own response, and more about its cause. */
  reason = ''
  detail = ''
  failure: FailureKind | null = null
  /** The index of the middleware that has answered the request, or that the request waits for. */
  stoppedAt: number = noStep
  slowestStep: number = noStep
  /** The monotonic time at which the current phase began, or at which the request ended. */
  changedAtMs = 0
  readonly #nowMs: () => number
  #startedAtMs = 0
  #slowestStepMs = 0
  #phase: TracePhase = phases.guards

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs
  }

  begin(requestNumber: number, client: string, caller: Uint8Array | null): void {
    this.requestNumber = requestNumber
    this.client = client
    this.caller = caller
    this.methodTo = this.hostTo = this.targetTo = this.userAgentTo = 0
    this.isTargetCut = this.isDrained = false
    this.route = this.endpoint = this.failure = null
    this.status = clientClosedRequest
    this.retries = 0
    this.reason = this.detail = ''
    this.stoppedAt = this.slowestStep = noStep

    this.#startedAtMs = this.changedAtMs = this.#nowMs()
    this.#slowestStepMs = 0
    this.#phase = phases.guards
    for (let phase = 0; phase <= phases.send; phase++) this.spentMs[phase] = 0
  }

  /** Copies the request line, the host and perhaps the user agent. */
  setRequest(head: RequestHead, route: HttpRoute | null, hidesPath: boolean): void {
    const { fields, targetFrom } = head
    const { bytes } = fields
    const targetTo = hidesPath ? targetFrom : head.targetTo
    this.route = route
    this.methodTo = this.#copy(0, bytes, head.methodFrom, head.methodTo, maxBytes.method)
    this.hostTo = this.#copy(this.methodTo, bytes, head.hostFrom, head.hostTo, maxBytes.host)
    this.targetTo = this.#copy(this.hostTo, bytes, targetFrom, targetTo, maxBytes.target)
    this.isTargetCut = targetTo - targetFrom > maxBytes.target
    if (this.hasUserAgent) this.#copyUserAgent(head)
  }

  #copyUserAgent({ fields }: RequestHead): void {
    const index = indexOfField(fields, userAgentName)
    const from = index < 0 ? 0 : fields.valueFrom(index)
    const to = index < 0 ? 0 : fields.valueTo(index)
    this.userAgentTo = this.#copy(this.targetTo, fields.bytes, from, to, maxBytes.userAgent)
  }

  /** Ends the current phase. After a retry, a phase is entered again, and its times add up. */
  enter(phase: TracePhase): void {
    const nowMs = this.#nowMs()
    this.spentMs[this.#phase] = this.spentIn(this.#phase) + (nowMs - this.changedAtMs)
    this.changedAtMs = nowMs
    this.#phase = phase
  }

  /** Records that the request goes no further than this middleware, unless `passStep` follows. */
  stopAt(step: number): void {
    this.stoppedAt = step
  }

  passStep(): void {
    this.stoppedAt = noStep
  }

  /** Records the end of the wait for a middleware, which began with the current phase. */
  endWaitFor(step: number): void {
    const waitedMs = this.#nowMs() - this.changedAtMs
    if (waitedMs <= this.#slowestStepMs) return
    this.#slowestStepMs = waitedMs
    this.slowestStep = step
  }

  /** Records the chosen task, to which the request now connects. */
  connectTo(endpoint: Endpoint): void {
    this.endpoint = endpoint
    this.enter(phases.connect)
    this.beforeAttemptMs = Math.floor(this.changedAtMs - this.#startedAtMs)
  }

  retry(): void {
    this.retries += 1
    this.enter(phases.wait)
  }

  respond(status: number): void {
    this.status = status
    this.enter(phases.send)
  }

  /** Records why the ingress answers. The first cause stays, also if an error page fails afterwards. */
  explain(reason: string, detail: string): void {
    this.reason ||= reason
    this.detail ||= detail
  }

  endByDrain(): void {
    this.isDrained = true
  }

  fail(kind: FailureKind): void {
    this.failure ??= kind
  }

  end(service: string, isComplete: boolean): void {
    this.service = service
    this.isComplete = isComplete
    this.enter(phases.send)
  }

  spentIn(phase: TracePhase): number {
    return this.spentMs[phase] ?? 0
  }

  get durationMs(): number {
    return this.changedAtMs - this.#startedAtMs
  }

  get isSlow(): boolean {
    return this.durationMs - this.spentIn(phases.send) >= slowMs
  }

  /** Why the ended request is kept for later taps, or null. `failed` is what `RequestRecord` counts as an error. */
  get notable(): NotableKind | null {
    const isBroken = this.failure !== null && !isClientFailure(this.failure)
    const hasValidHead = this.methodTo > 0
    if (hasValidHead && (this.status >= 500 || isBroken)) return 'failed'
    if (this.isSlow) return 'slow'
    return this.status >= 400 && this.status !== clientClosedRequest ? 'refused' : null
  }

  /** Copies to `start`, and returns the end. For so few bytes, a loop is cheaper than a view. */
  #copy(start: number, source: Uint8Array, from: number, to: number, max: number): number {
    const { bytes } = this
    const length = Math.min(to - from, max)
    for (let at = 0; at < length; at++) bytes[start + at] = source[from + at] ?? 0
    return start + length
  }
}
