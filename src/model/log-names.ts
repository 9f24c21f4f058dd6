import type { CatalogDelta, StoredObject } from '../../mesh/catalog/types.ts'
import { typedBody } from './catalog-object.ts'

/** Names of removed objects are kept for the lines that are logged while they are cleaned up. */
const maxRemoved = 1024

type Entry =
  | { readonly name: string }
  | { readonly service: string; readonly slot: number; readonly node: string }

/** Mirrors the names in the catalog, so that the daemon's log can show them beside ids. */
export class LogNames {
  readonly #present = new Map<string, Entry>()
  readonly #removed = new Map<string, Entry>()

  apply(delta: CatalogDelta): void {
    const removedIds = delta.reset ? [...this.#present.keys()] : delta.removals.map(({ id }) => id)
    for (const id of removedIds) {
      const entry = this.#present.get(id)
      if (entry !== undefined) this.#removed.set(id, entry)
      this.#present.delete(id)
    }
    for (const object of delta.upserts) {
      const entry = entryOf(object)
      if (entry !== null) this.#present.set(object.id, entry)
      this.#removed.delete(object.id)
    }
    for (const id of this.#removed.keys()) {
      if (this.#removed.size <= maxRemoved) break
      this.#removed.delete(id)
    }
  }

  /**
   * Returns a node's hostname, a service's name, or a task's name: `web.1` or `agent.<hostname>`.
   */
  nameOf(id: string): string | undefined {
    const entry = this.#present.get(id) ?? this.#removed.get(id)
    if (entry === undefined || 'name' in entry) return entry?.name
    const suffix = entry.slot === 0 ? (this.nameOf(entry.node) ?? entry.node) : entry.slot
    return `${this.nameOf(entry.service) ?? entry.service}.${suffix}`
  }
}

function entryOf(object: StoredObject): Entry | null {
  if (object.kind === 'node') return { name: typedBody('node', object).Description.Hostname }
  if (object.kind === 'service') return { name: typedBody('service', object).Spec.Name }
  if (object.kind !== 'task') return null
  const { ServiceID: service, Slot: slot = 0, NodeID: node = '' } = typedBody('task', object)
  return { service, slot, node }
}
