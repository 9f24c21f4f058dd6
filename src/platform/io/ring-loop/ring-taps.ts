import type { TapQueue } from '../../kernel/tap.ts'
import type { OpTarget } from '../../kernel/io-engine.ts'
import { TapReader, type TapHandler } from '../tap-reader.ts'
import type { RingContext } from './ring-context.ts'

/**
 * The TAP queues of a `RingLoop`. The engine reports readiness, and frames are read with read(2):
 * a TAP yields one frame per operation, so a read through the engine would cost an iteration each.
 */
export class RingTaps {
  readonly #context: RingContext
  /**
   * The open queues by id, which the CQE of a poll carries in place of a generation. Ids are never
   * reused.
   */
  readonly #taps = new Map<number, { readonly target: OpTarget; readonly reader: TapReader }>()
  #nextId = 1

  constructor(context: RingContext) {
    this.#context = context
  }

  add(queue: TapQueue, handler: TapHandler): TapReader {
    const { engine, scheduler } = this.#context
    const target = { fd: queue.fd, slot: 0, generation: this.#nextId++ }
    const reader = new TapReader(queue, handler, () => {
      this.#taps.delete(target.generation)
      // A pending poll would keep the queue attached to its device.
      engine.cancelMultishot(target, 'tap')
      engine.closeFd(target.fd)
      scheduler.requestIteration()
    })
    this.#taps.set(target.generation, { target, reader })
    this.#poll(target)
    return reader
  }

  onReadable(id: number): void {
    const tap = this.#taps.get(id)
    if (tap === undefined) return
    tap.reader.readBatch()
    if (!tap.reader.isClosed) this.#poll(tap.target)
  }

  closeAll(): void {
    for (const { reader } of this.#taps.values()) reader.close()
  }

  #poll(target: OpTarget): void {
    this.#context.engine.pollReadable(target, 'tap')
    this.#context.scheduler.requestIteration()
  }
}
