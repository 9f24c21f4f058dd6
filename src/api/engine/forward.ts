import { notYet } from '../server/api-error.ts'
import type { RequestContext } from '../server/request-context.ts'
import { readBody } from '../server/request-body.ts'
import type { LocalEngine } from './local-engine.ts'

/**
 * Passes a request to the engine, unless it creates a network of the cluster.
 *
 * @throws ApiError 501 for such a network; the engine would ask for `docker swarm init`.
 */
export async function forwardToEngine(
  engine: LocalEngine,
  { req, res, method, path }: Pick<RequestContext, 'req' | 'res' | 'method' | 'path'>,
): Promise<void> {
  if (method !== 'POST' || path !== '/networks/create') return engine.forward(req, res)
  const body = await readBody(req)
  if (!isClusterNetwork(body)) return engine.forward(req, res, body)
  throw notYet(
    'networks that span nodes (driver overlay, scope swarm) are not implemented yet',
    'publish a port, which answers on every node, or create a local network with --driver bridge',
  )
}

/** Keys match in any case, as in Go. The engine reports a malformed body itself. */
function isClusterNetwork(body: Buffer): boolean {
  try {
    return Object.entries(JSON.parse(body.toString()) as object).some(
      ([key, value]) =>
        (key.toLowerCase() === 'driver' && value === 'overlay') ||
        (key.toLowerCase() === 'scope' && value === 'swarm'),
    )
  } catch {
    return false
  }
}
