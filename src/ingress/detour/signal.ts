// The signals that set up detours. Each is the payload of a tunnel's SIGNAL frame, with zeros in the
// fields that its kind does not use:
//
// kind (1 byte) | port (1) | affinity (1) | request id (4) | token (16) | node id (25)

import { randomBytes } from 'node:crypto'
import { isId, nodeId, type NodeId } from '#mesh/base/ids.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { detourTokenBytes } from '#wire/detour-preface.ts'

const ports = ['data-path', 'control', 'gossip'] as const
/** A port of the callee. A signal cannot name any other. */
export type DetourPort = (typeof ports)[number]

/**
 * The path to a peer: `direct`, or the id of the relay. For a call-back, that is the caller's own
 * id.
 */
export type Way = 'direct' | NodeId

/** What a caller asks for, and what its relay passes on to the callee. */
export interface DetourRequest {
  /** The other end of the detour: the callee in a DETOUR signal, and the caller in a CALL. */
  readonly node: NodeId
  readonly port: DetourPort
  /**
   * Selects a thread of the callee, from 0 to 255. Detours with the same value reach the same
   * thread.
   */
  readonly affinity: number
}

/** A decoded signal. Tokens are in hexadecimal. */
export type DetourSignal =
  /** To the relay: this node answers calls on this tunnel, or no longer does. */
  | { readonly kind: 'offer' }
  | { readonly kind: 'withdraw' }
  /** Asks the relay for a detour. It replies with GRANT or DENY. */
  | ({ readonly kind: 'detour'; readonly id: number } & DetourRequest)
  | { readonly kind: 'grant'; readonly id: number; readonly token: string }
  | { readonly kind: 'deny'; readonly id: number }
  /** From the relay: dial it, and present the token. */
  | ({ readonly kind: 'call'; readonly token: string } & DetourRequest)
  /** From the relay: its process will end, so detours should move. */
  | { readonly kind: 'closing' }

/** A tunnel, as far as detours use it. */
export interface SignalSink {
  sendSignal(payload: Uint8Array): void
}

const kinds = ['offer', 'withdraw', 'detour', 'grant', 'deny', 'call', 'closing'] as const
const tokenAt = 7
const nodeAt = tokenAt + detourTokenBytes
/** The size of every signal. */
export const signalBytes = nodeAt + 25

/** Encodes the payload of a SIGNAL frame. */
export function encodeSignal(signal: DetourSignal): Uint8Array {
  const bytes = Buffer.alloc(signalBytes)
  bytes[0] = kinds.indexOf(signal.kind)
  if ('id' in signal) bytes.writeUInt32BE(signal.id, 3)
  if ('token' in signal) bytes.write(signal.token, tokenAt, 'hex')
  if ('node' in signal) {
    bytes.set([ports.indexOf(signal.port), signal.affinity], 1)
    bytes.write(signal.node, nodeAt, 'latin1')
  }
  return bytes
}

/**
 * Decodes the payload of a SIGNAL frame. Returns null for a kind that a later version has added.
 *
 * @throws MeshError `tunnel/malformed`
 */
export function decodeSignal(payload: Uint8Array): DetourSignal | null {
  const bytes = Buffer.from(payload.buffer, payload.byteOffset, payload.byteLength)
  const kind = kinds[bytes.readUInt8(0)]
  const id = bytes.readUInt32BE(3)
  const token = bytes.toString('hex', tokenAt, nodeAt)
  if (kind === 'detour') return { kind, id, ...decodeRequest(bytes) }
  if (kind === 'call') return { kind, token, ...decodeRequest(bytes) }
  if (kind === 'grant') return { kind, id, token }
  if (kind === 'deny') return { kind, id }
  return kind === undefined ? null : { kind }
}

function decodeRequest(bytes: Buffer): DetourRequest {
  const port = ports[bytes.readUInt8(1)]
  const node = bytes.toString('latin1', nodeAt)
  if (port !== undefined && isId(node)) {
    return { node: nodeId(node), port, affinity: bytes.readUInt8(2) }
  }
  throw new MeshError({ code: 'tunnel/malformed', reason: 'a signal names no port of a node' })
}

/** Returns a new random token. */
export const createToken = (): string => randomBytes(detourTokenBytes).toString('hex')
