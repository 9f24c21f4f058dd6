/** The objects, transactions and results of the catalog. All are sent and stored as JSON. */
import type { Json } from '../base/json.ts'
import type { Revision } from '../base/revision.ts'

/** The type of an object, such as `service`. Only `src/model` knows what the kinds mean. */
export type ObjectKind = string

/** Identifies an object. */
export interface ObjectRef {
  readonly kind: ObjectKind
  readonly id: string
}

/** An object as proposed. The catalog does not interpret `body`. */
export interface NewObject extends ObjectRef {
  /** Names that only one object may hold at a time, such as `name/service/web`, `port/tcp/8080`. */
  readonly claims: readonly string[]
  readonly body: Json
}

/** When an object was written. */
export interface ObjectVersion {
  /** The Raft index of the object's last change. */
  readonly version: number
  /** The `atMs` of the transactions that created it and last changed it. */
  readonly createdAtMs: number
  readonly updatedAtMs: number
}

/** An object in the catalog. */
export interface StoredObject extends NewObject, ObjectVersion {}

/** One operation of a transaction. */
export type Change =
  | { readonly kind: 'create'; readonly object: NewObject }
  /**
   * Replaces an object. The change is refused unless `ifVersion` is null or equals the object's
   * version.
   */
  | { readonly kind: 'update'; readonly object: NewObject; readonly ifVersion: number | null }
  | { readonly kind: 'delete'; readonly ref: ObjectRef; readonly ifVersion: number | null }

/** An atomic list of changes. The `request` id ensures that a retry is applied only once. */
export interface Transaction {
  readonly request: string
  /** The proposer's wall-clock time. Applying must be deterministic, so it reads no clock. */
  readonly atMs: number
  readonly changes: readonly Change[]
}

/** Why a transaction was not applied. */
export type TransactionRefusal =
  | { readonly code: 'catalog/claim-taken'; readonly claim: string; readonly holder: ObjectRef }
  | {
      readonly code: 'catalog/version-conflict'
      readonly ref: ObjectRef
      readonly expected: number
      readonly actual: number
    }
  | { readonly code: 'catalog/not-found'; readonly ref: ObjectRef }
  | { readonly code: 'catalog/exists'; readonly ref: ObjectRef }

/** The result of a transaction, with the index of its Raft entry. */
export type ApplyResult =
  | { readonly kind: 'applied'; readonly index: number }
  | { readonly kind: 'refused'; readonly index: number; readonly refusal: TransactionRefusal }

/** The changes up to `index`, as plain data. With `reset`, `upserts` replaces all objects. */
export interface CatalogDelta {
  readonly index: number
  readonly reset: boolean
  readonly upserts: readonly StoredObject[]
  readonly removals: readonly ObjectRef[]
}

/** Defines a secondary index. A catalog builds it on first use, and knows it by its identity. */
export interface CatalogIndex {
  readonly kind: ObjectKind
  /** Returns the key under which an object is indexed, or undefined to leave the object out. */
  readonly keyOf: (object: StoredObject) => string | undefined
}

/** Read access to a catalog or to a replica of it. */
export interface CatalogReader {
  /** The last Raft index that it reflects. */
  readonly index: number
  /** Tells which objects were created, updated or deleted since an earlier revision. */
  readonly revision: Revision<ObjectRef>
  get(kind: ObjectKind, id: string): StoredObject | undefined
  /** Returns the objects ordered by creation time, then by id. */
  list(kind: ObjectKind): readonly StoredObject[]
  /** Returns the objects with this key, ordered as in `list`. */
  lookup(index: CatalogIndex, key: string): readonly StoredObject[]
  /** Returns the keys that have an object, sorted. */
  keys(index: CatalogIndex): readonly string[]
  /** Returns the object that holds the claim. */
  holder(claim: string): ObjectRef | undefined
}
