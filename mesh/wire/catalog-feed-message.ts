import * as z from 'zod'
import type { ObjectRef, StoredObject } from '../catalog/types.ts'
import { decodeJson, encodeJson, type FrameRefused } from './frames.ts'
import { objectRefSchema, storedObject } from './transaction.ts'

/** The protocol over which a manager streams a worker's projection of the catalog. */
export const feedProtocol = '/mesh/feed/1'

/** A message from a manager to a worker on the catalog feed. */
export type FeedMessage =
  /** One part of a delta. The worker applies the delta when the last part has arrived. */
  | {
      readonly kind: 'part'
      readonly index: number
      /** The delta replaces all objects. */
      readonly reset: boolean
      readonly upserts: readonly StoredObject[]
      readonly removals: readonly ObjectRef[]
      readonly isLast: boolean
    }
  /** Nothing in this worker's projection has changed up to `index`. */
  | { readonly kind: 'heartbeat'; readonly index: number }

const index = z.int().nonnegative()

const feedMessage: z.ZodType<FeedMessage> = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('part'),
    index,
    reset: z.boolean(),
    upserts: z.array(storedObject),
    removals: z.array(objectRefSchema),
    isLast: z.boolean(),
  }),
  z.object({ kind: z.literal('heartbeat'), index }),
])

/** Encodes a feed message as JSON. */
export const encodeFeedMessage = (message: FeedMessage): Uint8Array => encodeJson(message)

/** Validates a feed message. It never throws. */
export const decodeFeedMessage = (frame: Uint8Array): FeedMessage | FrameRefused =>
  decodeJson(feedMessage, frame)
