import type { NodeId } from '../base/ids.ts'
import type { Catalog } from './catalog.ts'
import type { MeshPolicy } from './policy.ts'
import type { ObjectRef, StoredObject } from './types.ts'

/** A delta whose objects are projected only as they are read. */
export interface ProjectedDelta {
  readonly reset: boolean
  readonly upserts: Iterable<StoredObject>
  readonly removals: readonly ObjectRef[]
}

/** The part of the policy that decides what a worker sees. */
export type ProjectionRules = Pick<MeshPolicy, 'projectObject' | 'grantsOf' | 'scopeOf'>

/**
 * Follows the part of the catalog that one worker may see, at a cost that depends only on the
 * objects that changed. It holds no copy of that part, only the catalog that it last saw.
 */
export class Projection {
  readonly #rules: ProjectionRules
  readonly #worker: NodeId
  #catalog: Catalog | null = null
  #scope: string | undefined
  /**
   * For each object that is granted to the worker, the number of objects that grant it, by
   * `kind/id`.
   */
  readonly #grants = new Map<string, number>()

  constructor(rules: ProjectionRules, worker: NodeId) {
    this.#rules = rules
    this.#worker = worker
  }

  /**
   * Returns what changed for the worker since the last call, or null if nothing did. That is a
   * reset at first, if the changes are unknown, and if the worker's scope has changed. Read all of
   * it before the next call.
   */
  advance(catalog: Catalog): ProjectedDelta | null {
    const before = this.#catalog
    this.#catalog = catalog
    const refs = catalog.revision.since(before?.revision)
    const formerScope = this.#scope
    this.#scope = this.#rules.scopeOf?.(catalog, this.#worker)
    if (before === null || refs === null || this.#scope !== formerScope) {
      return { reset: true, upserts: this.#projectAll(catalog), removals: [] }
    }

    // Count the grants of the written objects. An object that gains or loses a grant changes too.
    const changed = new Map(refs.map((ref) => [keyOf(ref), ref]))
    const wasGranted = new Map<string, boolean>()
    // The loop adds to `changed`, so it reads a copy.
    const written = [...changed.values()]
    for (const ref of written) {
      const old = before.get(ref.kind, ref.id)
      const current = catalog.get(ref.kind, ref.id)
      for (const [object, step] of [[old, -1] as const, [current, 1] as const]) {
        if (object === undefined) continue
        for (const granted of this.#rules.grantsOf(object, this.#worker)) {
          const key = keyOf(granted)
          wasGranted.getOrInsert(key, this.#grants.has(key))
          changed.set(key, granted)
          this.#count(key, step)
        }
      }
    }

    // Compare what the worker saw of each changed object with what it sees now.
    const upserts: StoredObject[] = []
    const removals: ObjectRef[] = []
    for (const [key, { kind, id }] of changed) {
      const isGranted = this.#grants.has(key)
      const old = this.#project(before, before.get(kind, id), wasGranted.get(key) ?? isGranted)
      const current = this.#project(catalog, catalog.get(kind, id), isGranted)
      if (current?.version === old?.version) continue
      if (current === undefined) removals.push({ kind, id })
      else upserts.push(current)
    }
    return upserts.length + removals.length === 0 ? null : { reset: false, upserts, removals }
  }

  *#projectAll(catalog: Catalog): Generator<StoredObject> {
    this.#grants.clear()
    const granted = new Map<string, ObjectRef>()
    for (const object of catalog.objects()) {
      for (const ref of this.#rules.grantsOf(object, this.#worker)) {
        granted.set(keyOf(ref), ref)
        this.#count(keyOf(ref), 1)
      }
      const projected = this.#project(catalog, object, false)
      if (projected !== undefined) yield projected
    }
    for (const { kind, id } of granted.values()) {
      const projected = this.#project(catalog, catalog.get(kind, id), true)
      if (projected !== undefined) yield projected
    }
  }

  #project(
    catalog: Catalog,
    object: StoredObject | undefined,
    isGranted: boolean,
  ): StoredObject | undefined {
    return object && this.#rules.projectObject(object, { catalog, worker: this.#worker, isGranted })
  }

  #count(key: string, step: number): void {
    const count = (this.#grants.get(key) ?? 0) + step
    if (count === 0) this.#grants.delete(key)
    else this.#grants.set(key, count)
  }
}

const keyOf = ({ kind, id }: ObjectRef): string => `${kind}/${id}`
