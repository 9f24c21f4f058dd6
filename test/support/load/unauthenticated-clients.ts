import { createPublicKey, X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { connect } from 'node:tls'
import { nodeId } from '#mesh/base/ids.ts'
import { createRootCa, issueCertificate } from '#mesh/identity/certificate-authority.ts'
import { generateKeyPem, newKeyTypes } from '#mesh/identity/key-types.ts'
import { negotiateSecurity as agreeWithin } from '#mesh/transport/libp2p/identity-probe.ts'

/** The PEM certificate and key that a client presents. Both are absent for an anonymous client. */
export interface Credentials {
  readonly cert?: string
  readonly key?: string
}

/** Returns the certificate that a server presents to any client. */
export async function fetchServerCertificate(socket: Socket): Promise<X509Certificate> {
  const tls = connect({ socket, ALPNProtocols: ['mesh-join/2'], rejectUnauthorized: false })
  await new Promise<void>((resolve, reject) => {
    tls.once('secureConnect', () => resolve())
    tls.once('error', reject)
  })
  const certificate = tls.getPeerX509Certificate()
  tls.destroy()
  if (certificate === undefined) throw new Error('the server presented no certificate')
  return certificate
}

/**
 * Makes certificates that the cluster must reject: one with a member's names from another CA, and a
 * self-signed one.
 */
export function forge(member: X509Certificate): { foreign: Credentials; selfSigned: Credentials } {
  const names = member.subjectAltName ?? ''
  const [, clusterId = '', node = ''] = /URI:spiffe:\/\/(\w+)\/node\/(\w+)/.exec(names) ?? []
  const [, peerId = ''] = /URI:meshd:peer:(\w+)/.exec(names) ?? []
  const nowMs = Date.now()
  const ca = createRootCa(clusterId, nowMs)
  const key = generateKeyPem(newKeyTypes.site)
  const publicKey = createPublicKey(key).export({ type: 'spki', format: 'der' })
  const subject = { node: nodeId(node), clusterId, role: 'manager', peerId, publicKey } as const
  return {
    foreign: { cert: issueCertificate(ca, subject, nowMs), key },
    selfSigned: { cert: ca.caCertificatePem, key: ca.caKeyPem },
  }
}

export interface DialResult {
  /** The first data received over TLS. */
  readonly response: Buffer
  readonly isClosed: boolean
}

export interface TlsDialOptions {
  readonly alpn: readonly string[]
  readonly credentials: Credentials
  /** Sent as soon as the client's side of the handshake is complete. */
  readonly payload: Uint8Array | string
}

const timeoutMs = 3000

/**
 * Does a TLS handshake, sends the payload, and waits for the first data, the close or a timeout.
 */
export function dialTls(
  socket: Socket,
  { alpn, credentials, payload }: TlsDialOptions,
): Promise<DialResult> {
  const tls = connect({
    socket,
    ...credentials,
    ALPNProtocols: [...alpn],
    minVersion: 'TLSv1.3',
    rejectUnauthorized: false,
    checkServerIdentity: () => undefined,
  })
  tls.once('secureConnect', () => tls.write(payload))
  return firstResponse(tls)
}

function firstResponse(socket: Socket): Promise<DialResult> {
  return new Promise((resolve) => {
    const finish = (result: DialResult): void => {
      clearTimeout(timer)
      socket.destroy()
      resolve(result)
    }
    const timer = setTimeout(() => finish({ response: empty, isClosed: false }), timeoutMs)
    socket.on('error', () => {})
    socket.once('data', (response: Buffer) => finish({ response, isClosed: false }))
    socket.once('close', () => finish({ response: empty, isClosed: true }))
  })
}

/** Sends `payload` without TLS, and returns whether the server then closes the connection. */
export async function isClosedAfterPlaintext(socket: Socket, payload: string): Promise<boolean> {
  socket.write(payload)
  socket.resume()
  try {
    await once(socket, 'close', { signal: AbortSignal.timeout(timeoutMs) })
    return true
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ECONNRESET'
  } finally {
    socket.destroy()
  }
}

const empty: Buffer = Buffer.alloc(0)

/** Negotiates the security protocol, which a libp2p listener expects before the TLS handshake. */
export const agreeOnSecurity = (socket: Socket): Promise<void> =>
  agreeWithin(socket, AbortSignal.timeout(timeoutMs))
