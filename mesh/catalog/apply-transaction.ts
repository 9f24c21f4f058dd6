import { Map as ImmutableMap } from 'immutable'
import { unreachable } from '../base/assert.ts'
import { Catalog, KindTable } from './catalog.ts'
import type {
  ApplyResult,
  CatalogDelta,
  Change,
  NewObject,
  ObjectKind,
  ObjectRef,
  TransactionRefusal,
  StoredObject,
  Transaction,
} from './types.ts'

/** The next catalog, the result for the proposer, and the delta for watchers. */
export interface TransactionOutcome {
  readonly catalog: Catalog
  readonly result: ApplyResult
  /**
   * The objects that the transaction wrote or removed. Empty if the transaction was refused, or if
   * the request had been applied before.
   */
  readonly delta: CatalogDelta
}

/**
 * Applies the transaction of the Raft entry at `index`: either all of its changes or none. A
 * repeated request id changes nothing and returns the original result. Every manager must reach the
 * same state, so the outcome depends only on the arguments.
 */
export function applyTransaction(
  catalog: Catalog,
  transaction: Transaction,
  index: number,
): TransactionOutcome {
  const earlier = catalog.parts.requests.resultOf(transaction.request)
  if (earlier !== undefined) return unchanged(advanceTo(catalog, index), earlier)

  const draft = new Draft(catalog, { index, atMs: transaction.atMs })
  const refusal = draft.applyChanges(transaction.changes) ?? draft.applyClaims()
  if (refusal !== null) {
    const result: ApplyResult = { kind: 'refused', index, refusal }
    return unchanged(recordResult(advanceTo(catalog, index), transaction.request, result), result)
  }

  const result: ApplyResult = { kind: 'applied', index }
  const changed = recordResult(draft.toCatalog(), transaction.request, result)
  return { catalog: changed, result, delta: draft.toDelta() }
}

/** Advances the index for an entry without a transaction, such as a conf change. */
export function advanceTo(catalog: Catalog, index: number): Catalog {
  return new Catalog({ ...catalog.parts, index }, catalog.revision)
}

function recordResult(catalog: Catalog, request: string, result: ApplyResult): Catalog {
  const requests = catalog.parts.requests.record(request, result)
  return new Catalog({ ...catalog.parts, requests }, catalog.revision)
}

function unchanged(catalog: Catalog, result: ApplyResult): TransactionOutcome {
  const delta = { index: catalog.index, reset: false, upserts: [], removals: [] }
  return { catalog, result, delta }
}

interface TouchedObject {
  readonly ref: ObjectRef
  readonly before: StoredObject | undefined
  after: StoredObject | undefined
}

/**
 * The pending changes of one transaction. Existence and versions are checked for each change.
 * Claims are checked only on the final state, so that two objects can swap names in one
 * transaction.
 */
class Draft {
  readonly #catalog: Catalog
  readonly #stamp: { readonly index: number; readonly atMs: number }
  /** The objects that the transaction changes, in order of their first change. */
  readonly #touched: TouchedObject[] = []
  readonly #byKind = new Map<ObjectKind, Map<string, TouchedObject>>()
  #claims: ImmutableMap<string, ObjectRef>

  constructor(catalog: Catalog, stamp: { readonly index: number; readonly atMs: number }) {
    this.#catalog = catalog
    this.#stamp = stamp
    this.#claims = catalog.parts.claims
  }

  applyChanges(changes: readonly Change[]): TransactionRefusal | null {
    for (const change of changes) {
      const refusal = this.#applyChange(change)
      if (refusal !== null) return refusal
    }
    return null
  }

  applyClaims(): TransactionRefusal | null {
    for (const { before } of this.#touched) {
      for (const claim of before?.claims ?? []) this.#claims = this.#claims.delete(claim)
    }
    for (const { ref, after } of this.#touched) {
      for (const claim of after?.claims ?? []) {
        const holder = this.#claims.get(claim)
        if (holder !== undefined && !isSameRef(holder, ref)) {
          return { code: 'catalog/claim-taken', claim, holder }
        }
        this.#claims = this.#claims.set(claim, ref)
      }
    }
    return null
  }

  toCatalog(): Catalog {
    const tables = new Map(this.#catalog.parts.tables)
    for (const [kind, touched] of this.#byKind) {
      const objects = tables.get(kind)?.objects ?? ImmutableMap<string, StoredObject>()
      const changed = objects.withMutations((draft) => {
        for (const { ref, after } of touched.values()) {
          if (after === undefined) draft.delete(ref.id)
          else draft.set(ref.id, after)
        }
      })
      tables.set(kind, new KindTable(changed))
    }

    const { requests } = this.#catalog.parts
    const revision = this.#catalog.revision.after(
      this.#touched.map(({ ref }) => ref),
      () => [...tables.values()].reduce((sum, { objects }) => sum + objects.size, 0),
    )
    return new Catalog(
      { index: this.#stamp.index, tables, claims: this.#claims, requests },
      revision,
    )
  }

  toDelta(): CatalogDelta {
    const upserts: StoredObject[] = []
    const removals: ObjectRef[] = []
    for (const { ref, before, after } of this.#touched) {
      if (after !== undefined) upserts.push(after)
      else if (before !== undefined) removals.push(ref)
    }
    return { index: this.#stamp.index, reset: false, upserts, removals }
  }

  #applyChange(change: Change): TransactionRefusal | null {
    switch (change.kind) {
      case 'create':
        return this.#create(change.object)
      case 'update':
        return this.#update(change.object, change.ifVersion)
      case 'delete':
        return this.#delete(change.ref, change.ifVersion)
      default:
        return unreachable(change)
    }
  }

  #create(object: NewObject): TransactionRefusal | null {
    const ref = { kind: object.kind, id: object.id }
    const touched = this.#touch(ref)
    if (touched.after !== undefined) return { code: 'catalog/exists', ref }
    touched.after = this.#toStored(object, this.#stamp.atMs)
    return null
  }

  #update(object: NewObject, ifVersion: number | null): TransactionRefusal | null {
    const ref = { kind: object.kind, id: object.id }
    const touched = this.#touch(ref)
    const refusal = checkVersion(ref, touched.after, ifVersion)
    if (refusal !== null || touched.after === undefined) return refusal
    touched.after = this.#toStored(object, touched.after.createdAtMs)
    return null
  }

  #delete({ kind, id }: ObjectRef, ifVersion: number | null): TransactionRefusal | null {
    const ref = { kind, id }
    const touched = this.#touch(ref)
    const refusal = checkVersion(ref, touched.after, ifVersion)
    if (refusal === null) touched.after = undefined
    return refusal
  }

  #touch(ref: ObjectRef): TouchedObject {
    const ofKind = this.#byKind.getOrInsertComputed(ref.kind, () => new Map())
    const existing = ofKind.get(ref.id)
    if (existing !== undefined) return existing
    const before = this.#catalog.get(ref.kind, ref.id)
    const touched = { ref, before, after: before }
    ofKind.set(ref.id, touched)
    this.#touched.push(touched)
    return touched
  }

  #toStored({ kind, id, claims, body }: NewObject, createdAtMs: number): StoredObject {
    const { index, atMs } = this.#stamp
    return { kind, id, claims, body, version: index, createdAtMs, updatedAtMs: atMs }
  }
}

function checkVersion(
  ref: ObjectRef,
  object: StoredObject | undefined,
  expected: number | null,
): TransactionRefusal | null {
  if (object === undefined) return { code: 'catalog/not-found', ref }
  if (expected === null || expected === object.version) return null
  return { code: 'catalog/version-conflict', ref, expected, actual: object.version }
}

const isSameRef = (left: ObjectRef, right: ObjectRef): boolean =>
  left.kind === right.kind && left.id === right.id
