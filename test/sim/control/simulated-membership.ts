import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { Member, MemberState } from '#mesh/membership/types.ts'
import type { Connectivity } from './connectivity.ts'

/** The parts of the simulation that the membership model uses. */
export interface SimulatedMembershipDeps {
  readonly clock: Clock
  readonly random: Random
  readonly connectivity: Connectivity
}

const tickMs = 200
const suspectMs = 600
const deadMs = 2000

/** Models SWIM: each node marks an unreachable peer suspect and then dead, after its own delay. */
export class SimulatedMembership {
  readonly #deps: SimulatedMembershipDeps
  readonly #members = new Map<NodeId, Map<NodeId, Member>>()
  /** By the node that observes, and then by its peer. */
  readonly #silentSinceMs = new Map<NodeId, Map<NodeId, number>>()
  readonly #listeners = new Map<NodeId, (members: readonly Member[]) => void>()

  constructor(deps: SimulatedMembershipDeps) {
    this.#deps = deps
    deps.clock.every(tickMs, () => {
      for (const node of deps.connectivity.nodes) {
        if (deps.connectivity.isUp(node)) this.#updateMembers(node)
      }
    })
  }

  watch(node: NodeId, listener: (members: readonly Member[]) => void): () => void {
    this.#listeners.set(node, listener)
    listener([...this.#membersOf(node).values()])
    return () => this.#listeners.delete(node)
  }

  /** Drops the member list of a node whose daemon has stopped. */
  onCrash(node: NodeId): void {
    this.#listeners.delete(node)
    this.#members.delete(node)
    this.#silentSinceMs.delete(node)
  }

  #membersOf(node: NodeId): Map<NodeId, Member> {
    const known = this.#members.get(node) ?? new Map<NodeId, Member>()
    this.#members.set(node, known)
    return known
  }

  #updateMembers(node: NodeId): void {
    const members = this.#membersOf(node)
    const changed: Member[] = []
    for (const other of this.#deps.connectivity.nodes) {
      const state = this.#stateOf(node, other)
      if (state === null || members.get(other)?.state === state) continue
      const member = memberOf(other, state)
      members.set(other, member)
      changed.push(member)
    }
    if (changed.length > 0) this.#listeners.get(node)?.(changed)
  }

  /** Returns null for a peer that the node has never seen. */
  #stateOf(node: NodeId, other: NodeId): MemberState | null {
    const { clock, connectivity, random } = this.#deps
    const silentSinceMs = this.#silentSinceMs.getOrInsertComputed(node, () => new Map())
    const isHeard =
      connectivity.reaches(node, other) ||
      (connectivity.isUp(other) && connectivity.hasRelay(node, other))
    if (isHeard) {
      silentSinceMs.delete(other)
      return 'alive'
    }
    if (!this.#membersOf(node).has(other)) return null
    const since = silentSinceMs.get(other) ?? clock.monotonicMs() + random.below(400)
    silentSinceMs.set(other, since)
    const silentMs = clock.monotonicMs() - since
    return silentMs > deadMs ? 'dead' : silentMs > suspectMs ? 'suspect' : 'alive'
  }
}

function memberOf(id: NodeId, state: MemberState): Member {
  const host = hostOf(id)
  const meta = {
    name: id,
    gossipAddress: `${host}:7946`,
    controlAddress: `${host}:2377`,
    dataPathAddress: `${host}:4789`,
  }
  return { id, state, incarnation: 1, sinceMs: 0, meta }
}

/** The same address serves for all ports, because nothing dials it. */
export const hostOf = (node: NodeId): string => `10.0.0.${node.charCodeAt(1)}`
