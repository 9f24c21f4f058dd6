/** Of every loop: whoever uses one is not to notice which it is. */
export const loopLimits = {
  /** `send` answers false from here on. */
  highWaterBytes: 256 * 1024,
  /** A connection with more than this queued is reset. */
  queuedBytes: 1024 * 1024,
  connections: 65_536,
}

/** With more connections than this, what each may keep of one read matters more than its pace. */
export const crowd = 256
export const crowdReadBytes = 8 * 1024

/** A burst of clients beyond this would wait a second for their second SYN. */
export const acceptBacklog = 4096
