import * as z from 'zod'
import type { CatalogDelta } from '../catalog/types.ts'
import { jsonCodec } from './frames.ts'
import { nodeIdText } from './member-address.ts'
import { objectRef, storedObject } from './transaction.ts'

/** The protocol over which a manager streams a worker's projection of the catalog. */
export const feedProtocol = '/mesh/feed/1'

/**
 * The protocol over which a manager streams the whole catalog to another manager that cannot write
 * its Raft log.
 */
export const fullFeedProtocol = '/mesh/full-feed/1'

/**
 * The protocol over which a manager that cannot write its Raft log asks another for a read barrier.
 * The request is empty.
 */
export const barrierProtocol = '/mesh/barrier/1'

/** A message from a manager to a worker on the catalog feed. */
export type FeedMessage =
  /** One part of a delta. The worker applies the delta when the last part has arrived. */
  | (CatalogDelta & { readonly kind: 'part'; readonly isLast: boolean })
  /** Nothing in this worker's projection has changed up to `index`. */
  | { readonly kind: 'heartbeat'; readonly index: number }

const index = z.int().nonnegative()

const feedMessage: z.ZodType<FeedMessage> = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('part'),
    index,
    reset: z.boolean(),
    upserts: z.array(storedObject),
    removals: z.array(objectRef),
    isLast: z.boolean(),
  }),
  z.object({ kind: z.literal('heartbeat'), index }),
])

/** The codec of `FeedMessage`. */
export const feedCodec = jsonCodec(feedMessage)

/** The response to a barrier request: the applied index after the barrier, and the leader. */
export const barrierCodec = jsonCodec(
  z.object({ index, leader: nodeIdText.nullable(), term: index }),
)
