import { Map as ImmutableMap } from 'immutable'
import { Revision } from '../base/revision.ts'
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

  /** The index is rebuilt after each change of its kind. `CatalogView` updates it instead. */
  lookup(index: CatalogIndex, key: string): readonly StoredObject[] {
    return this.parts.tables.get(index.kind)?.groups(index).get(key) ?? []
  }

  keys(index: CatalogIndex): readonly string[] {
    return this.parts.tables.get(index.kind)?.groups(index).keys() ?? []
  }

  holder(claim: string): ObjectRef | undefined {
    return this.parts.claims.get(claim)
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

  constructor(objects: ImmutableMap<string, StoredObject>) {
    this.objects = objects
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
 * loop while it serialises a large catalog.
 */
export function* serializeSnapshot(catalog: Catalog): Generator<string> {
  yield `{"index":${catalog.index},"objects":[`
  yield* serializeList(catalog.all())
  yield '],"requests":['
  yield* serializeList(catalog.parts.requests.entries())
  yield ']}'
}

function* serializeList(items: Iterable<StoredObject | RecordedRequest>): Generator<string> {
  let separator = ''
  for (const item of items) {
    yield separator + JSON.stringify(item)
    separator = ','
  }
}

/** Rebuilds a catalog, including its claims, from a snapshot. */
export function fromSnapshot(snapshot: CatalogSnapshot): Catalog {
  const tables = new Map<ObjectKind, KindTable>()
  let claims = ImmutableMap<string, ObjectRef>()
  for (const object of snapshot.objects) {
    const ofKind = tables.get(object.kind)?.objects ?? ImmutableMap<string, StoredObject>()
    tables.set(object.kind, new KindTable(ofKind.set(object.id, object)))
    const ref = { kind: object.kind, id: object.id }
    for (const claim of object.claims) claims = claims.set(claim, ref)
  }
  let requests = RequestHistory.empty
  for (const { request, result } of snapshot.requests) requests = requests.record(request, result)
  return new Catalog({ index: snapshot.index, tables, claims, requests })
}
