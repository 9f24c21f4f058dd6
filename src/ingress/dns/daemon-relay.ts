import type { FromIngress, ResolverQuery } from '#wire/ingress-message.ts'

/**
 * Has the daemon send queries in the network namespace of a container, which a confined process cannot
 * enter. The `DnsResolver` bounds their number and their time.
 */
export class DaemonRelay {
  readonly #send: (message: FromIngress) => boolean
  readonly #pending = new Map<number, (response: Buffer | null) => void>()
  #nextId = 0

  /**
   * Creates a relay on the link to the daemon.
   *
   * @param send - Returns false if no daemon is connected.
   */
  constructor(send: (message: FromIngress) => boolean) {
    this.#send = send
  }

  /**
   * Has the daemon send a query. Calls `onDone` later, with null after a failure. Returns a
   * function that cancels the call.
   */
  query(query: ResolverQuery, onDone: (response: Buffer | null) => void): () => void {
    const id = this.#nextId++
    this.#pending.set(id, onDone)
    if (!this.#send({ kind: 'resolver-query', id, query })) {
      queueMicrotask(() => this.receive(id, null))
    }
    return () => void this.#pending.delete(id)
  }

  /**
   * Completes a query with the daemon's reply.
   *
   * @param response - The DNS message in Base64, or null after a failure.
   */
  receive(id: number, response: string | null): void {
    const onDone = this.#pending.get(id)
    this.#pending.delete(id)
    onDone?.(response === null ? null : Buffer.from(response, 'base64'))
  }

  /** Fails all queries, because the daemon is gone. */
  failAll(): void {
    for (const id of this.#pending.keys()) this.receive(id, null)
  }
}
