import { backoffMs } from '#mesh/base/backoff.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { Revision } from '#mesh/base/revision.ts'
import type { Observed, ObservedKey } from '#model/observed.ts'

/**
 * How usable a node is for traffic. Tasks on a `degraded` node are a last resort. Tasks on a
 * `silent` node get no new connections, and on a `lost` node they lose their open connections too.
 */
export type NodeHealth = 'healthy' | 'degraded' | 'silent' | 'lost'

/** Whether a node in this state gets no new connections. */
export const isDown = (health: NodeHealth): boolean => health === 'silent' || health === 'lost'

/**
 * Returns a node's health from its membership state. A dead daemon is not a dead node: its tasks
 * stay reachable while its data path responds. After a restart, membership never learns of a node
 * that was already dead, so the data path decides alone.
 */
export function observedHealth(observed: Observed, node: NodeId): Exclude<NodeHealth, 'lost'> {
  switch (observed.members.get(node)?.state) {
    case 'alive':
      return 'healthy'
    case 'suspect':
      return 'degraded'
    case undefined:
      return observed.dataPath.get(node) === false ? 'silent' : 'degraded'
    case 'dead':
    case 'left':
      return observed.dataPath.get(node) === true ? 'degraded' : 'silent'
  }
}

/** A suspicion that is refuted within this time is attributed to packet loss and ignored. */
const graceMs = 300
/** How long a degraded node must be observed healthy before it counts as healthy again. */
const initialHoldMs = 2000
/** Each further flap doubles the hold time, up to this bound. */
const maxHoldMs = 30_000
/** A node's flap count is reset after it has been healthy for this long. */
const flapResetMs = 60_000
/**
 * Longest delay until a silent node is looked at again. It keeps the delay within the range of a
 * timer, whatever the heartbeat period.
 */
const maxWaitMs = 3_600_000

interface NodeHistory {
  /** The damped health, which routes use. */
  health: NodeHealth
  /** The latest observation, which may not have taken effect yet. */
  observed: Exclude<NodeHealth, 'lost'>
  observedSinceMs: number
  /** How often the node has recently left the healthy state. */
  flaps: number
}

/**
 * Damps changes of node health so that routes do not oscillate. A lossy link raises suspicions that
 * are refuted at once, and a flapping node recovers every few seconds. Only `silent` takes effect
 * immediately, and it becomes `lost` if it lasts.
 */
export class FlapDamper {
  readonly #histories = new Map<NodeId, NodeHistory>()
  /** The nodes whose history can change without a new observation. */
  readonly #pending = new Set<NodeId>()
  #observed: Revision<ObservedKey> | undefined
  #revision = new Revision<NodeId>()

  /** Tells for which nodes the damped health changed. */
  get revision(): Revision<NodeId> {
    return this.#revision
  }

  /**
   * Applies the current observations.
   *
   * @param lostAfterMs - How long a node must be silent before it is lost.
   * @returns The delay in ms until the next pending transition, or null if there is none.
   */
  update(observed: Observed, nowMs: number, lostAfterMs: number): number | null {
    let nextMs: number | null = null
    const keys = observed.revision?.since(this.#observed) ?? null
    this.#observed = observed.revision
    const nodes = keys?.map(({ node }) => node) ?? [
      ...this.#histories.keys(),
      ...observed.members.keys(),
      ...observed.dataPath.keys(),
    ]

    const changed: NodeId[] = []
    for (const node of new Set([...this.#pending, ...nodes])) {
      const before = this.healthOf(node)
      const current = observedHealth(observed, node)
      const isKnown = observed.members.has(node) || current === 'silent'
      if (!isKnown) this.#histories.delete(node)
      const waitMs = isKnown ? this.#updateNode(node, current, nowMs, lostAfterMs) : null
      if (waitMs !== null) nextMs = Math.min(waitMs, nextMs ?? waitMs)
      if (this.healthOf(node) !== before) changed.push(node)
      const { health, flaps = 0 } = this.#histories.get(node) ?? {}
      if (waitMs !== null || (health === 'healthy' && flaps > 0)) this.#pending.add(node)
      else this.#pending.delete(node)
    }

    this.#revision = this.#revision.after(changed)
    return nextMs
  }

  /** Returns the damped health. An unknown node is degraded. */
  healthOf(node: NodeId): NodeHealth {
    return this.#histories.get(node)?.health ?? 'degraded'
  }

  #updateNode(
    node: NodeId,
    observed: NodeHistory['observed'],
    nowMs: number,
    lostAfterMs: number,
  ): number | null {
    const first = { health: observed, observed, observedSinceMs: nowMs, flaps: 0 }
    const history = this.#histories.getOrInsert(node, first)
    if (history.observed !== observed) {
      history.observed = observed
      history.observedSinceMs = nowMs
    }

    if (observed === 'silent') {
      if (history.health === 'healthy') history.flaps++
      const untilLostMs = history.observedSinceMs + lostAfterMs - nowMs
      history.health = untilLostMs > 0 ? 'silent' : 'lost'
      return untilLostMs > 0 ? Math.min(untilLostMs, maxWaitMs) : null
    }

    const waitMs = history.observedSinceMs + transitionDelayMs(history) - nowMs
    if (history.health === observed) {
      if (observed === 'healthy' && nowMs - history.observedSinceMs >= flapResetMs) {
        history.flaps = 0
      }
      return null
    }
    if (waitMs > 0) {
      // A node that returns is a last resort until its hold time has passed.
      if (isDown(history.health)) history.health = 'degraded'
      return waitMs
    }

    if (history.health === 'healthy') history.flaps++
    history.health = observed
    return null
  }
}

function transitionDelayMs({ health, observed, flaps }: NodeHistory): number {
  if (observed === 'healthy') return backoffMs(flaps - 1, initialHoldMs, maxHoldMs)
  return health === 'healthy' ? graceMs : 0
}
