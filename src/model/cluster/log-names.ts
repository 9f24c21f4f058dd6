import type { CatalogDelta, StoredObject } from '#mesh/catalog/types.ts'
import { typedBody } from '../catalog-object.ts'

/**
 * How many removed objects keep their names, for the lines that are logged while they are cleaned
 * up.
 */
const maxRemoved = 1024
const namedKinds = new Set(['node', 'service', 'task'])

type Entry =
  | { readonly name: string }
  | { readonly service: string; readonly slot: number; readonly node: string }

/** Mirrors the names in the catalog, so that the daemon's log can show them beside ids. */
export class LogNames {
  /**
   * The existing nodes, services and tasks, by id. The catalog holds the same objects, so they cost
   * no memory here.
   */
  readonly #present = new Map<string, StoredObject>()
  readonly #removed = new Map<string, Entry>()

  apply(delta: CatalogDelta): void {
    const removedIds = delta.reset ? [...this.#present.keys()] : delta.removals.map(({ id }) => id)
    for (const id of removedIds) {
      const object = this.#present.get(id)
      if (object !== undefined) this.#removed.set(id, entryOf(object))
      this.#present.delete(id)
    }
    for (const object of delta.upserts) {
      if (namedKinds.has(object.kind)) this.#present.set(object.id, object)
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
    const object = this.#present.get(id)
    const entry = object === undefined ? this.#removed.get(id) : entryOf(object)
    if (entry === undefined || 'name' in entry) return entry?.name
    const suffix = entry.slot === 0 ? (this.nameOf(entry.node) ?? entry.node) : entry.slot
    return `${this.nameOf(entry.service) ?? entry.service}.${suffix}`
  }
}

function entryOf(object: StoredObject): Entry {
  if (object.kind === 'node') return { name: typedBody('node', object).Description.Hostname }
  if (object.kind === 'service') return { name: typedBody('service', object).Spec.Name }
  const { ServiceID: service, Slot: slot = 0, NodeID: node = '' } = typedBody('task', object)
  return { service, slot, node }
}
