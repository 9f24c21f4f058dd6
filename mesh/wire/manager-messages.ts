/** Two small request-response protocols of managers: the manager check and the node probe. */
import * as z from 'zod'
import { jsonCodec } from './frames.ts'
import { nodeIdText } from './member-address.ts'

/** Asks a manager whether its catalog lists `node` as a manager. */
export const checkRequestCodec = jsonCodec(z.object({ node: nodeIdText }))

/** The response to a manager check. */
export const checkResponseCodec = jsonCodec(
  z.object({
    isManager: z.boolean(),
    /** The applied index of the responder's catalog. */
    index: z.int().nonnegative(),
  }),
)

/** A node's response to a probe from a manager. The request is empty. */
export interface ManagerProbeResponse {
  /** The node's wall-clock time. */
  readonly nowMs: number
  /** The node is receiving catalog updates. */
  readonly isFollowing: boolean
}

/** The codec of `ManagerProbeResponse`. */
export const probeResponseCodec = jsonCodec<ManagerProbeResponse>(
  z.object({ nowMs: z.number(), isFollowing: z.boolean() }),
)
