import { setImmediate } from 'node:timers/promises'
import * as z from 'zod'
import type { NodeId } from '../../base/ids.ts'
import { MeshError } from '../../base/mesh-error.ts'
import { advanceTo, applyTransaction } from '../../catalog/apply-transaction.ts'
import { Catalog, CatalogBuilder, serializeSnapshot } from '../../catalog/catalog.ts'
import { FieldPool } from '../../catalog/field-pool.ts'
import type { ApplyResult, CatalogDelta, StoredObject, Transaction } from '../../catalog/types.ts'
import type { Entry } from '../../raft/types.ts'
import { decodeJson, isRefused } from '../../wire/frames.ts'
import { nodeIdText } from '../../wire/member-address.ts'
import { catalogSnapshot, decodeTransaction, storedObject } from '../../wire/transaction.ts'

/** The effect of applying one Raft entry. */
export interface AppliedEntry {
  readonly delta: CatalogDelta
  /**
   * The request id and result of the entry's transaction. Null for an entry without a transaction.
   */
  readonly outcome: { readonly request: string; readonly result: ApplyResult } | null
}

/** The data of a Raft snapshot. */
const snapshotData = z.object({
  version: z.literal(1),
  catalog: catalogSnapshot,
  /** The node ids from which Raft ids are mapped back. */
  peers: z.array(nodeIdText),
})

/**
 * Characters of a snapshot that are serialised before yielding to the event loop. They take a
 * millisecond or two.
 */
const chunkLength = 64 * 1024
/**
 * Most steps of the serialiser before yielding to the event loop. Needed because some steps produce
 * no text.
 */
const maxChunkParts = 10_000
/**
 * Bytes of a snapshot that are decoded before yielding to the event loop. They take a few
 * milliseconds.
 */
const sliceBytes = 256 * 1024
const lineFeed = 0x0a
const comma = 0x2c
const objectList = z.array(storedObject)

/** Raft's replicated state machine: it applies entries to the catalog, and encodes snapshots. */
export class StateMachine {
  #catalog = Catalog.empty
  /** Transactions decoded by `validate`, so that the leader does not decode them twice. */
  readonly #validated = new WeakMap<Uint8Array, Transaction>()

  get catalog(): Catalog {
    return this.#catalog
  }

  /**
   * Checks a transaction before it is proposed. An undecodable entry would stop every manager,
   * again after each restart.
   *
   * @throws MeshError `raft/invalid-transaction`.
   */
  validate(data: Uint8Array): void {
    const decoded = decodeTransaction(data)
    if (isRefused(decoded)) {
      throw new MeshError({ code: 'raft/invalid-transaction', reason: decoded.refused })
    }
    this.#validated.set(data, decoded)
  }

  /**
   * Applies a committed entry.
   *
   * @throws MeshError `raft/unknown-entry` if it cannot be decoded.
   */
  apply(entry: Entry): AppliedEntry {
    if (entry.kind !== 'normal' || entry.data.length === 0) return this.#advance(entry.index)
    const transaction = this.#validated.get(entry.data) ?? decodeTransaction(entry.data)
    // The entry stays in the log, and its decoded form is twice its size.
    this.#validated.delete(entry.data)
    if (isRefused(transaction)) {
      // Other managers may understand the entry, so skipping it would make this node diverge.
      const reason = transaction.refused
      throw new MeshError({ code: 'raft/unknown-entry', index: entry.index, reason })
    }
    const shared = shareFields(transaction, this.#catalog)
    const { catalog, result, delta } = applyTransaction(this.#catalog, shared, entry.index)
    this.#catalog = catalog
    return { delta, outcome: { request: transaction.request, result } }
  }

  /** Returns the full state as a reset delta, for a new watcher. */
  toDelta(): CatalogDelta {
    const { index } = this.#catalog
    return { index, reset: true, upserts: this.#catalog.all(), removals: [] }
  }

  /** Encodes the current state as snapshot data. It yields to the event loop between chunks. */
  async encode(peers: readonly NodeId[]): Promise<Uint8Array> {
    const chunks: Uint8Array[] = []
    let text = `{"version":1,"peers":${JSON.stringify(peers)},"catalog":`
    let parts = 0
    for (const part of serializeSnapshot(this.#catalog)) {
      text += part
      if (text.length < chunkLength && ++parts % maxChunkParts !== 0) continue
      chunks.push(Buffer.from(text))
      text = ''
      await setImmediate()
    }
    chunks.push(Buffer.from(`${text}}`))
    return Buffer.concat(chunks)
  }

  /**
   * Replaces the state with a snapshot, and returns the node ids stored in it.
   *
   * @throws MeshError `raft/unknown-snapshot` if it cannot be decoded.
   */
  restore(data: Uint8Array): readonly NodeId[] {
    const { slices, rest } = splitSnapshot(data)
    const builder = new CatalogBuilder()
    for (const slice of slices) builder.add(decodeObjects(slice))
    return this.#finishRestore(builder, rest)
  }

  /** Like `restore`, but it yields to the event loop between slices. The state changes at the end. */
  async restoreInSlices(data: Uint8Array): Promise<readonly NodeId[]> {
    const { slices, rest } = splitSnapshot(data)
    const builder = new CatalogBuilder()
    for (const slice of slices) {
      builder.add(decodeObjects(slice))
      if (slices.length > 1) await setImmediate()
    }
    return this.#finishRestore(builder, rest)
  }

  #finishRestore(builder: CatalogBuilder, rest: Uint8Array): readonly NodeId[] {
    const state = decodePart(snapshotData, rest)
    this.#catalog = builder.finish(state.catalog)
    return state.peers
  }

  #advance(index: number): AppliedEntry {
    this.#catalog = advanceTo(this.#catalog, index)
    return { delta: { index, reset: false, upserts: [], removals: [] }, outcome: null }
  }
}

function shareFields(transaction: Transaction, catalog: Catalog): Transaction {
  const fields = new FieldPool()
  const changes = transaction.changes.map((change) => {
    if (change.kind === 'delete') return change
    const { object } = change
    return { ...change, object: fields.share(object, catalog.get(object.kind, object.id)) }
  })
  return { ...transaction, changes }
}

/**
 * Cuts the lines of the objects out of a snapshot, in slices. The rest is a snapshot too.
 */
function splitSnapshot(data: Uint8Array): { slices: Uint8Array[]; rest: Uint8Array } {
  const first = data.indexOf(lineFeed)
  const last = data.lastIndexOf(lineFeed)
  if (first === last) return { slices: [], rest: data }
  const slices: Uint8Array[] = []
  for (let start = first; start < last;) {
    const end = data.indexOf(lineFeed, Math.min(start + sliceBytes, last))
    slices.push(data.subarray(start + (data[start + 1] === comma ? 2 : 1), end))
    start = end
  }
  return { slices, rest: Buffer.concat([data.subarray(0, first), data.subarray(last)]) }
}

const decodeObjects = (slice: Uint8Array): StoredObject[] =>
  decodePart(objectList, Buffer.concat([Buffer.from('['), slice, Buffer.from(']')]))

function decodePart<Value>(schema: z.ZodType<Value>, bytes: Uint8Array): Value {
  const value = decodeJson(schema, bytes)
  if (!isRefused(value)) return value
  throw new MeshError({ code: 'raft/unknown-snapshot', reason: value.refused })
}
