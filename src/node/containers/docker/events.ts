import { backoffMs } from '#mesh/base/backoff.ts'
import { sleep } from '#mesh/base/clock.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { DockerClient } from './docker-client.ts'
import { readJsonLines } from './calls.ts'

/** Selects the events of a `DockerEvents` stream, and receives them. */
export interface DockerEventsOptions extends DriverDeps {
  readonly client: DockerClient
  /** Docker's event filters, for events of type `container`, `network`, `volume`, `daemon` or `plugin`. */
  readonly filters: Readonly<Record<string, string[]>>
  /** Called with the id of the container that an event concerns. */
  readonly onEvent: (id: string) => void
  /** Called with the action of an event of a network, such as `destroy`. */
  readonly onNetwork?: (action: unknown) => void
  /** Called when the engine has reloaded its configuration, or a plugin has changed. */
  readonly onSettings?: () => void
  /** Called with the name of the volume that an event concerns. */
  readonly onVolume?: (name: string) => void
  /** Called whenever the stream opens. Events before that may have been missed. */
  readonly onConnect: () => void
}

interface EngineEvent {
  readonly Type?: unknown
  readonly Action?: unknown
  readonly Actor?: { readonly ID?: unknown; readonly Attributes?: { readonly container?: unknown } }
}

const initialRetryMs = 250
const maxRetryMs = 5_000

/** Follows Docker's `GET /events`, and reconnects with back-off until it is closed. */
export class DockerEvents {
  readonly #options: DockerEventsOptions
  readonly #controller = new AbortController()
  #failures = 0

  constructor(options: DockerEventsOptions) {
    this.#options = options
    void this.#run()
  }

  close(): void {
    this.#controller.abort()
  }

  get #isClosed(): boolean {
    return this.#controller.signal.aborted
  }

  async #run(): Promise<void> {
    while (!this.#isClosed) {
      try {
        await this.#follow()
      } catch (error) {
        const reason = describeFault(error)
        if (!this.#isClosed) this.#options.log.debug({ reason }, 'docker event stream failed')
      }
      if (this.#isClosed) return
      // With socket activation, the end of this stream is the only sign of an engine restart.
      this.#options.client.reset()
      const delayMs = backoffMs(this.#failures++, initialRetryMs, maxRetryMs)
      await sleep(this.#options.clock, delayMs, this.#controller.signal)
    }
  }

  async #follow(): Promise<void> {
    const { client, filters, onEvent, onNetwork, onSettings, onVolume, onConnect } = this.#options
    const stream = await client.docker.getEvents({ filters, abortSignal: this.#controller.signal })
    this.#failures = 0
    onConnect()
    for await (const event of readJsonLines(stream)) {
      // The top-level `id` is gone from API 1.52; every supported version has `Actor.ID`.
      const { Type, Actor, Action } = event as EngineEvent
      if (Type === 'daemon' || Type === 'plugin') {
        onSettings?.()
        continue
      }
      if (Type === 'network') onNetwork?.(Action)
      const id = Type === 'network' ? Actor?.Attributes?.container : Actor?.ID
      // Each health check emits three `exec_*` events. A change of health is a separate event.
      const isExec = typeof Action === 'string' && Action.startsWith('exec_')
      if (typeof id !== 'string' || isExec) continue
      if (Type === 'volume') onVolume?.(id)
      else onEvent(id)
    }
  }
}
