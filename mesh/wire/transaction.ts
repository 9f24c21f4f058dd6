/**
 * The JSON encoding of catalog transactions and snapshots, in the Raft log and between managers.
 */
import * as z from 'zod'
import type { Json } from '../base/json.ts'
import type { CatalogSnapshot } from '../catalog/catalog.ts'
import type {
  ApplyResult,
  Change,
  NewObject,
  ObjectRef,
  TransactionRefusal,
  StoredObject,
  Transaction,
} from '../catalog/types.ts'
import { decodeJson, encodeJson, isNestedWithin, jsonCodec, type FrameRefused } from './frames.ts'

/** The size limit of an encoded transaction. A secret is at most 500 kB, and a config 1 MB. */
export const maxTransactionBytes: number = 2 * 1024 * 1024

const maxChanges = 10_000
/**
 * Most claims of one object. A service has one claim for its name and one per published port. The
 * API allows 4,000 ports.
 */
const maxClaims = 4096
const shortText = z.string().max(1024)
/**
 * Deepest nesting of an object's body, which is above the API's limit. Bounded, because bodies are
 * serialised and compared recursively.
 */
const maxBodyLevels = 96
/**
 * The schema of an object's body. It was parsed from JSON, so only its presence and depth need
 * checking.
 */
const body = z
  .custom<Json>((value) => value !== undefined)
  .refine(
    (value) => isNestedWithin(value, maxBodyLevels),
    `must not be nested deeper than ${maxBodyLevels} levels`,
  )
const nonNegative = z.int().nonnegative()

/** The schema of `ObjectRef`. */
export const objectRef: z.ZodType<ObjectRef> = z.object({ kind: shortText, id: shortText })

const newObject: z.ZodType<NewObject> = z.object({
  kind: shortText,
  id: shortText,
  claims: z.array(shortText).max(maxClaims),
  body,
})

/** The schema of `StoredObject`. */
export const storedObject: z.ZodType<StoredObject> = z.object({
  kind: shortText,
  id: shortText,
  claims: z.array(shortText),
  body,
  version: nonNegative,
  createdAtMs: z.number(),
  updatedAtMs: z.number(),
})

const ifVersion = nonNegative.nullable()

const change: z.ZodType<Change> = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('create'), object: newObject }),
  z.object({ kind: z.literal('update'), object: newObject, ifVersion }),
  z.object({ kind: z.literal('delete'), ref: objectRef, ifVersion }),
])

const transaction: z.ZodType<Transaction> = z.object({
  request: shortText,
  atMs: z.number(),
  changes: z.array(change).max(maxChanges),
})

const refusal: z.ZodType<TransactionRefusal> = z.discriminatedUnion('code', [
  z.object({ code: z.literal('catalog/claim-taken'), claim: shortText, holder: objectRef }),
  z.object({
    code: z.literal('catalog/version-conflict'),
    ref: objectRef,
    expected: nonNegative,
    actual: nonNegative,
  }),
  z.object({ code: z.literal('catalog/not-found'), ref: objectRef }),
  z.object({ code: z.literal('catalog/exists'), ref: objectRef }),
])

const applyResult: z.ZodType<ApplyResult> = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('applied'), index: nonNegative }),
  z.object({ kind: z.literal('refused'), index: nonNegative, refusal }),
])

/** The schema of `CatalogSnapshot`. */
export const catalogSnapshot: z.ZodType<CatalogSnapshot> = z.object({
  index: nonNegative,
  objects: z.array(storedObject),
  requests: z.array(z.object({ request: shortText, result: applyResult })),
})

/** Encodes a transaction as the data of a Raft entry. */
export const encodeTransaction = (value: Transaction): Uint8Array => encodeJson(value)

/** Validates the data of a Raft entry or of a forwarded proposal. */
export const decodeTransaction = (bytes: Uint8Array): Transaction | FrameRefused =>
  decodeJson(transaction, bytes)

const proposeReply = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('done'), result: applyResult }),
  /** This node did not append the transaction. The sender should retry with the current leader. */
  z.object({ kind: z.literal('not-leader') }),
  /** The transaction may have been committed, or may still be. */
  z.object({ kind: z.literal('unknown') }),
])

/** The leader's reply to a manager that forwarded a transaction. */
export type ProposeReply = Readonly<z.infer<typeof proposeReply>>

export const proposeReplyCodec = jsonCodec(proposeReply)
