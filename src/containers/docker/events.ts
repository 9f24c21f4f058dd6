import type { Clock } from '../../../mesh/base/clock.ts'
import type { Log } from '../../../mesh/base/log.ts'
import type { DockerClient } from './docker-client.ts'
import { becauseOf } from '../engine-fault.ts'
import { readJsonLines } from './json-lines.ts'

export interface DockerEventsOptions {
  readonly client: DockerClient
  /** Docker's event filters, for events of type `container` or `network`. */
  readonly filters: Readonly<Record<string, string[]>>
  readonly clock: Clock
  readonly log: Log
  /** Something happened to a container. */
  readonly happened: (id: string) => void
  /** Events may have been missed: whatever is known may have changed. */
  readonly resumed: () => void
}

interface EngineEvent {
  readonly Type?: unknown
  readonly Action?: unknown
  readonly Actor?: { readonly ID?: unknown; readonly Attributes?: { readonly container?: unknown } }
}

const firstRetryMs = 250
const maxRetryMs = 5_000

/** Docker's events of our containers; a stream that breaks is opened again, for as long as it lives. */
export class DockerEvents {
  readonly #options: DockerEventsOptions
  readonly #controller = new AbortController()
  #wake = (): void => {}

  constructor(options: DockerEventsOptions) {
    this.#options = options
    void this.#run()
  }

  close(): void {
    this.#controller.abort()
    this.#wake()
  }

  get #isClosed(): boolean {
    return this.#controller.signal.aborted
  }

  async #run(): Promise<void> {
    let retryMs = firstRetryMs
    while (!this.#isClosed) {
      try {
        await this.#follow(() => {
          retryMs = firstRetryMs
        })
      } catch (error) {
        const because = becauseOf(error)
        if (!this.#isClosed) this.#options.log.debug({ because }, 'docker events broke off')
      }
      if (this.#isClosed) return
      // With socket activation, the end of this stream is the only sign of an engine restart.
      this.#options.client.forgetVersion()
      await this.#pause(retryMs)
      retryMs = Math.min(2 * retryMs, maxRetryMs)
    }
  }

  async #follow(opened: () => void): Promise<void> {
    const { client, filters, happened, resumed } = this.#options
    const stream = await client.docker.getEvents({
      filters,
      abortSignal: this.#controller.signal,
    })
    opened()
    resumed()
    for await (const event of readJsonLines(stream as AsyncIterable<Buffer>)) {
      // The top-level `id` is gone from API 1.52; every supported version has `Actor.ID`.
      const { Type, Actor, Action } = event as EngineEvent
      const id = Type === 'network' ? Actor?.Attributes?.container : Actor?.ID
      // Health checks are executions, three events each; what comes of them is an event of its own.
      const isExecution = typeof Action === 'string' && Action.startsWith('exec_')
      if (typeof id === 'string' && !isExecution) happened(id)
    }
  }

  #pause(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const cancel = this.#options.clock.after(ms, resolve)
      this.#wake = () => {
        cancel()
        resolve()
      }
    })
  }
}
