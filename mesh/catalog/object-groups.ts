import type { CatalogIndex, StoredObject } from './types.ts'

/** The contents of one secondary index: objects by key. */
export class ObjectGroups {
  readonly #index: CatalogIndex
  readonly #groups = new Map<string, Map<string, StoredObject>>()
  readonly #sorted = new Map<string, readonly StoredObject[]>()

  constructor(index: CatalogIndex, objects: Iterable<StoredObject>) {
    this.#index = index
    for (const object of objects) this.replace(undefined, object)
  }

  /**
   * Returns the objects with `key`, oldest first. The list keeps its identity until an object with
   * that key changes.
   */
  get(key: string): readonly StoredObject[] {
    const group = this.#groups.get(key)
    if (group === undefined) return noObjects
    return this.#sorted.getOrInsertComputed(key, () => [...group.values()].sort(byCreation))
  }

  keys(): string[] {
    return [...this.#groups.keys()].sort()
  }

  /** Records that an object was created, updated or deleted. */
  replace(before: StoredObject | undefined, after: StoredObject | undefined): void {
    const oldKey = before && this.#index.keyOf(before)
    const newKey = after && this.#index.keyOf(after)
    if (before !== undefined && oldKey !== undefined && oldKey !== newKey) {
      const group = this.#groups.get(oldKey)
      group?.delete(before.id)
      if (group?.size === 0) this.#groups.delete(oldKey)
      this.#sorted.delete(oldKey)
    }
    if (after === undefined || newKey === undefined) return
    this.#groups.getOrInsertComputed(newKey, () => new Map()).set(after.id, after)
    this.#sorted.delete(newKey)
  }
}

const noObjects: readonly StoredObject[] = []

/** Orders by creation time, then by id. The order is total, so it is the same on every node. */
export function byCreation(
  left: Pick<StoredObject, 'id' | 'createdAtMs'>,
  right: Pick<StoredObject, 'id' | 'createdAtMs'>,
): number {
  if (left.createdAtMs !== right.createdAtMs) return left.createdAtMs - right.createdAtMs
  return left.id < right.id ? -1 : 1
}
