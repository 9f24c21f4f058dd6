/** The messages with which a node renews its certificate and reports on a CA rotation. */
import * as z from 'zod'
import { certificateRequest, chainText, maxKeyTextLength, pem } from './join-message.ts'
import { nodeIdText } from './member-address.ts'
import type { Json } from '../base/json.ts'
import type { RotationMark } from '../catalog/policy.ts'

/** Largest renewal request. Enough for a key and two signatures, and no more, because the connection need not be authenticated. */
export const maxRenewalRequestBytes = 3 * maxKeyTextLength + 1024
/** Largest renewal reply. Enough for a certificate chain and the trusted roots. */
export const maxRenewalReplyBytes = 256 * 1024

/** The schema of `RenewalRequest`. */
export const renewalRequest = z.object({
  version: z.literal(1),
  node: nodeIdText,
  certificateRequest,
})

/**
 * A member's request for a certificate with its current role. It is authenticated by the proofs in
 * the request and not by the connection, because a node with an expired certificate or a removed
 * node also needs a reply. The certificate is useless without the node's private keys.
 */
export type RenewalRequest = Readonly<z.infer<typeof renewalRequest>>

const reason = z.string().max(1000)

/** The schema of `RenewalReply`. */
export const renewalReply = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('issued'),
    /** The node's role in the catalog. */
    role: z.enum(['manager', 'worker']),
    /** The Raft id that the node uses as a manager. */
    raftId: z.int().positive(),
    /** The node's certificate, followed by any intermediates. */
    certificatePem: chainText,
    caCertificatesPem: z.array(pem).min(1).max(4).readonly(),
  }),
  /** The node is not in the catalog, because it was removed from the cluster. */
  z.object({ kind: z.literal('removed') }),
  /** The manager cannot issue the certificate yet. The node should retry soon. */
  z.object({ kind: z.literal('wait'), reason }),
  z.object({ kind: z.literal('refused'), reason }),
])

/** A manager's reply to a `RenewalRequest`. */
export type RenewalReply = Readonly<z.infer<typeof renewalReply>>

/** A successful renewal. */
export type RenewalIssued = Extract<RenewalReply, { kind: 'issued' }>

/** The key of the gossiped record in which a node publishes its `RotationMark`. */
export const rotationMarkKey = 'node/authority'

/** The schema of `RotationMark`. */
export const rotationMarkSchema: z.ZodType<RotationMark> = z.object({
  id: z.string().max(64),
  step: z.enum(['trust', 'issue']),
})

/** Parses the rotation step that a node publishes as a record. Returns null if it is malformed. */
export function parseRotationMark(value: Json): RotationMark | null {
  return rotationMarkSchema.safeParse(value).data ?? null
}
