import { once } from 'node:events'
import { Worker } from 'node:worker_threads'

export interface Place {
  readonly host: string
  readonly port: number
}

/** When an exchange was cut short, and why. */
export interface Cut {
  readonly fromMs: number
  readonly toMs: number
  readonly because: string
}

export interface BulkResult {
  readonly heardBytes: number
  readonly cuts: readonly Cut[]
}

/**
 * Clients that take all that ingresses can carry, in a thread of their own, from a task that is
 * there, too. They compare every byte.
 */
export class BulkClients implements AsyncDisposable {
  readonly #thread: Worker
  /** Of their task. */
  readonly address: string

  private constructor(thread: Worker, port: number) {
    this.#thread = thread
    this.address = `127.0.0.1:${port}`
  }

  static async start(): Promise<BulkClients> {
    const thread = new Worker(new URL('bulk-worker.ts', import.meta.url))
    const [port] = (await once(thread, 'message')) as [number]
    return new BulkClients(thread, port)
  }

  /** One to each place. */
  come(places: readonly Place[]): void {
    this.#thread.postMessage(places, [])
  }

  /** Once each has its last answer. */
  async leave(): Promise<BulkResult> {
    this.#thread.postMessage('leave', [])
    const [{ heardBytes, cuts }] = (await once(this.#thread, 'message')) as [BulkResult]
    const { timeOrigin } = performance
    const own = cuts.map(({ fromMs, toMs, because }) => {
      return { fromMs: fromMs - timeOrigin, toMs: toMs - timeOrigin, because }
    })
    return { heardBytes, cuts: own }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#thread.terminate()
  }
}
