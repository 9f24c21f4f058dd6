import { Map as ImmutableMap } from 'immutable'
import { Revision } from '../base/revision.ts'
import { FieldPool } from './field-pool.ts'
import { byCreation, ObjectGroups } from './object-groups.ts'
import { RequestHistory, type RecordedRequest } from './request-history.ts'
import type { CatalogIndex, CatalogReader, ObjectKind, ObjectRef, StoredObject } from './types.ts'

/**
 * The replicated cluster state at one Raft index. It is immutable: `applyTransaction` returns a new
 * catalog that shares most of its structure, so a snapshot can be written while changes continue.
 */
export class Catalog implements CatalogReader {
  static readonly empty: Catalog = new Catalog({
    index: 0,
    tables: new Map(),
    claims: ImmutableMap(),
    requests: RequestHistory.empty,
  })

  readonly parts: CatalogParts

  readonly revision: Revision<ObjectRef>

  constructor(parts: CatalogParts, revision: Revision<ObjectRef> = new Revision()) {
    this.parts = parts
    this.revision = revision
  }

  get index(): number {
    return this.parts.index
  }

  get(kind: ObjectKind, id: string): StoredObject | undefined {
    return this.parts.tables.get(kind)?.objects.get(id)
  }

  list(kind: ObjectKind): readonly StoredObject[] {
    return this.parts.tables.get(kind)?.sorted() ?? []
  }

  /**
   * Returns the objects that have `key` in a secondary index. The index is rebuilt after each
   * change of its kind. `CatalogView` updates it instead.
   */
  lookup(index: CatalogIndex, key: string): readonly StoredObject[] {
    return this.parts.tables.get(index.kind)?.groups(index).get(key) ?? []
  }

  keys(index: CatalogIndex): readonly string[] {
    return this.parts.tables.get(index.kind)?.groups(index).keys() ?? []
  }

  holder(claim: string): ObjectRef | undefined {
    return this.parts.claims.get(claim)
  }

  /** Yields all objects in no particular order, without the cost of sorting them. */
  *objects(): Generator<StoredObject> {
    for (const table of this.parts.tables.values()) yield* table.objects.values()
  }

  /** Returns all objects, ordered by kind and then as in `list`. */
  all(): StoredObject[] {
    const kinds = [...this.parts.tables.keys()].sort()
    return kinds.flatMap((kind) => this.list(kind))
  }
}

/** The fields of a `Catalog`, from which the next one is derived. */
export interface CatalogParts {
  readonly index: number
  readonly tables: ReadonlyMap<ObjectKind, KindTable>
  readonly claims: ImmutableMap<string, ObjectRef>
  readonly requests: RequestHistory
}

/** The objects of one kind. The sorted list is computed once for all catalogs that share it. */
export class KindTable {
  readonly objects: ImmutableMap<string, StoredObject>
  #sorted: readonly StoredObject[] | null = null
  #groups: Map<CatalogIndex, ObjectGroups> | null = null

  /** @param listed - The same objects, if they are at hand in order, as those of a snapshot are. */
  constructor(objects: ImmutableMap<string, StoredObject>, listed?: StoredObject[]) {
    this.objects = objects
    this.#sorted = listed?.sort(byCreation) ?? null
  }

  sorted(): readonly StoredObject[] {
    this.#sorted ??= [...this.objects.values()].sort(byCreation)
    return this.#sorted
  }

  groups(index: CatalogIndex): ObjectGroups {
    this.#groups ??= new Map()
    return this.#groups.getOrInsertComputed(
      index,
      () => new ObjectGroups(index, this.objects.values()),
    )
  }
}

/** A catalog as JSON, as stored in Raft snapshots. */
export interface CatalogSnapshot {
  readonly index: number
  readonly objects: readonly StoredObject[]
  readonly requests: readonly RecordedRequest[]
}

/**
 * Yields the JSON text of a `CatalogSnapshot` in chunks, so that the caller can yield to the event
 * loop while it serialises a large catalog. Each object has a line of its own, and there are no
 * other line breaks, so that the text can be decoded in slices too.
 */
export function* serializeSnapshot(catalog: Catalog): Generator<string> {
  yield `{"index":${catalog.index},"objects":[`
  let separator = '\n'
  const tablesByKind = [...catalog.parts.tables].sort(([a], [b]) => (a < b ? -1 : 1))
  for (const [, table] of tablesByKind) {
    // Sorting a large table at once would take too long. The objects of one time are few.
    const byTime = new Map<number, StoredObject[]>()
    for (const object of table.objects.values()) {
      byTime.getOrInsertComputed(object.createdAtMs, () => []).push(object)
      yield ''
    }
    for (const atMs of Float64Array.from(byTime.keys()).sort()) {
      for (const object of byTime.get(atMs)?.sort(byCreation) ?? []) {
        yield separator + JSON.stringify(object)
        separator = '\n,'
      }
    }
  }

  yield '\n],"requests":['
  separator = ''
  for (const request of catalog.parts.requests.entries()) {
    yield separator + JSON.stringify(request)
    separator = ','
  }
  yield ']}'
}

/** Rebuilds a catalog, including its claims, from objects that arrive in slices. */
export class CatalogBuilder {
  readonly #kinds = new Map<
    ObjectKind,
    { readonly objects: ImmutableMap<string, StoredObject>; readonly listed: StoredObject[] }
  >()
  readonly #claims = ImmutableMap<string, ObjectRef>().asMutable()
  readonly #fields = new FieldPool()

  add(objects: readonly StoredObject[]): void {
    for (const decoded of objects) {
      const object = this.#fields.share(decoded)
      const { kind, id } = object
      const ofKind = this.#kinds.getOrInsertComputed(kind, () => ({
        objects: ImmutableMap<string, StoredObject>().asMutable(),
        listed: [],
      }))
      ofKind.objects.set(id, object)
      ofKind.listed.push(object)
      for (const claim of object.claims) this.#claims.set(claim, { kind, id })
    }
  }

  /** Adds the objects of `snapshot` as the last slice, and returns the catalog. */
  finish(snapshot: CatalogSnapshot): Catalog {
    this.add(snapshot.objects)
    const tables = new Map<ObjectKind, KindTable>()
    for (const [kind, { objects, listed }] of this.#kinds) {
      tables.set(kind, new KindTable(objects.asImmutable(), listed))
    }
    let requests = RequestHistory.empty
    for (const { request, result } of snapshot.requests) requests = requests.record(request, result)
    const claims = this.#claims.asImmutable()
    return new Catalog({ index: snapshot.index, tables, claims, requests })
  }
}
