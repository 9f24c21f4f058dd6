import type { Clock } from '../../mesh/base/clock.ts'

/** How long a peer may take nothing of what is left once we have left. */
const closingLimitMs = 30_000
/** Between looks at whether a peer has got all: an answer is mostly there at once. */
const firstLookMs = 5
const lastLookMs = 1000

/** Whoever we have left, and who may still have to take something. */
export interface Left {
  readonly takenBytes: () => number
  readonly giveUp: () => void
}

/** Gives up on a peer that takes nothing any more; the returned function ends the watch. */
export function limitClosing(clock: Clock, peer: Left): () => void {
  let taken = peer.takenBytes()
  let endWatch = clock.after(closingLimitMs, look)
  return () => endWatch()

  function look(): void {
    const before = taken
    taken = peer.takenBytes()
    if (taken !== before) endWatch = clock.after(closingLimitMs, look)
    else peer.giveUp()
  }
}

/**
 * The same, but gives up as soon as the peer has got all: a reset takes with it whatever the kernel
 * still holds. At once, when there is nothing to wait for.
 */
export function giveUpOnceTaken(
  clock: Clock,
  peer: Left & { readonly hasAll: () => boolean },
): () => void {
  if (peer.hasAll()) {
    peer.giveUp()
    return () => {}
  }
  let waitMs = firstLookMs
  let endLook = clock.after(waitMs, look)
  const endLimit = limitClosing(clock, {
    takenBytes: peer.takenBytes,
    giveUp: () => {
      endLook()
      peer.giveUp()
    },
  })
  return () => {
    endLook()
    endLimit()
  }

  function look(): void {
    if (peer.hasAll()) {
      endLimit()
      peer.giveUp()
      return
    }
    waitMs = Math.min(waitMs * 2, lastLookMs)
    endLook = clock.after(waitMs, look)
  }
}
