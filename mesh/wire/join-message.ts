/** The request and reply with which a node joins a cluster, on a manager's control port. */
import * as z from 'zod'
import { isId } from '../base/ids.ts'
import { isJsonObject, type JsonObject } from '../base/json.ts'
import { maxCertificateBytes, maxChainLength } from './certificate-limits.ts'
import { hostPortText, memberAddress, nodeIdText } from './member-address.ts'
import { encodeJson, isNestedWithin } from './frames.ts'

/** Largest join request. Small, because the sender is not authenticated yet. */
export const maxJoinRequestBytes = 64 * 1024
/**
 * Largest join reply. It may be large, because the reply comes from an authenticated manager and
 * lists every member.
 */
export const maxJoinReplyBytes = 1024 * 1024
/** Most managers that a joining node dials to check its path to them. It dials them all at once. */
export const maxManagersProbed = 9
/** Length in base64 that no key or signature exceeds, because a certificate holds one of each. */
export const maxKeyTextLength = Math.ceil(maxCertificateBytes / 3) * 4
/** PEM adds two marker lines, and a line break after every 64 characters. */
const maxPemLength = maxKeyTextLength + 512
const maxDescriptionBytes = 16 * 1024
const maxDescriptionLevels = 32

const base64 = (maxLength: number): z.ZodString =>
  z
    .string()
    .max(maxLength)
    .regex(/^[A-Za-z0-9+/]+={0,2}$/, 'must be base64')

const jsonObject = z.custom<JsonObject>(
  (value) =>
    isJsonObject(value) &&
    isNestedWithin(value, maxDescriptionLevels) &&
    encodeJson(value).length <= maxDescriptionBytes,
  `must be an object of at most ${maxDescriptionBytes} bytes and ${maxDescriptionLevels} levels`,
)

/** The schema of `CertificateRequest`. */
export const certificateRequest = z.object({
  peerId: z.string().regex(/^12D3Koo[A-Za-z0-9]{40,60}$/, 'must be an Ed25519 peer id'),
  /** SubjectPublicKeyInfo of the TLS key, DER. */
  publicKey: base64(maxKeyTextLength),
  tlsProof: base64(maxKeyTextLength),
  peerProof: base64(200),
  /** The TLS key's signature of a PKCS#10 request, for an external CA. */
  pkcs10Proof: base64(maxKeyTextLength),
})

/**
 * Requests a node certificate and proves possession of the TLS key and the libp2p key. Both proofs
 * sign the same statement (see `mesh/identity`). Binary fields are base64.
 */
export type CertificateRequest = Readonly<z.infer<typeof certificateRequest>>

/** The schema of `JoinRequest`. */
export const joinRequest = z.object({
  version: z.literal(2),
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
  /** A nonce of 32 hex digits that the node's ports return to reachability probes. */
  nonce: z.string().regex(/^[0-9a-f]{32}$/),
  /** The node's platform and resources, which the mesh does not interpret. */
  description: jsonObject,
  /** The node's wall-clock time, for detecting clock skew. */
  nowMs: z.number(),
  /** Asks to be refused with `dataPathPort` if the cluster uses another port. */
  adoptsDataPathPort: z.boolean().exactOptional(),
  /** Asks to be refused with `managers` instead of being admitted as outbound only. */
  probesManagers: z.boolean().exactOptional(),
})

/**
 * A node's request to join. Addresses are `host:port`. If the host is empty (`:7946`), the manager
 * fills in the source address of the connection.
 */
export type JoinRequest = Readonly<z.infer<typeof joinRequest>>

/** One certificate in PEM. */
export const pem = z.string().min(1).max(maxPemLength)
/** A certificate and a few intermediates, in PEM. */
export const chainText = z
  .string()
  .min(1)
  .max(maxChainLength * maxPemLength)

/** The schema of `JoinReply`. */
export const joinReply = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('accepted'),
    nodeId: nodeIdText,
    clusterId: z.string().refine(isId, 'must be a cluster id'),
    role: z.enum(['manager', 'worker']),
    /** The node's certificate, followed by any intermediates. */
    certificatePem: chainText,
    /** The root that the join token pins and, during a rotation, the next root. */
    caCertificatesPem: z.array(pem).min(1).max(4).readonly(),
    /** AES-256 keys in base64. The first one encrypts. */
    gossipKeys: z.array(base64(44)).min(1).max(8).readonly(),
    members: z.array(memberAddress).max(1000).readonly(),
    /** The manager's wall-clock time. */
    nowMs: z.number(),
    /** The source address of the request, as the manager saw it. */
    yourAddress: z.string().max(300),
    /** Which ports of the node the manager could not reach, and what follows from that. */
    warning: z.string().max(2000).exactOptional(),
  }),
  z.object({
    kind: z.literal('refused'),
    reason: z.string().max(1000),
    /** The token's secret is not valid. */
    isWrongToken: z.boolean().exactOptional(),
    /** The clock skew between the node and the manager is too large. */
    isClockSkew: z.boolean().exactOptional(),
    /** The failure is temporary, so the same request may be retried. */
    isTemporary: z.boolean().exactOptional(),
    /** The cluster's data path port, with which the node should ask again. */
    dataPathPort: z.int().min(1).max(65_535).exactOptional(),
    /**
     * The cluster's managers, given if the node cannot be dialled. The node should ask again if it
     * can dial one of them.
     */
    managers: z.array(memberAddress).max(maxManagersProbed).readonly().exactOptional(),
  }),
])

/** A manager's reply to a `JoinRequest`. */
export type JoinReply = Readonly<z.infer<typeof joinReply>>

/** The identity, credentials and member list for a node that was admitted. */
export type JoinAccepted = Extract<JoinReply, { kind: 'accepted' }>

/** Why a node was not admitted. */
export type JoinRefused = Extract<JoinReply, { kind: 'refused' }>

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
