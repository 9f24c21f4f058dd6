import type { TLSSocket } from 'node:tls'
import { ConcurrencyLimiter, RateLimiter } from '../../base/admission-limits.ts'
import type { Clock } from '../../base/clock.ts'
import type { Log } from '../../base/log.ts'
import { isFault, MeshError } from '../../base/mesh-error.ts'
import { encodeControlMessage, readControlMessage } from './control-protocol.ts'
import type * as z from 'zod'

const defaultRequestTimeoutMs = 10_000
const closeTimeoutMs = 5000
/**
 * Most concurrent requests, in total and from one address. One address may use half, because a
 * whole cluster may be behind one NAT.
 */
const concurrencyLimits = { total: 128, perAddress: 64 }
/**
 * Limits on the rate of requests, in total and from one address. A request costs signature checks
 * and a Raft round trip. A join also probes four ports.
 */
const rates = {
  burst: { total: 400, perAddress: 100 },
  perSecond: { total: 20, perAddress: 2 },
}

/** A protocol of one request and one reply. */
export interface UnaryProtocol<Request, Reply> {
  /** The protocol's name in log messages, for example `join`. */
  readonly name: string
  readonly schema: z.ZodType<Request>
  readonly maxBytes: number
  /**
   * Computes the reply to a request. If it rejects with a `MeshError`, the client receives the
   * error's code as a refusal.
   */
  readonly handle: (request: Request, remoteAddress: string) => Promise<Reply>
  readonly refuse: (reason: string) => Reply
  /** The time limit for receiving the request. The default is 10 s. */
  readonly timeoutMs?: number | undefined
}

export interface UnaryServerDeps {
  readonly clock: Clock
  readonly log: Log
}

/**
 * Serves a request-reply protocol to unauthenticated clients, with limits on concurrency, rate,
 * size and time.
 */
export class UnaryServer<Request, Reply> {
  readonly #protocol: UnaryProtocol<Request, Reply>
  readonly #deps: UnaryServerDeps
  readonly #concurrency = new ConcurrencyLimiter(concurrencyLimits)
  readonly #rate: RateLimiter

  constructor(protocol: UnaryProtocol<Request, Reply>, deps: UnaryServerDeps) {
    this.#protocol = protocol
    this.#deps = deps
    this.#rate = new RateLimiter(rates, deps.clock)
  }

  /** Handles one connection and closes it. It never rejects. */
  async serve(socket: TLSSocket, remoteAddress: string): Promise<void> {
    const { name, refuse } = this.#protocol
    let hasRequest = false
    const release = this.#concurrency.enter(remoteAddress, () => {
      if (!hasRequest) socket.destroy()
      return !hasRequest
    })
    if (release === null) return this.#finish(socket, refuse('too many concurrent requests'))
    try {
      const request = await this.#readRequest(socket)
      hasRequest = true
      this.#finish(socket, await this.#reply(request, remoteAddress))
    } catch (error) {
      const reason = isFault(error, 'control/bad-message') ? error.fault.reason : String(error)
      this.#deps.log.warn({ remoteAddress, reason }, `${name} request dropped`)
      socket.destroy()
    } finally {
      release()
    }
  }

  #readRequest(socket: TLSSocket): Promise<Request> {
    const { schema, maxBytes, timeoutMs = defaultRequestTimeoutMs } = this.#protocol
    return readControlMessage(socket, { schema, maxBytes, timeoutMs, clock: this.#deps.clock })
  }

  async #reply(request: Request, remoteAddress: string): Promise<Reply> {
    const { name, handle, refuse } = this.#protocol
    if (!this.#rate.take(remoteAddress)) {
      this.#deps.log.warn({ remoteAddress }, `too many ${name} requests`)
      return refuse('too many requests; try again in a minute')
    }
    try {
      return await handle(request, remoteAddress)
    } catch (error) {
      if (!(error instanceof MeshError)) throw error
      const { fault } = error
      this.#deps.log.warn({ remoteAddress, fault }, `${name} request failed`)
      return refuse(fault.code)
    }
  }

  /** Sends the reply, and destroys the socket if the client does not close in time. */
  #finish(socket: TLSSocket, reply: Reply): void {
    const cancel = this.#deps.clock.after(closeTimeoutMs, () => socket.destroy())
    socket.once('close', cancel)
    socket.end(encodeControlMessage(reply))
    socket.resume()
  }
}
