import { once } from 'node:events'
import { Worker } from 'node:worker_threads'

export interface BulkTarget {
  readonly host: string
  readonly port: number
}

/** A request that did not complete: when it started, when it failed, and why. */
export interface BulkFailure {
  readonly fromMs: number
  readonly toMs: number
  readonly reason: string
}

export interface BulkResult {
  readonly receivedBytes: number
  readonly failures: readonly BulkFailure[]
}

/**
 * Clients that download as much as an ingress can carry and verify every byte. They run in a worker
 * thread, together with the task that serves them.
 */
export class BulkClients implements AsyncDisposable {
  readonly #thread: Worker
  /** The address of the task. */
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

  /** Starts one client for each target. */
  startClients(targets: readonly BulkTarget[]): void {
    this.#thread.postMessage(targets, [])
  }

  /**
   * Stops the clients after their current responses. Times are relative to this thread's
   * `performance.now()`.
   */
  async stopClients(): Promise<BulkResult> {
    this.#thread.postMessage('leave', [])
    const [{ receivedBytes, failures }] = (await once(this.#thread, 'message')) as [BulkResult]
    const { timeOrigin } = performance
    const relative = failures.map(({ fromMs, toMs, reason }) => {
      return { fromMs: fromMs - timeOrigin, toMs: toMs - timeOrigin, reason }
    })
    return { receivedBytes, failures: relative }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#thread.terminate()
  }
}
