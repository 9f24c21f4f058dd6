import type { ByteStream, DialHandler } from '#platform/io/byte-stream.ts'
import { ConnectTimeout, type ConnectTimeoutDeps } from './connect-timeout.ts'
import { defaultConnectTimeoutMs, type CancelDial, type DialRequest } from './local-dialer.ts'

/** Prepares a new connection, and reports it to `result`. Returns a function that aborts both. */
export type UpstreamHandshake = (transport: ByteStream, result: DialHandler) => CancelDial

/** A dial that is followed by a handshake. */
export interface HandshakeDial {
  readonly request: DialRequest
  readonly dial: (handler: DialHandler) => CancelDial
  readonly handshake: UpstreamHandshake
}

/** Dials, and then runs the handshake, which has a connect timeout of its own. */
export function dialWithHandshake(
  { request, dial, handshake }: HandshakeDial,
  handler: DialHandler,
  deps: ConnectTimeoutDeps,
): CancelDial {
  let cancelHandshake: CancelDial | null = null
  const cancelDial = dial({
    onFailed: (failure) => handler.onFailed(failure),
    onOpen: (transport) => {
      const timeoutMs = request.connectTimeoutMs ?? defaultConnectTimeoutMs
      const timeout = new ConnectTimeout(handler, deps, timeoutMs)
      cancelHandshake = timeout.attach(handshake(transport, timeout))
    },
  })
  return () => (cancelHandshake ?? cancelDial)()
}
