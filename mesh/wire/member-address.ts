/** Schemas for node ids, counters and addresses, which several protocols and saved files share. */
import * as z from 'zod'
import { isId, nodeId, type NodeId } from '../base/ids.ts'
import type { MemberAddress } from '../catalog/policy.ts'

/** A well-formed node id. */
export const nodeIdText: z.ZodType<NodeId> = z
  .string()
  .refine(isId, 'must be a node id')
  .transform((text) => nodeId(text))

/**
 * An incarnation, epoch or version. It is bounded well below 2^53, so that a node can always exceed
 * any accepted value.
 */
export const counter = z
  .int()
  .min(0)
  .max(2 ** 52)

/**
 * `host:port`, with IPv6 in brackets. The host may be empty. No allowed character needs a JSON
 * escape, so the length of the string is also its size in a packet.
 */
export const hostPortText: z.ZodType<string> = z
  .string()
  .max(300)
  .regex(/^(\[[0-9A-Fa-f:.]+\]|[\w.-]*):\d{1,5}$/, 'must be host:port')

/** The schema of `MemberAddress`, as sent in a join reply and saved on disk. */
export const memberAddress: z.ZodType<MemberAddress> = z.object({
  node: nodeIdText,
  name: z.string().max(255),
  role: z.enum(['manager', 'worker']),
  peerId: z.string().max(100),
  gossipAddress: hostPortText,
  controlAddress: hostPortText,
  dataPathAddress: hostPortText,
  secondaryHost: z.string().max(45).exactOptional(),
  raftId: z.int().positive().exactOptional(),
  keyDigest: z.string().max(64).exactOptional(),
  isOutboundOnly: z.boolean().exactOptional(),
})
