/** The messages that spread node records: gossipsub publications and anti-entropy exchanges. */
import * as z from 'zod'
import type { Json } from '../base/json.ts'
import type {
  Digest,
  DigestSummary,
  HighWaterMark,
  VersionedValue,
  VersionRange,
} from '../discovery/types.ts'
import {
  decodeBounded,
  encodeJson,
  isNestedWithin,
  jsonCodec,
  type FrameRefused,
} from './frames.ts'
import { counter, nodeIdText } from './member-address.ts'

/** The gossipsub topic for new records. Each message is one version range, signed by its writer. */
export const recordsTopic = 'mesh/records/2'
/**
 * The protocol that finds where the records of two nodes differ. The request is a summary; the
 * response lists the differing groups.
 */
export const recordSumsProtocol = '/mesh/record-sums/1'
/**
 * The protocol that exchanges the missing records of some groups, in one request and one response.
 */
export const recordsProtocol = '/mesh/records/2'
/** The size budget for the records of one publication. */
export const maxPublishedRecordsBytes: number = 48 * 1024

/** The client's digest for `groups`, and the version ranges that the peer lacks. */
export interface SyncRequest {
  readonly groups: readonly number[]
  readonly digest: Digest
  readonly ranges: readonly VersionRange[]
}

/** The server's digest, and the version ranges that the client lacks. */
export interface SyncResponse {
  /** The server's state after it merged the request. */
  readonly digest: Digest
  readonly ranges: readonly VersionRange[]
  /** False if the ranges did not all fit in this response. */
  readonly isComplete: boolean
}

const maxSummaryBytes = 8 * 1024
const maxSyncBytes = 4 * 1024 * 1024
const maxNodes = 2048
const maxRecords = 8192
const maxGroups = 256
const maxValueDepth = 32

/** The schema of a record's value. It was parsed from JSON, so only its depth needs checking. */
const value = z
  .unknown()
  .refine(
    (value) => isNestedWithin(value, maxValueDepth),
    `must not be deeper than ${maxValueDepth}`,
  )
  .transform((value) => value as Json)

const record: z.ZodType<VersionedValue> = z
  .tuple([counter.min(1), z.string().min(1).max(1024), value])
  .transform(([version, key, value]) => ({ version, key, value }))

const versionRange: z.ZodType<VersionRange> = z
  .tuple([nodeIdText, counter, counter, counter, z.boolean(), z.array(record).max(maxRecords)])
  .refine(([, , since, through]) => since <= through, 'must not end before it begins')
  .refine(
    ([, , since, , , records]) => records.every(({ version }) => version > since),
    'must hold only versions within its range',
  )
  .transform(([node, epoch, since, through, isComplete, records]) => {
    return { node, epoch, since, through, isComplete, records }
  })

const highWaterMark: z.ZodType<HighWaterMark> = z
  .tuple([nodeIdText, counter, counter])
  .transform(([node, epoch, through]) => ({ node, epoch, through }))

const digest = z.array(highWaterMark).max(maxNodes)
const ranges = z.array(versionRange).max(maxNodes)
const groups = z.array(z.int().min(0).max(maxGroups)).max(maxGroups)
const syncRequest: z.ZodType<SyncRequest> = z.object({ groups, digest, ranges })
const syncResponse: z.ZodType<SyncResponse> = z.object({ digest, ranges, isComplete: z.boolean() })
const summary: z.ZodType<DigestSummary> = z.object({
  salt: z.uint32(),
  sums: z.array(z.uint32()).max(maxGroups),
})

/** The request of `recordSumsProtocol`. */
export const summaryCodec = jsonCodec(summary, maxSummaryBytes)

/** The response of `recordSumsProtocol`: the groups whose sums differ. */
export const differencesCodec = jsonCodec<readonly number[]>(groups, maxSummaryBytes)

/** Encodes a message for `recordsTopic`. */
export const encodePublishedRecords = (range: VersionRange): Uint8Array =>
  encodeJson(wireVersionRange(range))

/** Validates a message from `recordsTopic`. */
export function decodePublishedRecords(bytes: Uint8Array): VersionRange | FrameRefused {
  // The size budget ignores JSON escapes, so a valid message may exceed it.
  return decodeBounded(versionRange, bytes, 2 * maxPublishedRecordsBytes)
}

/** Encodes the request of `recordsProtocol`. */
export const encodeSyncRequest = ({ groups, digest, ranges }: SyncRequest): Uint8Array =>
  encodeJson({ groups, digest: wireDigest(digest), ranges: ranges.map(wireVersionRange) })

/** Validates the request of `recordsProtocol`. */
export const decodeSyncRequest = (bytes: Uint8Array): SyncRequest | FrameRefused =>
  decodeBounded(syncRequest, bytes, maxSyncBytes)

/** Encodes the response of `recordsProtocol`. */
export const encodeSyncResponse = ({ digest, ranges, isComplete }: SyncResponse): Uint8Array =>
  encodeJson({ digest: wireDigest(digest), ranges: ranges.map(wireVersionRange), isComplete })

/** Validates the response of `recordsProtocol`. */
export const decodeSyncResponse = (bytes: Uint8Array): SyncResponse | FrameRefused =>
  decodeBounded(syncResponse, bytes, maxSyncBytes)

const wireDigest = (digest: Digest): unknown =>
  digest.map(({ node, epoch, through }) => [node, epoch, through])

function wireVersionRange(range: VersionRange): unknown {
  const { node, epoch, since, through, isComplete, records } = range
  const wireRecords = records.map(({ version, key, value }) => [version, key, value])
  return [node, epoch, since, through, isComplete, wireRecords]
}
