import type { Clock } from '#mesh/base/clock.ts'
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import type { LogSource, TaskLine } from './log-source.ts'

interface Input {
  readonly source: AsyncIterator<TaskLine | null>
  /** The next line, or null while it is awaited. */
  head: TaskLine | null
  headMs: number
  /** When the source became idle. Null until it has yielded anything. */
  idleSinceMs: number | null
  /** The largest observed lead of the source's clock over ours. */
  aheadMs: number
}

/**
 * A k-way merge of log sources by timestamp. It buffers one line per source, so a slow consumer
 * applies backpressure to all of them.
 */
export class LogMerge {
  readonly #clock: Clock
  readonly #windowMs: number
  readonly #inputs = new Set<Input>()
  #isComplete = false
  #failure: { readonly error: unknown } | null = null
  #wake = (): void => {}

  /**
   * @param windowMs - How long a line waits for older lines from idle sources. It is infinite if
   *   every source will end, which gives an exact order.
   */
  constructor(clock: Clock, windowMs: number) {
    this.#clock = clock
    this.#windowMs = windowMs
  }

  add(source: LogSource): void {
    const input: Input = {
      source: source[Symbol.asyncIterator](),
      head: null,
      headMs: 0,
      idleSinceMs: null,
      aheadMs: 0,
    }
    this.#inputs.add(input)
    this.#pull(input)
    this.#wake()
  }

  /** Declares that the last source has been added, so that `lines` ends when all have ended. */
  complete(): void {
    this.#isComplete = true
    this.#wake()
  }

  async *lines(): AsyncGenerator<TaskLine> {
    for (;;) {
      if (this.#failure !== null) throw this.#failure.error
      const oldest = this.#oldest()
      if (oldest === null) {
        if (this.#inputs.size === 0 && this.#isComplete) return
        await this.#waitForChange(Infinity)
        continue
      }
      const waitMs = this.#waitMs(oldest)
      if (waitMs > 0) {
        await this.#waitForChange(waitMs)
        continue
      }
      const { head } = oldest
      oldest.head = null
      oldest.idleSinceMs = this.#clock.monotonicMs()
      this.#pull(oldest)
      if (head !== null) yield head
    }
  }

  #pull(input: Input): void {
    input.source.next().then(
      ({ done, value }) => {
        if (done === true) this.#inputs.delete(input)
        else if (value === null) this.#onIdle(input)
        else this.#onLine(input, value)
        this.#wake()
      },
      (error: unknown) => {
        this.#failure = { error }
        this.#wake()
      },
    )
  }

  #onIdle(input: Input): void {
    input.idleSinceMs ??= this.#clock.monotonicMs()
    this.#pull(input)
  }

  #onLine(input: Input, line: TaskLine): void {
    const nowMs = this.#clock.nowMs()
    input.head = line
    input.headMs = parseRfc3339(line.at) ?? nowMs
    input.aheadMs = Math.max(input.aheadMs, input.headMs - nowMs)
  }

  #oldest(): Input | null {
    let oldest: Input | null = null
    for (const input of this.#inputs) {
      if (input.head === null) continue
      if (oldest?.head == null || input.head.at < oldest.head.at) oldest = input
    }
    return oldest
  }

  /**
   * Returns how long to hold back `oldest`, in case another source still delivers an older line.
   */
  #waitMs(oldest: Input): number {
    const ageMs = this.#clock.nowMs() - oldest.headMs + oldest.aheadMs
    let waitMs = 0
    for (const { head, idleSinceMs } of this.#inputs) {
      if (head !== null) continue
      if (idleSinceMs === null) return Infinity
      const idleMs = this.#clock.monotonicMs() - idleSinceMs
      waitMs = Math.max(waitMs, this.#windowMs - Math.min(idleMs, ageMs))
    }
    return waitMs
  }

  #waitForChange(timeoutMs: number): Promise<void> {
    return new Promise((resolve) => {
      const cancel = timeoutMs === Infinity ? () => {} : this.#clock.after(timeoutMs, resolve)
      this.#wake = () => {
        cancel()
        resolve()
      }
    })
  }
}
