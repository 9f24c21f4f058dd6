/**
 * The encoding of SWIM packets. They are JSON arrays without field names, so that several member
 * updates fit in one datagram: `[version, body, sender, alive, suspects, dead, left]`.
 */
import * as z from 'zod'
import { unreachable } from '../base/assert.ts'
import type { WireSizes } from '../membership/effect-queue.ts'
import type {
  MemberUpdate,
  MessageBody,
  MessageSender,
  SwimMessage,
} from '../membership/message.ts'
import type { MemberMeta } from '../membership/types.ts'
import { decodeBounded, encodeJson, type FrameRefused } from './frames.ts'
import { counter, hostPortText, nodeIdText } from './member-address.ts'

const version = 2
/**
 * Largest SWIM packet that is decoded. It is above the size of any packet that a member sends, and
 * small enough to parse cheaply.
 */
const maxPacketBytes = 2048
const maxUpdates = 64

const id = nodeIdText
const seq = z.uint32()
/** Limits a member's encoded metadata, so that packets which relay it have space for more. */
export const maxMetaBytes = 640

const meta = z
  .tuple([z.string().min(1).max(255), hostPortText, hostPortText, hostPortText])
  .refine((meta) => encodeJson(meta).length <= maxMetaBytes, `longer than ${maxMetaBytes} bytes`)
  .transform(([name, gossipAddress, controlAddress, dataPathAddress]): MemberMeta => {
    return { name, gossipAddress, controlAddress, dataPathAddress }
  })

/** The schema of an Ed25519 signature in base64url. */
const signature = z.string().regex(/^[\w-]{0,86}$/)

const body = z.union([
  z
    .tuple([z.literal('ping'), seq, id])
    .transform(([kind, seq, target]): MessageBody => ({ kind, seq, target })),
  z
    .tuple([z.enum(['ack', 'nack']), seq, id])
    .transform(([kind, seq, subject]): MessageBody => ({ kind, seq, subject })),
  z.tuple([z.literal('gossip')]).transform(([kind]): MessageBody => ({ kind })),
  z
    .tuple([z.literal('ask'), seq, id])
    .transform(([, seq, target]): MessageBody => ({ kind: 'ping-request', seq, target })),
  z
    .tuple([z.literal('ping'), seq, id, id, seq])
    .transform(([kind, seq, target, requester, requestSeq]): MessageBody => {
      return { kind, seq, target, request: { requester, seq: requestSeq } }
    }),
  z
    .tuple([z.literal('ack'), seq, id, signature])
    .transform(([kind, seq, subject, proof]): MessageBody => ({ kind, seq, subject, proof })),
])

const sender = z
  .tuple([id, counter, z.int().min(0).max(255)])
  .transform(([id, incarnation, health]): MessageSender => ({ id, incarnation, health }))

const statement = (kind: 'alive' | 'left') =>
  z
    .tuple([id, counter, meta, signature])
    .transform(([node, incarnation, meta, signature]): MemberUpdate => {
      return { kind, node, incarnation, meta, signature }
    })

const accusation = (kind: 'suspect' | 'dead') =>
  z
    .tuple([id, counter, id])
    .transform(([node, incarnation, by]): MemberUpdate => ({ kind, node, incarnation, by }))

/** Returns the schemas of the alive, suspect, dead and left lists, each limited to `max` items. */
export function updateLists(max: number) {
  return [
    z.array(statement('alive')).max(max),
    z.array(accusation('suspect')).max(max),
    z.array(accusation('dead')).max(max),
    z.array(statement('left')).max(max),
  ] as const
}

/**
 * The schema of a whole SWIM packet. Compiled, because even an idle member decodes about eight
 * packets a second.
 */
const packet: z.ZodType<SwimMessage> = z.compile(
  z
    .tuple([z.literal(version), body, sender, ...updateLists(maxUpdates)])
    .transform(([, body, sender, ...lists]) => ({ ...body, sender, updates: lists.flat() })),
  { strict: true },
)

/** Encodes a packet, before encryption. */
export function encodeSwimMessage(message: SwimMessage): Uint8Array {
  const { id, incarnation, health } = message.sender
  const wireSender = [id, incarnation, health]
  return encodeJson([version, wireBody(message), wireSender, ...wireUpdates(message.updates)])
}

/** Validates a decrypted packet. It never throws. */
export function decodeSwimMessage(bytes: Uint8Array): SwimMessage | FrameRefused {
  return decodeBounded(packet, bytes, maxPacketBytes)
}

/** The encoded sizes, which the membership protocol needs to fill a packet. */
export const swimSizes: WireSizes = {
  messageBytes: (message) => encodeSwimMessage(message).length,
  // One more byte for the separating comma.
  updateBytes: (update) => encodeJson(wireUpdate(update)).length + 1,
}

/** Groups updates into the four lists that `updateLists` decodes. */
export const wireUpdates = (updates: readonly MemberUpdate[]): unknown[][] =>
  (['alive', 'suspect', 'dead', 'left'] as const).map((kind) =>
    updates.filter((update) => update.kind === kind).map(wireUpdate),
  )

function wireBody(body: MessageBody): unknown {
  switch (body.kind) {
    case 'ping': {
      const { seq, target, request } = body
      return ['ping', seq, target, ...(request ? [request.requester, request.seq] : [])]
    }
    case 'ping-request':
      return ['ask', body.seq, body.target]
    case 'ack':
      return ['ack', body.seq, body.subject, ...(body.proof === undefined ? [] : [body.proof])]
    case 'nack':
      return ['nack', body.seq, body.subject]
    case 'gossip':
      return ['gossip']
    default:
      return unreachable(body)
  }
}

function wireUpdate(update: MemberUpdate): unknown {
  switch (update.kind) {
    case 'alive':
    case 'left':
      return [update.node, update.incarnation, wireMeta(update.meta), update.signature]
    case 'suspect':
    case 'dead':
      return [update.node, update.incarnation, update.by]
    default:
      return unreachable(update)
  }
}

/** Returns the encoded size of a member's metadata, to compare with `maxMetaBytes`. */
export const metaBytes = (meta: MemberMeta): number => encodeJson(wireMeta(meta)).length

/** Returns a member's metadata as it is encoded. */
const wireMeta = (meta: MemberMeta): unknown => [
  meta.name,
  meta.gossipAddress,
  meta.controlAddress,
  meta.dataPathAddress,
]
