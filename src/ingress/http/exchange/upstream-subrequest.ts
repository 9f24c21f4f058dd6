import type { ByteStream } from '#platform/io/byte-stream.ts'
import type { Slab } from '#platform/io/loop.ts'
import { defaultIngressOptions } from '#model/labels/ingress-options.ts'
import {
  maxSubrequestBodyBytes,
  maxSubrequestHeadBytes,
  type Subrequest,
  type SubrequestResponse,
} from '../../middleware/auth-client.ts'
import type { RequestListener } from '../../upstream/route-index.ts'
import { EdgeRequest } from '../message/edge-request.ts'
import { describePeer, type DownstreamPeer } from '../message/forwarding.ts'
import type { DirectResponse } from '../message/local-reply.ts'
import {
  listFields,
  type BodyData,
  type BodyFormat,
  type TextFields,
  type ResponseHead,
} from '../message/message.ts'
import type { DownstreamStream } from '../message/streams.ts'
import { Exchange } from './exchange.ts'
import type { HttpContext } from './http-context.ts'

const noAddress = { host: '0.0.0.0', port: 0 }
const connection = { remoteAddress: noAddress, localAddress: noAddress, ackedBytes: 0 }
const peer = describePeer({ ...connection, scheme: 'http' }, { has: () => false })
const options = { ...defaultIngressOptions, maxHeadBytes: maxSubrequestHeadBytes }
const noBody: BodyData = { ranges: [], trailer: null, dataBytes: 0, isDone: true }
/**
 * Scratch space for the head of a subrequest. It is copied before the call that fills it returns.
 */
const requestHead = new EdgeRequest()

/**
 * Sends a subrequest to a service of the cluster. It runs through an `Exchange`, so it is balanced,
 * pooled, retried and drained like a client's request. The result rejects if no task responds.
 */
export async function sendToUpstream(
  context: HttpContext,
  upstreamKey: string,
  subrequest: Subrequest,
): Promise<SubrequestResponse> {
  const route = context.deps.routes.routeTo(upstreamKey)
  if (route === undefined) throw new Error('its service has no route')
  const listener = { port: 0, options, route, entryPoint: null }
  return new SubrequestStream(context, listener, subrequest).send(subrequest)
}

/** Takes the place of a client, and collects the response. */
class SubrequestStream implements DownstreamStream {
  readonly connection = connection
  readonly peer: DownstreamPeer
  readonly requestBody = noBody
  readonly isHalfClosed = false
  readonly isSendBlocked = false
  readonly #context: HttpContext
  readonly #listener: RequestListener
  readonly #exchange: Exchange
  readonly #result = Promise.withResolvers<SubrequestResponse>()
  #status = 0
  #fields: TextFields = []
  #body = ''

  constructor(context: HttpContext, listener: RequestListener, { affinity }: Subrequest) {
    this.peer = { ...peer, affinity }
    this.#context = context
    this.#listener = listener
    this.#exchange = new Exchange(this, listener, context)
  }

  send({ url, fields, signal }: Subrequest): Promise<SubrequestResponse> {
    signal.addEventListener('abort', () => this.#fail('it was cancelled'))
    requestHead.loadGet(url, fields)
    this.#exchange.onRequestHead(requestHead, this.#listener)
    return this.#result.promise
  }

  sendHead(head: ResponseHead): BodyFormat {
    this.#status = head.status
    this.#fields = listFields(head)
    return { keepsChunks: false, keepsTrailers: false }
  }

  sendData(slab: Slab, { ranges }: BodyData): boolean {
    const { loop } = this.#context.deps
    const bytes = loop.bytesOf(slab)
    for (let at = 0; at < ranges.length; at += 2) {
      this.#body += Buffer.from(bytes.subarray(ranges[at], ranges[at + 1])).toString('latin1')
    }
    loop.release(slab)
    if (this.#body.length > maxSubrequestBodyBytes) this.#fail('the response is too large')
    return true
  }

  end(): void {
    this.#result.resolve({ status: this.#status, fields: this.#fields, body: this.#body })
  }

  sendLocalReply({ reason }: DirectResponse): void {
    this.#fail(reason)
  }

  reset(): void {
    this.#fail('the response is incomplete')
  }

  resetAfterFlush(): void {
    this.reset()
  }

  upgrade(_head: ResponseHead, upstream: ByteStream): void {
    upstream.reset()
    this.reset()
  }

  // There is no request body to pace, and the caller's signal is the only timeout.

  sendInterim(): void {}

  omitChunks(): void {}

  pause(): void {}

  resume(): void {}

  restartTimeout(): void {}

  #fail(reason: string): void {
    this.#exchange.abort('client-gone')
    this.#exchange.onDownstreamClosed(false)
    this.#result.reject(new Error(reason))
  }
}
