/** The request and reply with which a node joins a cluster, on a manager's control port. */
import * as z from 'zod'
import { isId, type NodeId, type NodeRole } from '../base/ids.ts'
import type { JsonObject } from '../base/json.ts'
import type { MemberAddress } from '../catalog/policy.ts'
import { hostPortText, memberAddress, nodeIdText } from './member-address.ts'
import { encodeJson, isNestedWithin } from './frames.ts'

/** Small, because the sender is not authenticated yet. */
export const maxJoinRequestBytes = 64 * 1024
/** Larger, because the reply comes from an authenticated manager and lists every member. */
export const maxJoinReplyBytes = 1024 * 1024
const maxDescriptionBytes = 16 * 1024
const maxDescriptionLevels = 32

/**
 * Requests a node certificate and proves possession of the TLS key and the libp2p key. Both proofs
 * sign the same statement (see `mesh/identity`). Binary fields are base64.
 */
export interface CertificateRequest {
  readonly peerId: string
  /** SubjectPublicKeyInfo of the TLS key, DER. */
  readonly publicKey: string
  readonly tlsProof: string
  readonly peerProof: string
  /** The TLS key's signature of a PKCS#10 request, for an external CA. */
  readonly pkcs10Proof: string
}

/**
 * A node's request to join. Addresses are `host:port`. If the host is empty (`:7946`), the manager
 * fills in the source address of the connection.
 */
export interface JoinRequest {
  readonly version: 1
  readonly secret: string
  readonly certificateRequest: CertificateRequest
  readonly name: string
  readonly gossipAddress: string
  readonly controlAddress: string
  readonly dataPathAddress: string
  readonly availability: 'active' | 'pause' | 'drain'
  /** A nonce of 32 hex digits that the node's ports return to reachability probes. */
  readonly nonce: string
  /** The node's platform and resources, which the mesh does not interpret. */
  readonly description: JsonObject
  /** The node's wall-clock time, for detecting clock skew. */
  readonly nowMs?: number
  /** Asks to be refused with `dataPathPort` if the cluster uses another port. */
  readonly adoptsDataPathPort?: boolean
}

/** The identity, credentials and member list for a node that was admitted. */
export interface JoinAccepted {
  readonly kind: 'accepted'
  readonly nodeId: NodeId
  readonly clusterId: string
  readonly role: NodeRole
  /** The node's certificate, followed by any intermediates. */
  readonly certificatePem: string
  /** The root that the join token pins and, during a rotation, the next root. */
  readonly caCertificatesPem: readonly string[]
  /** AES-256 keys in base64. The first one encrypts. */
  readonly gossipKeys: readonly string[]
  readonly members: readonly MemberAddress[]
  /** The manager's wall-clock time. */
  readonly nowMs: number
  /** The source address of the request, as the manager saw it. */
  readonly yourAddress: string
}

/** Why a node was not admitted. */
export interface JoinRefused {
  readonly kind: 'refused'
  readonly reason: string
  /** The clock skew between the node and the manager is too large. */
  readonly isClockSkew?: boolean
  /** The failure is temporary, so the same request may be retried. */
  readonly isTemporary?: boolean
  /** The cluster's data path port, with which the node should ask again. */
  readonly dataPathPort?: number
}

/** A manager's reply to a `JoinRequest`. */
export type JoinReply = JoinAccepted | JoinRefused

const base64 = (maxLength: number): z.ZodString =>
  z
    .string()
    .max(maxLength)
    .regex(/^[A-Za-z0-9+/]+={0,2}$/, 'must be base64')

const jsonObject = z.custom<JsonObject>(
  (value) =>
    typeof value === 'object' &&
    value !== null &&
    !Array.isArray(value) &&
    isNestedWithin(value, maxDescriptionLevels) &&
    encodeJson(value).length <= maxDescriptionBytes,
  `must be an object of at most ${maxDescriptionBytes} bytes and ${maxDescriptionLevels} levels`,
)

/** The schema of `CertificateRequest`. */
export const certificateRequest: z.ZodType<CertificateRequest> = z.object({
  peerId: z.string().regex(/^12D3Koo[A-Za-z0-9]{40,60}$/, 'must be an Ed25519 peer id'),
  publicKey: base64(400),
  tlsProof: base64(200),
  peerProof: base64(200),
  pkcs10Proof: base64(200),
})

/** The schema of `JoinRequest`. */
export const joinRequest: z.ZodType<JoinRequest> = z.object({
  version: z.literal(1),
  secret: z.string().max(100),
  certificateRequest,
  name: z
    .string()
    .max(255)
    .regex(/^[^\p{C}\s]+$/u, 'must be a name without spaces'),
  gossipAddress: hostPortText,
  controlAddress: hostPortText,
  dataPathAddress: hostPortText,
  availability: z.enum(['active', 'pause', 'drain']),
  nonce: z.string().regex(/^[0-9a-f]{32}$/),
  description: jsonObject,
  nowMs: z.number().exactOptional(),
  adoptsDataPathPort: z.boolean().exactOptional(),
})

/** One certificate in PEM. */
export const pem = z.string().min(1).max(8192)
/** A certificate and a few intermediates, in PEM. */
export const chainText = z.string().min(1).max(40_000)

/** The schema of `JoinReply`. */
export const joinReply: z.ZodType<JoinReply> = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('accepted'),
    nodeId: nodeIdText,
    clusterId: z.string().refine(isId, 'must be a cluster id'),
    role: z.enum(['manager', 'worker']),
    certificatePem: chainText,
    caCertificatesPem: z.array(pem).min(1).max(4),
    gossipKeys: z.array(base64(44)).min(1).max(8),
    members: z.array(memberAddress).max(1000),
    nowMs: z.number(),
    yourAddress: z.string().max(300),
  }),
  z.object({
    kind: z.literal('refused'),
    reason: z.string().max(1000),
    isClockSkew: z.boolean().exactOptional(),
    isTemporary: z.boolean().exactOptional(),
    dataPathPort: z.int().min(1).max(65_535).exactOptional(),
  }),
])

/** Fills in the host of an address such as `:7946`. Complete addresses are unchanged. */
function withHost(address: string, host: string): string {
  if (!address.startsWith(':')) return address
  return host.includes(':') ? `[${host}]${address}` : `${host}${address}`
}

/** Returns the request with `host`, its source address, in place of every empty host. */
export function withSeenHost(request: JoinRequest, host: string): JoinRequest {
  return {
    ...request,
    gossipAddress: withHost(request.gossipAddress, host),
    controlAddress: withHost(request.controlAddress, host),
    dataPathAddress: withHost(request.dataPathAddress, host),
  }
}
