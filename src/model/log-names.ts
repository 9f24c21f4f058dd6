import type { CatalogDelta, StoredObject } from '../../mesh/catalog/types.ts'
import type { Node, Service, Task } from './docker.ts'

/** Names of removed objects are kept for the lines that are logged while they are cleaned up. */
const maxRemoved = 1024

type Entry =
  | { readonly name: string }
  | { readonly service: string; readonly slot: number; readonly node: string }

/** Follows the catalog and gives the names that logs show beside ids. */
export class LogNames {
  readonly #present = new Map<string, Entry>()
  readonly #removed = new Map<string, Entry>()

  apply(delta: CatalogDelta): void {
    const gone = delta.reset ? [...this.#present.keys()] : delta.removals.map(({ id }) => id)
    for (const id of gone) {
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

  /** A node's hostname, a service's name, or a task's: `web.1`, and `agent.<hostname>` if global. */
  of(id: string): string | undefined {
    const entry = this.#present.get(id) ?? this.#removed.get(id)
    if (entry === undefined || 'name' in entry) return entry?.name
    const suffix = entry.slot === 0 ? (this.of(entry.node) ?? entry.node) : entry.slot
    return `${this.of(entry.service) ?? entry.service}.${suffix}`
  }
}

function entryOf({ kind, body }: StoredObject): Entry | null {
  if (kind === 'node') return { name: (body as unknown as Node).Description.Hostname }
  if (kind === 'service') return { name: (body as unknown as Service).Spec.Name }
  if (kind !== 'task') return null
  const { ServiceID: service, Slot: slot = 0, NodeID: node = '' } = body as unknown as Task
  return { service, slot, node }
}
