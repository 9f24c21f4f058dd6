import { Revision } from '../base/revision.ts'
import { byCreation, ObjectGroups } from './object-groups.ts'
import type {
  CatalogDelta,
  CatalogIndex,
  CatalogReader,
  ObjectKind,
  ObjectRef,
  StoredObject,
} from './types.ts'

/**
 * A mutable replica of the catalog that is updated by deltas. Code outside consensus reads this.
 */
export class CatalogView implements CatalogReader {
  #index = 0
  readonly #objects = new Map<ObjectKind, Map<string, StoredObject>>()
  readonly #sorted = new Map<ObjectKind, readonly StoredObject[]>()
  readonly #claims = new Map<string, ObjectRef>()
  readonly #indexes = new Map<CatalogIndex, ObjectGroups>()
  #revision = new Revision<ObjectRef>()

  get index(): number {
    return this.#index
  }

  get revision(): Revision<ObjectRef> {
    return this.#revision
  }

  get(kind: ObjectKind, id: string): StoredObject | undefined {
    return this.#objects.get(kind)?.get(id)
  }

  list(kind: ObjectKind): readonly StoredObject[] {
    return this.#sorted.getOrInsertComputed(kind, () =>
      [...(this.#objects.get(kind)?.values() ?? [])].sort(byCreation),
    )
  }

  lookup(index: CatalogIndex, key: string): readonly StoredObject[] {
    return this.#groups(index).get(key)
  }

  keys(index: CatalogIndex): readonly string[] {
    return this.#groups(index).keys()
  }

  holder(claim: string): ObjectRef | undefined {
    return this.#claims.get(claim)
  }

  apply(delta: CatalogDelta): void {
    if (delta.reset) this.#clear()
    const refs = [...delta.removals, ...delta.upserts].map(({ kind, id }) => ({ kind, id }))
    for (const ref of delta.removals) this.#replace(ref, undefined)
    for (const object of delta.upserts) this.#replace(object, object)
    this.#revision = delta.reset ? new Revision() : this.#revision.after(refs, () => this.#count())
    this.#index = delta.index
  }

  #count(): number {
    return [...this.#objects.values()].reduce((sum, { size }) => sum + size, 0)
  }

  #groups(index: CatalogIndex): ObjectGroups {
    return this.#indexes.getOrInsertComputed(
      index,
      () => new ObjectGroups(index, this.#objects.get(index.kind)?.values() ?? []),
    )
  }

  #clear(): void {
    this.#objects.clear()
    this.#sorted.clear()
    this.#claims.clear()
    this.#indexes.clear()
  }

  /**
   * Stores an object, or deletes it if `after` is undefined, and updates the claims and indexes. An
   * updated object keeps its place in the map, so the map stays nearly sorted.
   */
  #replace({ kind, id }: ObjectRef, after: StoredObject | undefined): void {
    const objects = this.#objects.getOrInsertComputed(kind, () => new Map())
    const before = objects.get(id)
    if (before === after) return
    if (after === undefined) objects.delete(id)
    else objects.set(id, after)
    this.#sorted.delete(kind)

    for (const claim of before?.claims ?? []) {
      // The same delta may already have moved the claim to another object.
      const holder = this.#claims.get(claim)
      if (holder?.id === id && holder.kind === kind) this.#claims.delete(claim)
    }
    for (const claim of after?.claims ?? []) this.#claims.set(claim, { kind, id })

    for (const [index, groups] of this.#indexes) {
      if (index.kind === kind) groups.replace(before, after)
    }
  }
}
