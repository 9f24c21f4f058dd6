import { backoffMs } from '#mesh/base/backoff.ts'
import type { Clock } from '#mesh/base/clock.ts'
import type { Loop } from '#platform/io/loop.ts'
import type { TapReader } from '#platform/io/tap-reader.ts'
import { TapQueue } from '#platform/kernel/tap.ts'

export interface TapAttachmentDeps {
  readonly loop: Loop
  readonly clock: Clock
  readonly onFrame: (bytes: Uint8Array, length: number) => void
  /** The device exists, but cannot be opened. `code` is an errno name. */
  readonly onFailed: (code: string) => void
}

/**
 * The attempts to open the device after which the delay doubles. The daemon creates the device at
 * about the time at which the table arrives, and starts a task soon after, so the delay stays short
 * for a while.
 */
const attemptsPerStep = 40
const initialRetryMs = 50
const maxRetryMs = 1000
/**
 * How often opening the device must be refused before that is reported. The kernel also answers
 * EPERM before `ip tuntap add` has set the owner, and just after a deletion.
 */
const minReportedRefusals = 10

/** Keeps one queue of a TAP device open, also if the device appears later or is recreated. */
export class TapAttachment {
  readonly #device: string
  readonly #deps: TapAttachmentDeps
  #open: { readonly queue: TapQueue; readonly reader: TapReader } | null = null
  #attempts = 0
  #refusals = 0
  #cancelRetry = (): void => {}

  constructor(device: string, deps: TapAttachmentDeps) {
    this.#device = device
    this.#deps = deps
    this.#attach()
  }

  /** Writes one frame. Returns false if the device is absent or rejects it. */
  write(bytes: Uint8Array, offset: number, length: number): boolean {
    return this.#open !== null && this.#open.queue.write(bytes, offset, length)
  }

  close(): void {
    this.#cancelRetry()
    this.#open?.reader.close()
    this.#open = null
  }

  #attach(): void {
    const { loop, onFrame, onFailed } = this.#deps
    const queue = TapQueue.open(this.#device)
    if ('code' in queue) {
      if (queue.code === 'ENODEV' || queue.code === 'ENOSYS') this.#refusals = 0
      else if (++this.#refusals >= minReportedRefusals) onFailed(queue.code)
      return this.#retryLater()
    }
    this.#attempts = 0
    this.#refusals = 0
    const onClosed = (): void => {
      this.#open = null
      this.#retryLater()
    }
    this.#open = { queue, reader: loop.readTap(queue, { onFrame, onClosed }) }
  }

  #retryLater(): void {
    const step = Math.floor(this.#attempts++ / attemptsPerStep)
    const delayMs = backoffMs(step, initialRetryMs, maxRetryMs)
    this.#cancelRetry = this.#deps.clock.after(delayMs, () => this.#attach())
  }
}
