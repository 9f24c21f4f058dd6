/** The tunables of SWIM and Lifeguard. Probe times apply at a local health score of 0. */
export interface MembershipOptions {
  readonly probePeriodMs: number
  /** How long to wait for a direct ack before probing indirectly. */
  readonly probeTimeoutMs: number
  /** How many relays receive a ping request. */
  readonly indirectProbes: number
  /** How long a relay waits for the ack before it sends a nack. */
  readonly nackAfterMs: number
  /**
   * The minimum suspicion timeout, in probe periods. The maximum is `suspicionMaxMult` times that.
   */
  readonly suspicionMult: number
  readonly suspicionMaxMult: number
  /** How many independent confirmations reduce the suspicion timeout to its minimum. */
  readonly expectedConfirmations: number
  /**
   * The suspicion timeout after a failed probe and a refused redial, which show that the process is
   * gone.
   */
  readonly refusedSuspicionMs: number
  /** About this many members probe a suspect in each period, whatever the cluster size. */
  readonly suspectProbers: number
  readonly gossipPeriodMs: number
  readonly gossipFanout: number
  readonly retransmitMult: number
  /** UDP counts as blocked after this many consecutive probes were acked only over TCP. */
  readonly udpBlockedAfter: number
  /** How often a random dead or left member is pinged. This heals partitions. */
  readonly reconnectPeriodMs: number
  /**
   * Longest gap between two ticks that counts as normal. A longer gap means that this process was
   * paused.
   */
  readonly stallToleranceMs: number
  /** The maximum local health score plus one. Probe times are multiplied by `score + 1`. */
  readonly healthLevels: number
  /** The limit of concurrent probes, and separately of relayed probes. */
  readonly maxProbes: number
  readonly maxMembers: number
  readonly maxBroadcasts: number
  readonly maxRemovedNodes: number
  /** The maximum size of an encoded message. */
  readonly maxPayloadBytes: number
}

/**
 * The default tunables, for round trips of a few milliseconds. A silent member is declared dead
 * within 2.5 s.
 */
export const lanDefaults: MembershipOptions = {
  probePeriodMs: 400,
  probeTimeoutMs: 200,
  indirectProbes: 3,
  nackAfterMs: 150,
  suspicionMult: 3,
  suspicionMaxMult: 6,
  expectedConfirmations: 2,
  refusedSuspicionMs: 300,
  suspectProbers: 8,
  gossipPeriodMs: 100,
  gossipFanout: 3,
  retransmitMult: 4,
  udpBlockedAfter: 6,
  reconnectPeriodMs: 2000,
  stallToleranceMs: 300,
  healthLevels: 8,
  maxProbes: 64,
  maxMembers: 1024,
  maxBroadcasts: 1024,
  maxRemovedNodes: 1024,
  maxPayloadBytes: 1150,
}
