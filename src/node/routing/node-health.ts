import { backoffMs } from '#mesh/base/backoff.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { Revision } from '#mesh/base/revision.ts'
import type { Observed, ObservedKey } from '#model/observed.ts'

/** Tasks on a `degraded` node are a last resort. Tasks on a node that is `down` get no traffic. */
export type NodeHealth = 'healthy' | 'degraded' | 'down'

/**
 * Returns a node's health from its membership state. A dead daemon is not a dead node: its tasks
 * stay reachable while its data path responds. A node that membership has not seen yet is degraded,
 * not down.
 */
export function observedHealth(observed: Observed, node: NodeId): NodeHealth {
  switch (observed.members.get(node)?.state) {
    case 'alive':
      return 'healthy'
    case 'suspect':
    case undefined:
      return 'degraded'
    case 'dead':
    case 'left':
      return observed.dataPath.get(node) === true ? 'degraded' : 'down'
  }
}

/** Whether a node is down. After a restart, membership never learns of one that was already dead. */
export function isNodeDown(
  observed: Observed,
  node: NodeId,
  damper?: Pick<FlapDamper, 'healthOf'>,
): boolean {
  if (!observed.members.has(node)) return observed.dataPath.get(node) === false
  return (damper?.healthOf(node) ?? observedHealth(observed, node)) === 'down'
}

/** A suspicion that is refuted within this time is attributed to packet loss and ignored. */
const graceMs = 300
/** How long a degraded node must be observed healthy before it counts as healthy again. */
const initialHoldMs = 2000
/** Each further flap doubles the hold time, up to this bound. */
const maxHoldMs = 30_000
/** A node's flap count is reset after it has been healthy for this long. */
const flapResetMs = 60_000

interface NodeHistory {
  /** The damped health, which routes use. */
  health: NodeHealth
  /** The latest observation, which may not have taken effect yet. */
  observed: NodeHealth
  observedSinceMs: number
  /** How often the node has recently left the healthy state. */
  flaps: number
}

/**
 * Damps changes of node health so that routes do not oscillate. A lossy link raises suspicions that
 * are refuted at once, and a flapping node recovers every few seconds. Only `down` takes effect
 * immediately.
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
   * @returns The delay in ms until the next pending transition, or null if there is none.
   */
  update(observed: Observed, nowMs: number): number | null {
    let nextMs: number | null = null
    const keys = observed.revision?.since(this.#observed) ?? null
    this.#observed = observed.revision
    const nodes = keys?.map(({ node }) => node) ?? [
      ...this.#histories.keys(),
      ...observed.members.keys(),
    ]
    const changed: NodeId[] = []
    for (const node of new Set([...this.#pending, ...nodes])) {
      const before = this.healthOf(node)
      if (!observed.members.has(node)) this.#histories.delete(node)
      const waitMs = observed.members.has(node)
        ? this.#updateNode(node, observedHealth(observed, node), nowMs)
        : null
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

  #updateNode(node: NodeId, observed: NodeHealth, nowMs: number): number | null {
    const history = this.#histories.get(node)
    if (history === undefined) {
      this.#histories.set(node, { health: observed, observed, observedSinceMs: nowMs, flaps: 0 })
      return null
    }
    if (history.observed !== observed) {
      history.observed = observed
      history.observedSinceMs = nowMs
    }
    const waitMs = history.observedSinceMs + transitionDelayMs(history) - nowMs
    if (history.health === observed) {
      if (observed === 'healthy' && nowMs - history.observedSinceMs >= flapResetMs) {
        history.flaps = 0
      }
      return null
    }
    if (waitMs > 0) {
      // A node that returns from `down` is a last resort until its hold time has passed.
      if (history.health === 'down') history.health = 'degraded'
      return waitMs
    }
    if (history.health === 'healthy') history.flaps++
    history.health = observed
    return null
  }
}

function transitionDelayMs({ health, observed, flaps }: NodeHistory): number {
  switch (observed) {
    case 'down':
      return 0
    case 'degraded':
      return health === 'healthy' ? graceMs : 0
    case 'healthy':
      return backoffMs(flaps - 1, initialHoldMs, maxHoldMs)
  }
}
