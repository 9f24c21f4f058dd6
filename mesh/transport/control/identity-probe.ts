import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { parseHostPort } from '../../base/host-port.ts'
import type { NodeId } from '../../base/ids.ts'
import type { NodeIdentity } from '../../identity/node-identity.ts'
import { authenticatePeer, clientTlsOptions, trustOf } from '../../identity/tls-options.ts'

/** What libp2p agrees on before it secures a connection, and TLS within it. */
export const securityProtocol = '/mesh-tls/1'
export const securedAlpn = 'mesh-libp2p/1'
/** The first packet of a connection is sent again after a second: one may be lost. */
const patienceMs = 1500

export interface Asking {
  readonly identity: NodeIdentity
  readonly nowMs: number
}

/**
 * The member whose libp2p listens at that address, proved by its handshake; null when none answers.
 * libp2p itself never dials its own peer id, and that is whom a copy of a node has to ask after.
 */
export async function whoAnswers(address: string, asking: Asking): Promise<NodeId | null> {
  const target = parseHostPort(address)
  if (target === null) return null
  const raw = connect(target).on('error', () => {})
  const signal = AbortSignal.timeout(patienceMs)
  try {
    await once(raw, 'connect', { signal })
    await agreeOnSecurity(raw, signal)
    const { identity, nowMs } = asking
    const own = clientTlsOptions(identity, { alpn: [securedAlpn] })
    const socket = connectTls({ ...own, socket: raw }).on('error', () => {})
    await once(socket, 'secureConnect', { signal })
    const peer = authenticatePeer(socket, trustOf(identity, nowMs))
    return 'refused' in peer ? null : peer.nodeId
  } catch {
    return null
  } finally {
    raw.destroy()
  }
}

/** A line of multistream-select, with which libp2p agrees on what comes next. */
export const multistream = (protocol: string): Buffer =>
  Buffer.from(`${String.fromCharCode(protocol.length + 1)}${protocol}\n`, 'latin1')

/** Agrees with a libp2p listener on the protocol that secures the connection. */
export async function agreeOnSecurity(socket: Socket, signal: AbortSignal): Promise<void> {
  const words = Buffer.concat([multistream('/multistream/1.0.0'), multistream(securityProtocol)])
  socket.write(words)
  let heard: Buffer = Buffer.alloc(0)
  while (heard.length < words.length) {
    const [chunk] = (await once(socket, 'data', { signal })) as [Buffer]
    heard = Buffer.concat([heard, chunk])
  }
  if (!heard.equals(words)) throw new Error(`libp2p answered ${heard.toString('latin1')}`)
}
