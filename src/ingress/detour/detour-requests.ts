import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { noopHandler, type Loop } from '#platform/io/loop.ts'
import { openTimeoutMs } from '../tls/secure-channel.ts'
import type { ToBroker } from './broker-message.ts'

/** What the parts of `WorkerDetours` share. */
export interface DetourContext {
  readonly loop: Loop
  readonly clock: Clock
  readonly requests: DetourRequests
  send(message: ToBroker): void
}

/** A token, a connection to the callee, or null if the relay denies the request or is silent. */
export type DetourReply = { readonly token: string } | { readonly fd: number } | null

interface OpenRequest {
  /** The node that must reply, or null for this node's broker. */
  readonly relay: NodeId | null
  readonly onReply: (reply: DetourReply) => void
  readonly cancelTimeout: () => void
}

/** The requests of one worker that wait for a reply of the broker or of another node. */
export class DetourRequests {
  readonly #loop: Loop
  readonly #clock: Clock
  readonly #open = new Map<number, OpenRequest>()
  #lastId = 0

  constructor(loop: Loop, clock: Clock) {
    this.#loop = loop
    this.#clock = clock
  }

  /** Returns the id of a new request. `onReply` is called once, unless the request is cancelled. */
  add(relay: NodeId | null, onReply: OpenRequest['onReply']): number {
    const id = (this.#lastId = (this.#lastId + 1) >>> 0)
    const cancelTimeout = this.#clock.after(openTimeoutMs, () => this.reply(relay, id, null))
    this.#open.set(id, { relay, onReply, cancelTimeout })
    return id
  }

  cancel(id: number): void {
    this.#open.get(id)?.cancelTimeout()
    this.#open.delete(id)
  }

  cancelAll(): void {
    for (const id of this.#open.keys()) this.cancel(id)
  }

  /**
   * Completes a request with its reply. Ignores a reply from a node that was not asked, and closes
   * a connection that comes too late.
   */
  reply(from: NodeId | null, id: number, reply: DetourReply): void {
    const request = this.#open.get(id)
    if (request?.relay === from) {
      this.cancel(id)
      request.onReply(reply)
    } else if (reply !== null && 'fd' in reply) {
      this.#loop.reset(this.#loop.attach(reply.fd, () => noopHandler))
    }
  }
}
