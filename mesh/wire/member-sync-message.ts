/** The messages of the membership push-pull exchange. */
import * as z from 'zod'
import type { NodeId } from '../base/ids.ts'
import type { MemberUpdate } from '../membership/message.ts'
import type { MemberVersion } from '../membership/push-pull.ts'
import { decodeBounded, encodeJson, type FrameRefused } from './frames.ts'
import { counter, nodeIdText } from './member-address.ts'
import { updateLists, wireUpdates } from './swim-message.ts'

/** The protocol that carries SWIM messages over a stream where UDP does not get through. */
export const swimProtocol = '/mesh/swim/2'
/** The push-pull protocol. Each stream carries one request and one response. */
export const memberSyncProtocol = '/mesh/members/2'

/** One of the three steps of a push-pull exchange. */
export type MemberSyncRequest =
  /** Checks whether both member tables have the same fingerprint. */
  | { readonly kind: 'compare'; readonly fingerprint: number }
  /** Sends the incarnation and state of each member, so that the peer can compute differences. */
  | { readonly kind: 'digest'; readonly digest: readonly MemberVersion[] }
  /** Sends the updates that the peer asked for. */
  | { readonly kind: 'updates'; readonly updates: readonly MemberUpdate[] }

/**
 * The response in a push-pull exchange. `updates` holds the updates that the client lacks. `wanted`
 * lists the members whose updates the server lacks.
 */
export interface MemberSyncResponse {
  readonly isSame: boolean
  readonly updates: readonly MemberUpdate[]
  readonly wanted: readonly NodeId[]
}

const maxSyncBytes = 2 * 1024 * 1024
const maxMembers = 2048

const digestEntry = z
  .tuple([nodeIdText, counter, z.enum(['alive', 'suspect', 'dead', 'left'])])
  .transform(([node, incarnation, state]): MemberVersion => ({ node, incarnation, state }))

const updates: z.ZodType<readonly MemberUpdate[]> = z
  .tuple([...updateLists(maxMembers)])
  .transform((lists) => lists.flat())

const syncRequest: z.ZodType<MemberSyncRequest> = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('compare'), fingerprint: counter }),
  z.object({ kind: z.literal('digest'), digest: z.array(digestEntry).max(maxMembers) }),
  z.object({ kind: z.literal('updates'), updates }),
])

const syncResponse: z.ZodType<MemberSyncResponse> = z.object({
  isSame: z.boolean(),
  updates,
  wanted: z.array(nodeIdText).max(maxMembers),
})

/** Encodes a push-pull request as JSON. */
export function encodeMemberSyncRequest(request: MemberSyncRequest): Uint8Array {
  switch (request.kind) {
    case 'compare':
      return encodeJson(request)
    case 'digest': {
      const digest = request.digest.map((member) => [member.node, member.incarnation, member.state])
      return encodeJson({ kind: 'digest', digest })
    }
    case 'updates':
      return encodeJson({ kind: 'updates', updates: wireUpdates(request.updates) })
  }
}

/** Validates a push-pull request. */
export const decodeMemberSyncRequest = (bytes: Uint8Array): MemberSyncRequest | FrameRefused =>
  decodeBounded(syncRequest, bytes, maxSyncBytes)

/** Encodes a push-pull response as JSON. */
export const encodeMemberSyncResponse = ({ updates, ...others }: MemberSyncResponse): Uint8Array =>
  encodeJson({ ...others, updates: wireUpdates(updates) })

/** Validates a push-pull response. */
export const decodeMemberSyncResponse = (bytes: Uint8Array): MemberSyncResponse | FrameRefused =>
  decodeBounded(syncResponse, bytes, maxSyncBytes)
