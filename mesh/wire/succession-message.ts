/** The messages with which a node learns that its cluster was recovered on other machines. */
import * as z from 'zod'
import { isId } from '../base/ids.ts'

/** Largest message. Enough for a statement with the largest signature. */
export const maxSuccessionBytes = 16 * 1024

const clusterId = z.string().refine(isId, 'must be a cluster id')

/** The schema of `Succession`. */
export const succession = z.object({
  formerClusterId: clusterId,
  clusterId,
  /** The name of the manager that has run the recovery. */
  manager: z.string().max(255),
  /** In Base64, by the former cluster's CA. */
  signature: z.base64(),
})

/** A statement that one cluster has taken over from another. It is also stored. */
export type Succession = Readonly<z.infer<typeof succession>>

/** The schema of `SuccessionRequest`. */
export const successionRequest = z.object({ clusterId })

/** Asks whether the cluster with this id has a successor. */
export type SuccessionRequest = Readonly<z.infer<typeof successionRequest>>

/** The schema of `SuccessionReply`. */
export const successionReply = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('member') }),
  /** The node belongs to another cluster. Only a former member has a statement. */
  z.object({ kind: z.literal('foreign'), succession: succession.exactOptional() }),
  z.object({ kind: z.literal('refused'), reason: z.string().max(1000) }),
])

/** A node's reply to a `SuccessionRequest`. */
export type SuccessionReply = Readonly<z.infer<typeof successionReply>>
