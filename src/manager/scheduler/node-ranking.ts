// The order in which nodes are chosen, and a way to follow it without comparing all nodes per task.
import type { NodeId } from '#mesh/base/ids.ts'
import { shuffled, type Random } from '#mesh/base/random.ts'
import { partitionPoint } from '#wire/tables/sorted-list.ts'
import type { ClusterLoad } from './cluster-load.ts'
import type { Candidate, TaskRequirements } from './filters.ts'
import type { NodeInfo } from './node-info.ts'

/**
 * A node on which a service failed this often within five minutes is chosen last for that service.
 */
const maxRecentFailures = 5

/**
 * The base in which `rankOf` packs its criteria into one number. It exceeds the number of tasks on
 * any node, so that the criteria do not overlap.
 */
const rankBase = 2 ** 24

type RankedNode = Pick<Candidate, 'info' | 'record' | 'outgoing'>

/** Counts the service's other slots that will be on the node when the replacements have ended. */
export const spreadCount = (node: RankedNode, { serviceId, slot }: TaskRequirements): number =>
  node.info.slotCount(serviceId, slot) - (node.outgoing?.get(serviceId) ?? 0)

/** Whether the service has failed on the node so often that any other node is better. */
export const isFailingOn = (
  info: NodeInfo,
  { serviceId }: TaskRequirements,
  nowMs: number,
): boolean => info.failureCount(serviceId, nowMs) >= maxRecentFailures

/** Whether the node is nearly out of disk space, so that it should get no task that fits another. */
export const hasDiskPressure = ({ record }: RankedNode): boolean =>
  record?.diskPressure?.level === 'critical'

/**
 * Ranks a node for a task; lower is better. This is Swarm's spread strategy: fewest tasks of the
 * service, then fewest overall. A node under disk pressure comes after the others, and a node on
 * which the service fails comes last.
 */
export function rankOf(node: RankedNode, requirements: TaskRequirements, nowMs: number): number {
  const { info } = node
  const isFailing = isFailingOn(info, requirements, nowMs)
  const penalty = 2 * Number(isFailing) + Number(hasDiskPressure(node))
  const ofService = penalty * rankBase + spreadCount(node, requirements)
  return ofService * rankBase + info.runnableWithout(requirements.replaces)
}

/** How a `NodeRanking` judges nodes. */
export interface RankingRules {
  readonly rank: (node: NodeId) => number
  readonly fits: (node: NodeId) => boolean
  readonly random: Random
}

/**
 * Yields the best node for each of a series of equal tasks. Between two calls, the only change may
 * be the assignment of a task to the node that was returned.
 *
 * A node without a task of the service beats all that have one, so the least loaded nodes are probed
 * for such a node first. If that fails or takes long, all nodes are sorted once.
 */
export class NodeRanking {
  readonly #load: ClusterLoad
  readonly #rules: RankingRules
  /**
   * The index into `ClusterLoad.levels` at which probing continues. No node below this level is
   * both eligible and free of the service.
   */
  #level = 0
  #probes = 0
  /** The nodes that fit, sorted with the best last. Null while nodes are still probed. */
  #sorted: { readonly node: NodeId; readonly rank: number }[] | null = null
  #previous: NodeId | null = null

  constructor(load: ClusterLoad, rules: RankingRules) {
    this.#load = load
    this.#rules = rules
  }

  /** Returns the best node for the next task, or null if the task fits no node. */
  next(): NodeId | null {
    return (this.#sorted === null ? this.#probe() : null) ?? this.#takeSorted()
  }

  #probe(): NodeId | null {
    const { levels, nodeCount } = this.#load
    const { rank, fits, random } = this.#rules
    for (; this.#level < levels.length && this.#probes < nodeCount; this.#level++) {
      const nodes = levels[this.#level] ?? []
      const start = nodes.length === 0 ? 0 : random.below(nodes.length)
      for (let at = 0; at < nodes.length; at++) {
        const node = nodes[(start + at) % nodes.length]
        if (node !== undefined && rank(node) < rankBase && fits(node)) return node
        this.#probes++
      }
    }
    return null
  }

  #takeSorted(): NodeId | null {
    const { rank, fits, random } = this.#rules
    this.#sorted ??= shuffled(this.#load.levels.flat().filter(fits), random)
      .map((node) => ({ node, rank: rank(node) }))
      .sort((left, right) => right.rank - left.rank)
    if (this.#previous !== null) {
      const entry = { node: this.#previous, rank: rank(this.#previous) }
      const at = partitionPoint(this.#sorted, (other) => other.rank > entry.rank)
      this.#sorted.splice(at, 0, entry)
    }
    do this.#previous = this.#sorted.pop()?.node ?? null
    while (this.#previous !== null && !fits(this.#previous))
    return this.#previous
  }
}
