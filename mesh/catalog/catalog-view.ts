import { byCreation } from './catalog.ts'
import type { CatalogDelta, CatalogReader, ObjectKind, ObjectRef, StoredObject } from './types.ts'

/**
 * A mutable replica of the catalog that is updated by deltas. Code outside consensus reads this.
 */
export class CatalogView implements CatalogReader {
  #index = 0
  readonly #objects = new Map<ObjectKind, Map<string, StoredObject>>()
  readonly #sorted = new Map<ObjectKind, readonly StoredObject[]>()
  readonly #claims = new Map<string, ObjectRef>()

  get index(): number {
    return this.#index
  }

  get(kind: ObjectKind, id: string): StoredObject | undefined {
    return this.#objects.get(kind)?.get(id)
  }

  list(kind: ObjectKind): readonly StoredObject[] {
    return this.#sorted.getOrInsertComputed(kind, () =>
      [...(this.#objects.get(kind)?.values() ?? [])].sort(byCreation),
    )
  }

  holder(claim: string): ObjectRef | undefined {
    return this.#claims.get(claim)
  }

  apply(delta: CatalogDelta): void {
    if (delta.reset) this.#clear()
    // Remove first, because a delta may move a claim from one object to another.
    for (const ref of delta.removals) this.#remove(ref)
    for (const object of delta.upserts) this.#remove(object)
    for (const object of delta.upserts) this.#add(object)
    this.#index = delta.index
  }

  #clear(): void {
    this.#objects.clear()
    this.#sorted.clear()
    this.#claims.clear()
  }

  #remove(ref: ObjectRef): void {
    const old = this.get(ref.kind, ref.id)
    if (old === undefined) return
    for (const claim of old.claims) this.#claims.delete(claim)
    this.#objects.get(ref.kind)?.delete(ref.id)
    this.#sorted.delete(ref.kind)
  }

  #add(object: StoredObject): void {
    this.#objects.getOrInsertComputed(object.kind, () => new Map()).set(object.id, object)
    this.#sorted.delete(object.kind)
    for (const claim of object.claims) this.#claims.set(claim, { kind: object.kind, id: object.id })
  }
}
