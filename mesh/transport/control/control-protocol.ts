// Framing and dialing for the join, renewal and succession protocols on the control port. Each is one
// JSON request and one JSON response over TLS.
import { connect, type TLSSocket } from 'node:tls'
import type * as z from 'zod'
import { afterRunning, type Clock } from '../../base/clock.ts'
import { MeshError } from '../../base/mesh-error.ts'
import { decodeJson, encodeFrame, encodeJson, FrameSplitter, isRefused } from '../../wire/frames.ts'
import { handshakeErrorReason, memberAlgorithms } from '../../identity/tls-options.ts'
import { connectTcp, connectThrough, type DetourTicket, type SocketFactory } from '../detours.ts'

/** The ALPN id of the join protocol, which needs no client certificate. */
export const joinAlpn = 'mesh-join/2'
/** The ALPN id of the renewal protocol, which also works with an expired certificate. */
export const renewAlpn = 'mesh-renew/1'
/** The ALPN id of the succession protocol, which is spoken between two clusters. */
export const successionAlpn = 'mesh-succession/1'

/** The ALPN ids of the HTTP API. The first tells a node from an external client. */
export const memberApiAlpn = ['mesh-api/1', 'http/1.1'] as const

/** Encodes a request or response as one length-prefixed JSON frame. */
export const encodeControlMessage = (message: unknown): Uint8Array =>
  encodeFrame(encodeJson(message))

/** The expected shape of a message, and the limits on reading it. */
export interface ControlReadOptions<T> {
  readonly schema: z.ZodType<T>
  readonly maxBytes: number
  readonly timeoutMs: number
  readonly clock: Clock
}

/**
 * Reads the peer's single message.
 *
 * @throws MeshError `control/bad-message` if it is too long, malformed, late or cut off. The
 *   caller must then close the socket.
 */
export function readControlMessage<T>(
  socket: TLSSocket,
  options: ControlReadOptions<T>,
): Promise<T> {
  const splitter = new FrameSplitter(options.maxBytes)
  return new Promise<T>((resolve, reject) => {
    const fail = (reason: string): void => {
      release()
      reject(new MeshError({ code: 'control/bad-message', reason }))
    }

    const onData = (chunk: Uint8Array): void => {
      const payloads = splitter.push(chunk)
      if ('refused' in payloads) return fail(payloads.refused)
      const [payload] = payloads
      if (payload === undefined) return
      const message = decodeJson(options.schema, payload)
      if (isRefused(message)) return fail(message.refused)
      release()
      resolve(message)
    }
    const onEnd = (): void => fail('the connection ended before a complete message arrived')

    const cancelTimer = afterRunning(options.clock, options.timeoutMs, () =>
      fail(`no complete message within ${options.timeoutMs} ms`),
    )
    const release = (): void => {
      cancelTimer()
      socket.off('data', onData).off('end', onEnd).off('close', onEnd)
    }
    socket.on('data', onData).once('end', onEnd).once('close', onEnd)
  })
}

export interface ControlDialOptions {
  readonly host: string
  readonly port: number
  /**
   * A ticket for a connection through a relay, which replaces the direct dial of `host` and `port`.
   */
  readonly detour?: DetourTicket | null | undefined
  /** Creates the socket of a direct dial, if it needs small TCP segments. */
  readonly createSocket?: SocketFactory | undefined
  readonly alpn: readonly string[]
  readonly timeoutMs: number
  readonly clock: Clock
}

/**
 * Opens a TLS connection to a control port without verifying the server. The caller must verify it
 * before sending anything.
 *
 * @throws MeshError `control/unreachable`. `isStalled` if only the handshake has timed out.
 */
export function dialControl(options: ControlDialOptions): Promise<TLSSocket> {
  const { host, port, detour, alpn, timeoutMs, clock } = options
  return new Promise((resolve, reject) => {
    const tcp = detour ? connectThrough(detour) : connectTcp(options, options.createSocket)
    const socket = connect({
      socket: tcp,
      ALPNProtocols: [...alpn],
      minVersion: 'TLSv1.3',
      ...memberAlgorithms,
      rejectUnauthorized: false,
    })

    const fail = (reason: string, isStalled = false): void => {
      release()
      socket.on('error', () => {}).destroy()
      reject(new MeshError({ code: 'control/unreachable', host, port, reason, isStalled }))
    }
    const onError = (error: Error): void => fail(handshakeErrorReason(error))
    const onClose = (): void => fail('the connection was closed')
    const onSecure = (): void => {
      release()
      socket.on('error', () => socket.destroy())
      resolve(socket)
    }

    const cancelTimer = afterRunning(clock, timeoutMs, () =>
      fail(`no response within ${timeoutMs} ms`, !tcp.connecting),
    )
    const release = (): void => {
      cancelTimer()
      socket.off('error', onError).off('close', onClose).off('secureConnect', onSecure)
    }
    socket.once('error', onError).once('close', onClose).once('secureConnect', onSecure)
  })
}
