// A PostgreSQL client asks for TLS in clear, and sends its ClientHello after a reply of one byte
// ("SSL Session Encryption" in PostgreSQL's manual). Traefik 3 routes such clients by SNI too.
import type { Loop } from '#platform/io/loop.ts'
import type { UpstreamHandshake } from '../upstream/handshake-dial.ts'

/** The SSLRequest message: its length, and the code 80877103. */
export const sslRequest: Uint8Array = Uint8Array.of(0, 0, 0, 8, 4, 210, 22, 47)
/** The reply `S`, with which a server agrees. */
export const sslAccepted: Uint8Array = Uint8Array.of(83)

/** Repeats a client's SSLRequest to the task behind a passthrough route, and consumes the reply. */
export const requestPostgresTls =
  (loop: Loop): UpstreamHandshake =>
  (task, result) => {
    const fail = (): void => {
      task.reset()
      result.onFailed({ kind: 'failed', cause: 'failed' })
    }
    task.setHandler({
      onReceive: (_task, slab, offset, length) => {
        const isAccepted = length === 1 && loop.bytesOf(slab)[offset] === sslAccepted[0]
        loop.release(slab)
        if (!isAccepted) return fail()
        task.pause()
        result.onOpen(task)
      },
      onEnd: fail,
      onClosed: fail,
      onDrained: () => {},
    })
    task.send(loop.wrap(sslRequest.slice()), 0, sslRequest.length)
    task.resume()
    return () => task.reset()
  }
