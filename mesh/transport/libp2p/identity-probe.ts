import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { parseHostPort } from '../../base/host-port.ts'
import type { NodeId } from '../../base/ids.ts'
import { minorRelease } from '../../base/version-skew.ts'
import type { NodeIdentity } from '../../identity/node-identity.ts'
import { authenticatePeer, clientTlsOptions, trustOf } from '../../identity/tls-options.ts'

/** The id under which multistream-select negotiates `ClusterTls`. */
export const securityProtocol = '/mesh-tls/1'
/** The ALPN id inside that TLS handshake. */
export const securedAlpn = 'mesh-libp2p/3'
/**
 * A dialer states its minor release in a second ALPN id with this prefix. A listener that cannot
 * work with that release selects the id, so that both sides know why the connection ends.
 */
export const releaseAlpnPrefix = 'mesh-release/'
/**
 * Time limit of an identity probe. It allows for one lost SYN, which is retransmitted after 1 s
 * (RFC 6298).
 */
const probeTimeoutMs = 1500

/** Returns the ALPN ids that a dialer offers. */
export function dialerAlpn(version: string | undefined): string[] {
  const release = minorRelease(version ?? '')
  return release === null ? [securedAlpn] : [securedAlpn, releaseAlpnPrefix + release]
}

/**
 * Returns the id of the member whose libp2p port is at `address`, or null if none completes a
 * handshake.
 *
 * Duplicate identity detection needs this, because libp2p refuses to dial its own peer id.
 *
 * @param identity - Supplies the client certificate and the trusted roots.
 */
export async function probeIdentity(
  address: string,
  identity: NodeIdentity,
  nowMs: number,
  version: string | undefined,
): Promise<NodeId | null> {
  const target = parseHostPort(address)
  if (target === null) return null
  const raw = connect(target).on('error', () => {})
  const signal = AbortSignal.timeout(probeTimeoutMs)
  try {
    await once(raw, 'connect', { signal })
    await negotiateSecurity(raw, signal)
    const tlsOptions = clientTlsOptions(identity, { alpn: dialerAlpn(version) })
    const socket = connectTls({ ...tlsOptions, socket: raw }).on('error', () => {})
    await once(socket, 'secureConnect', { signal })
    const peer = authenticatePeer(socket, trustOf(identity, nowMs))
    return 'refused' in peer ? null : peer.nodeId
  } catch {
    return null
  } finally {
    raw.destroy()
  }
}

/** Encodes one multistream-select message: a length byte, the protocol id and a newline. */
export const encodeMultistream = (protocol: string): Buffer =>
  Buffer.from(`${String.fromCharCode(protocol.length + 1)}${protocol}\n`, 'latin1')

/**
 * Selects `securityProtocol` on a new connection to a libp2p listener.
 *
 * @throws Error if the listener replies with anything else, or `signal` aborts.
 */
export async function negotiateSecurity(socket: Socket, signal: AbortSignal): Promise<void> {
  const proposal = Buffer.concat([
    encodeMultistream('/multistream/1.0.0'),
    encodeMultistream(securityProtocol),
  ])
  socket.write(proposal)
  let received: Buffer = Buffer.alloc(0)
  while (received.length < proposal.length) {
    const [chunk] = (await once(socket, 'data', { signal })) as [Buffer]
    received = Buffer.concat([received, chunk])
  }
  if (!received.equals(proposal)) {
    throw new Error(`unexpected multistream reply: ${received.toString('latin1')}`)
  }
}
