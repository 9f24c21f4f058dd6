import type { CatalogDelta, ObjectKind, ObjectRef, StoredObject } from '#mesh/catalog/types.ts'
import { typedBody } from '#model/catalog-object.ts'
import type { Attributes } from '#model/cluster/event-attributes.ts'
import { eventAttributesOf, eventKinds } from '#model/kinds.ts'
import type { ApiEvent } from '#model/responses/system.ts'
import { trafficKind } from '#model/traffic/state.ts'

/** A cluster event in the JSON format of Docker's `/events`. */
export interface ClusterEvent extends ApiEvent {
  readonly Action: 'create' | 'update' | 'remove'
  readonly scope: 'swarm'
}

/** The observed state of a manager, which is not in the catalog. */
export interface ManagerState {
  readonly name: string
  readonly isLeader: boolean
  readonly isReachable: boolean
}

/** Turns catalog deltas into events, by comparing each object with its previous version. */
export class EventJournal {
  /**
   * The last seen version of each object, by kind and then by id. The catalog holds the same
   * objects, so they cost no memory here.
   */
  readonly #objects = new Map<ObjectKind, Map<string, StoredObject>>()
  #managers: ReadonlyMap<string, ManagerState> | null = null
  /** By service id: the index of its latest decision. */
  readonly #decisions = new Map<string, number>()
  #isPrimed = false

  /** Returns the events for a delta. The initial load of the catalog produces none. */
  read(delta: CatalogDelta, nowMs: number): ClusterEvent[] {
    const isEmpty = [...this.#objects.values()].every(({ size }) => size === 0)
    const shouldEmit = this.#isPrimed && !(delta.reset && isEmpty)
    this.#isPrimed = true
    const upserts = delta.upserts.filter(({ kind }) => eventKinds.includes(kind))
    const decisions = this.#readDecisions(delta)
    if (!shouldEmit) {
      for (const object of upserts) this.#objectsOf(object.kind).set(object.id, object)
      return []
    }
    const removals = [...delta.removals, ...(delta.reset ? this.#missingFrom(upserts) : [])]
    return [
      ...removals.flatMap((ref) => this.#onRemoved(ref, nowMs)),
      ...decisions,
      ...upserts.flatMap((object) => this.#onUpserted(object)),
    ]
  }

  /**
   * Returns events for changes of leadership and reachability. The first call produces none, and
   * neither does an added or removed manager, since the catalog already reports that.
   */
  readManagers(managers: ReadonlyMap<string, ManagerState>, nowMs: number): ClusterEvent[] {
    const before = this.#managers ?? managers
    this.#managers = managers
    return [...managers].flatMap(([id, current]) => {
      const previous = before.get(id)
      if (previous === undefined) return []
      const attributes = diffAttributes(managerAttributes(previous), managerAttributes(current))
      if (Object.keys(attributes).length === 0) return []
      const ref = { kind: 'node', id }
      return [createEvent(ref, 'update', { name: current.name, ...attributes }, nowMs)]
    })
  }

  /**
   * Returns an `update` event of a service for each new decision that followed from its traffic.
   */
  #readDecisions({ upserts, removals }: CatalogDelta): ClusterEvent[] {
    for (const { kind, id } of removals) if (kind === trafficKind) this.#decisions.delete(id)
    return upserts.flatMap((object) => {
      if (object.kind !== trafficKind) return []
      const { id, updatedAtMs } = object
      const { Decisions = [] } = typedBody(trafficKind, object)
      const known = this.#decisions.get(id) ?? 0
      this.#decisions.set(id, Decisions.at(-1)?.Index ?? 0)
      const service = this.#objects.get('service')?.get(id)
      const identity = service && eventAttributesOf(service)?.identity
      if (service === undefined || identity === undefined) return []
      return Decisions.filter(({ Index }) => Index > known).map(({ Kind, Text }) =>
        createEvent(service, 'update', { ...identity, decision: Kind, reason: Text }, updatedAtMs),
      )
    })
  }

  #objectsOf(kind: ObjectKind): Map<string, StoredObject> {
    return this.#objects.getOrInsertComputed(kind, () => new Map())
  }

  #missingFrom(upserts: readonly StoredObject[]): ObjectRef[] {
    const present = new Set(upserts.map(({ kind, id }) => this.#objectsOf(kind).get(id)))
    return [...this.#objects.values()].flatMap((objects) =>
      [...objects.values()].filter((object) => !present.has(object)),
    )
  }

  #onRemoved(ref: ObjectRef, nowMs: number): ClusterEvent[] {
    const before = this.#objects.get(ref.kind)?.get(ref.id)
    const attributes = before && eventAttributesOf(before)
    if (attributes === undefined) return []
    this.#objectsOf(ref.kind).delete(ref.id)
    return [createEvent(ref, 'remove', attributes.identity, nowMs)]
  }

  #onUpserted(object: StoredObject): ClusterEvent[] {
    const attributes = eventAttributesOf(object)
    if (attributes === undefined) return []
    const objects = this.#objectsOf(object.kind)
    const before = objects.get(object.id)
    objects.set(object.id, object)
    if (before?.version === object.version) return []
    // A network's spec never changes. Its updates are the allocator's bookkeeping.
    if (before !== undefined && object.kind === 'network') return []
    const { identity, tracked, reason } = attributes
    if (before === undefined) {
      const initial = object.kind === 'task' ? { ...identity, ...tracked, ...reason } : identity
      return [createEvent(object, 'create', initial, object.updatedAtMs)]
    }
    const differences = diffAttributes(eventAttributesOf(before)?.tracked ?? {}, tracked)
    // Other updates of these kinds are bookkeeping, and of no interest to clients.
    const isTrackedOnly = object.kind === 'task' || object.kind === 'address'
    if (isTrackedOnly && Object.keys(differences).length === 0) return []
    const changed = { ...identity, ...differences, ...reason }
    return [createEvent(object, 'update', changed, object.updatedAtMs)]
  }
}

const managerAttributes = ({ isLeader, isReachable }: ManagerState): Attributes => ({
  leader: String(isLeader),
  reachability: isReachable ? 'reachable' : 'unreachable',
})

/** Returns `<name>.old` and `<name>.new` for each attribute that changed. */
function diffAttributes(before: Attributes, current: Attributes): Attributes {
  const differing = Object.keys(current).filter((name) => (before[name] ?? '') !== current[name])
  return Object.fromEntries(
    differing.flatMap((name) => [
      [`${name}.old`, before[name] ?? ''],
      [`${name}.new`, current[name] ?? ''],
    ]),
  )
}

function createEvent(
  { kind, id }: ObjectRef,
  Action: ClusterEvent['Action'],
  Attributes: Attributes,
  atMs: number,
): ClusterEvent {
  const time = Math.floor(atMs / 1000)
  const Actor = { ID: id, Attributes }
  return { Type: kind, Action, Actor, scope: 'swarm', time, timeNano: Math.floor(atMs) * 1e6 }
}
