import type { X509Certificate } from 'node:crypto'
import { lookup } from 'node:dns/promises'
import type { TLSSocket } from 'node:tls'
import type { Clock } from '../../base/clock.ts'
import { isFault, MeshError, type Fault } from '../../base/mesh-error.ts'
import { caDigest, parseJoinToken, type JoinToken } from '../../identity/join-token.ts'
import { nodeKeyTypeUnder, type NodeKeyType } from '../../identity/key-types.ts'
import { readChain } from '../../identity/pem.ts'
import { peerCertificates } from '../../identity/tls-options.ts'
import { claimedClusterId, isIssuedBy, verifyPeer } from '../../identity/verify-peer.ts'
import {
  joinReply,
  maxJoinReplyBytes,
  type JoinAccepted,
  type JoinRefused,
  type JoinRequest,
} from '../../wire/join-message.ts'
import type { SocketFactory } from '../detours.ts'
import {
  dialControl,
  encodeControlMessage,
  joinAlpn,
  readControlMessage,
} from './control-protocol.ts'

/**
 * Largest difference from the manager's clock that a join accepts without a warning. Beyond it,
 * timestamps in certificates and logs would be misleading.
 */
const maxClockDifferenceMs = 5000

/** Time limit of the first dial, if a second dial with small TCP segments can follow. */
const firstDialTimeoutMs = 5000

/** The manager to contact, and what to send it. */
export interface JoinOptions {
  /** The join token, not yet parsed. */
  readonly token: string
  readonly host: string
  readonly port: number
  /** Returns the request, with a TLS key of the type that the cluster's roots call for. */
  readonly request: (keyType: NodeKeyType) => Omit<JoinRequest, 'version' | 'secret' | 'nowMs'>
  /**
   * Time limit for connecting, and by default for the reply, which includes the manager's Raft
   * write.
   */
  readonly timeoutMs: number
  /** How long to wait for the reply once connected. The default is `timeoutMs`. */
  readonly replyTimeoutMs?: number
  readonly clock: Clock
  /**
   * Creates a socket with small TCP segments, for a second dial after a handshake has timed out.
   * The path may be losing large packets.
   */
  readonly createSmallSegmentSocket?: SocketFactory | undefined
  /** Creates the socket of the first dial. The default is an ordinary socket. */
  readonly createSocket?: SocketFactory | undefined
  /**
   * Checks that this node can dial the managers, and rejects to end the join. It is called before a
   * node that cannot itself be dialled is admitted.
   *
   * @param finding - The ports that the manager could not reach.
   */
  readonly checkManagers?: (
    managers: NonNullable<JoinRefused['managers']>,
    finding: string,
  ) => Promise<void>
}

/** A successful join. */
export interface JoinResult {
  readonly accepted: JoinAccepted
  /** The type of the key that the certificate is for. */
  readonly keyType: NodeKeyType
  /** The handshake has succeeded only with small segments. */
  readonly hasSmallSegments?: true
  /** How far the server's clock is ahead of the local one. Present only beyond 5 s either way. */
  readonly clockWarning?: { readonly differenceMs: number }
}

/**
 * The client side of the join protocol. It sends the token's secret only after the server has
 * presented a certificate under the root CA that the token pins.
 *
 * @throws MeshError `join/token-malformed`, `join/unreachable`, `join/other-cluster`,
 *   `join/server-not-trusted`, `join/clocks-differ`, `join/refused`, `join/not-now`,
 *   `join/data-path-port` or `join/bad-reply`.
 */
export async function requestJoin(options: JoinOptions): Promise<JoinResult> {
  const { checkManagers, ...unchecked } = options
  const { host, port, clock } = options
  const token = parseJoinToken(options.token)
  if ('refused' in token) {
    throw new MeshError({ code: 'join/token-malformed', reason: token.refused })
  }

  // No root is trusted yet. `checkServer` verifies the server before anything is sent.
  const { createSmallSegmentSocket: createSocket, ...lastDial } = options
  const dialTimeoutMs = Math.min(options.timeoutMs, createSocket ? firstDialTimeoutMs : Infinity)
  let socket: TLSSocket
  try {
    socket = await dialControl({ ...options, timeoutMs: dialTimeoutMs, alpn: [joinAlpn] })
  } catch (error) {
    const isStalled = isFault(error, 'control/unreachable') && error.fault['isStalled'] === true
    if (!isStalled || createSocket === undefined) {
      return rethrowAs({ code: 'join/unreachable', host, port, isStalled })(error)
    }
    // The socket is made for one address family.
    const { address } = await lookup(host).catch(() => ({ address: host }))
    const joined = await requestJoin({ ...lastDial, host: address, createSocket })
    return { ...joined, hasSmallSegments: true }
  }

  try {
    const nowMs = clock.nowMs()
    const { clusterId, rootsPem } = checkServer(socket, token, nowMs)
    const keyType = nodeKeyTypeUnder(rootsPem)
    const request: JoinRequest = {
      ...options.request(keyType),
      ...(checkManagers && { probesManagers: true }),
      version: 2,
      secret: token.secret,
      nowMs,
    }
    socket.write(encodeControlMessage(request))

    const timeoutMs = options.replyTimeoutMs ?? options.timeoutMs
    const read = { schema: joinReply, maxBytes: maxJoinReplyBytes, timeoutMs, clock }
    const reply = await readControlMessage(socket, read).catch(
      rethrowAs({ code: 'join/bad-reply' }),
    )

    // The manager cannot dial this node. Ask again, once it is clear that this node can dial out.
    if (reply.kind === 'refused' && reply.managers !== undefined && checkManagers !== undefined) {
      socket.destroy()
      await checkManagers(reply.managers, reply.reason)
      return await requestJoin(unchecked)
    }
    if (reply.kind === 'refused') throw toJoinError(reply)

    checkReply(reply, request, { token, clusterId, nowMs: clock.nowMs() })
    const differenceMs = Math.round(reply.nowMs - clock.nowMs())
    return Math.abs(differenceMs) > maxClockDifferenceMs
      ? { accepted: reply, keyType, clockWarning: { differenceMs } }
      : { accepted: reply, keyType }
  } finally {
    socket.destroy()
  }
}

/** Returns a rejection handler that throws `fault` with the reason of the original error. */
function rethrowAs(fault: Fault): (error: unknown) => never {
  return (error) => {
    const reason = error instanceof MeshError ? error.fault.reason : String(error)
    throw new MeshError({ ...fault, reason }, { cause: error })
  }
}

/** Verifies the server against the root that the token pins, and returns its cluster id and its roots. */
function checkServer(
  socket: TLSSocket,
  token: JoinToken,
  nowMs: number,
): { readonly clusterId: string; readonly rootsPem: readonly string[] } {
  const [leaf, ...chain] = peerCertificates(socket)
  const clusterId = leaf === undefined ? null : claimedClusterId(leaf)
  if (socket.alpnProtocol !== joinAlpn || clusterId === null || chain.length === 0) {
    throw new MeshError({ code: 'join/server-not-trusted', reason: 'not a node of a cluster' })
  }

  const root = chain.map(String).find((pem) => caDigest(pem) === token.caDigest)
  if (root === undefined) {
    throw new MeshError({
      code: 'join/other-cluster',
      reason: 'the server belongs to another cluster than the token, or the token is out of date',
    })
  }

  const server = verifyPeer(leaf?.raw, { caCertificatesPem: [root], clusterId, nowMs }, chain)
  if (!('refused' in server)) {
    const otherRoots = chain.filter((each) => isIssuedBy(each, each)).map(String)
    return { clusterId, rootsPem: [root, ...otherRoots] }
  }

  const reason = server.refused
  if (isWithinValidity(leaf, nowMs)) {
    throw new MeshError({ code: 'join/server-not-trusted', reason })
  }
  // The manager is using this certificate, so it is valid by the manager's clock.
  const localTime = new Date(nowMs).toUTCString()
  throw clocksDiffer(`by this machine's clock (${localTime}) ${reason}`)
}

const isWithinValidity = (certificate: X509Certificate | undefined, nowMs: number): boolean =>
  certificate === undefined ||
  (certificate.validFromDate.getTime() <= nowMs && nowMs <= certificate.validToDate.getTime())

/** Checks that the reply holds a certificate of this cluster for this node's peer id and role. */
function checkReply(
  reply: JoinAccepted,
  { certificateRequest: { peerId } }: JoinRequest,
  { token, clusterId, nowMs }: { token: JoinToken; clusterId: string; nowMs: number },
): void {
  const [leaf, ...chain] = readChain(reply.certificatePem) ?? []
  const roots = reply.caCertificatesPem.map(readChain)
  if (leaf === undefined || !roots.every((each) => each?.length === 1)) {
    throw badReply('a certificate cannot be read')
  }
  const pinned = reply.caCertificatesPem.find((pem) => caDigest(pem) === token.caDigest)
  if (pinned === undefined) throw badReply('the reply lacks the root CA that the token pins')
  const trust = { caCertificatesPem: [pinned], clusterId, nowMs }
  const self = verifyPeer(leaf.raw, trust, chain)
  if ('refused' in self) throw badReply(self.refused)
  if (self.nodeId !== reply.nodeId || self.peerId !== peerId || self.role !== reply.role) {
    throw badReply('the certificate names another node')
  }
}

/** Converts a manager's refusal to the fault of the join. */
export function toJoinError(refusal: JoinRefused): MeshError {
  const { reason, isWrongToken, isClockSkew, isTemporary, dataPathPort } = refusal
  if (dataPathPort !== undefined) {
    return new MeshError({ code: 'join/data-path-port', port: dataPathPort })
  }
  if (isClockSkew === true) return clocksDiffer(reason)
  if (isWrongToken === true) return new MeshError({ code: 'join/refused', reason, isWrongToken })
  return new MeshError({ code: isTemporary === true ? 'join/not-now' : 'join/refused', reason })
}

const clocksDiffer = (reason: string): MeshError =>
  new MeshError({ code: 'join/clocks-differ', reason })

const badReply = (reason: string): MeshError => new MeshError({ code: 'join/bad-reply', reason })
