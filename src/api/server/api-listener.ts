import { chmod, mkdir } from 'node:fs/promises'
import { createServer, type RequestListener, type Server } from 'node:http'
import { dirname } from 'node:path'
import type { Duplex } from 'node:stream'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { HostPort } from '#mesh/base/host-port.ts'
import { notifyReady } from '#platform/runtime/service-manager.ts'
import { listenOnPath } from '#platform/runtime/unix-socket.ts'

/**
 * File mode of the API's unix socket: owner and group only, because access to the socket gives full
 * control of the cluster.
 */
const socketMode = 0o660

/**
 * Limit on the size of the request headers from an operator's client. It is the same as dockerd's,
 * because `docker build` sends all registry logins as headers.
 */
export const maxOperatorHeaderBytes = 1 << 20

/**
 * Serves the API on a unix socket until the result is disposed. The service then counts as started.
 *
 * @throws MeshError `daemon/port-taken` if another process listens on `path`.
 */
export async function listenOnSocket(server: Server, path: string): Promise<AsyncDisposable> {
  await mkdir(dirname(path), { recursive: true })
  if (!(await listenOnPath(server, path))) {
    const reason = 'another process is listening on it'
    throw new MeshError({ code: 'daemon/port-taken', address: path, purpose: 'API', reason })
  }
  await chmod(path, socketMode)
  notifyReady()
  return { [Symbol.asyncDispose]: () => closeServer(server) }
}

/**
 * Serves the metrics port until the result is disposed.
 *
 * @throws MeshError `daemon/port-taken` if the address cannot be bound.
 */
export async function listenOnAddress(
  server: Server,
  { host, port }: HostPort,
): Promise<AsyncDisposable> {
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  server.once('error', reject)
  server.listen({ host, port }, resolve)
  try {
    await promise
  } catch (error) {
    const fields = { address: `${host}:${port}`, purpose: 'metrics', reason: String(error) }
    throw new MeshError({ code: 'daemon/port-taken', ...fields })
  }
  return { [Symbol.asyncDispose]: () => closeServer(server) }
}

/** Creates an HTTP server that does not listen yet. It has no request timeout, for uploads. */
export const createApiServer = (request: RequestListener, maxHeaderSize = 16_384): Server =>
  createServer(
    { keepAliveTimeout: 60_000, headersTimeout: 10_000, requestTimeout: 0, maxHeaderSize },
    request,
  )

/**
 * Prepares a server that gets its connections from `handOver`, until the result is disposed. Node applies
 * `headersTimeout` only after the event `listening`, so a silent connection would otherwise never end.
 */
export function expectHandOvers(server: Server): Disposable {
  server.emit('listening')
  return { [Symbol.dispose]: () => server.close().closeAllConnections() }
}

/** Passes a connection that another listener accepted and authenticated to an HTTP server. */
export const handOver = (server: Server, socket: Duplex): boolean =>
  server.emit('connection', socket)

function closeServer(server: Server): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => resolve())
    server.closeAllConnections()
  })
}
