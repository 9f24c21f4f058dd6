// Checks that containerd runs. Each request of the engine's API that reaches containerd either starts
// programs (`/info`, `/version`, `top`) or needs a running container (`stats`), so its socket is used.
import { connect } from 'node:net'
import { withTimeout, type Clock } from '#mesh/base/clock.ts'

/** A miss costs only a `GET /info`, so it can be short. */
const handshakeTimeoutMs = 500

/**
 * Whether the first of `sockets` that accepts a connection also writes to it. A gRPC server sends its
 * HTTP/2 settings unasked (RFC 9113, section 3.4), and the kernel accepts for a stopped one. Never rejects.
 */
export async function isContainerdResponding(
  sockets: readonly string[],
  clock: Clock,
): Promise<boolean> {
  for (const path of sockets) {
    const socket = connect(path)
    const outcome = new Promise<'responded' | 'closed'>((resolve) => {
      socket.once('data', () => resolve('responded'))
      socket.on('error', () => resolve('closed')).once('end', () => resolve('closed'))
    })
    const result = await withTimeout(clock, handshakeTimeoutMs, outcome, () => 'silent' as const)
    socket.destroy()
    if (result !== 'closed') return result === 'responded'
  }
  return false
}
