// Checks that containerd runs. Each request of the engine's API that reaches containerd either starts
// programs (`/info`, `/version`, `top`) or needs a running container (`stats`), so its socket is used.
import { connect } from 'node:net'
import { withTimeout, type Clock } from '#mesh/base/clock.ts'

/**
 * Longest wait for containerd's first bytes. A miss costs only a `GET /info`, so it can be short.
 */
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

/** The reason to show for an engine of which `hasLostContainerd` is true. */
export const containerdLostReason = 'it cannot reach containerd'

/**
 * Whether an engine that has responded to `GET /info` is without its containerd. The engine must say so
 * itself, because meshd may not see the socket. An empty commit says nothing: Ubuntu's build has none.
 */
export async function hasLostContainerd(
  info: { readonly ContainerdCommit?: unknown },
  isResponding: () => Promise<boolean>,
): Promise<boolean> {
  const commit = info.ContainerdCommit as { readonly ID?: unknown } | null | undefined
  return commit?.ID === 'N/A' && !(await isResponding())
}
