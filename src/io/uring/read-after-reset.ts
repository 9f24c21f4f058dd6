/** With all that waits when somebody pauses, and one read more, it is still less than may be queued. */
const pastPauseBytes = 128 * 1024
/** More than the kernel holds on the way: who reads on only once it has answered gets to the end. */
const droppedBytesMost = 32 * 1024 * 1024

/**
 * A peer is gone, and what it had said still lies here. Mostly that is little, and told also to whoever
 * has paused, who so hears of the loss at once. But it may be megabytes, which go at the hearer's pace.
 */
export class ReadAfterReset {
  toldBytes = 0
  #droppedBytes = 0

  get overridesPause(): boolean {
    return this.toldBytes < pastPauseBytes
  }

  /** So much was meant for the peer. False: the source had better pause, for good. */
  drop(bytes: number): boolean {
    this.#droppedBytes += bytes
    return this.#droppedBytes < droppedBytesMost
  }
}

/** Nothing of it is to be told now. */
export const isHeldBack = (connection: {
  readonly isPaused: boolean
  readonly lastWords: ReadAfterReset | null
}): boolean => connection.isPaused && connection.lastWords?.overridesPause !== true
