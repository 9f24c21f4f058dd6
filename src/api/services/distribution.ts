import type { ApiContext } from '../server/api-context.ts'
import { complain } from '../server/api-error.ts'
import type { RequestContext } from '../server/request-context.ts'

const builtIn = /^(?:docker\.io\/)?meshd\/whoami(?::|@|$)/

/**
 * Docker's client asks for an image's digest first. This node's engine knows how to ask a registry;
 * without one, or for an image that no registry has, the client hears so, warns and goes on by name.
 */
export async function distribution(
  { engine }: ApiContext,
  { req, res }: RequestContext,
  reference: string,
): Promise<void> {
  const isHere = builtIn.test(reference)
  if (!isHere && engine !== null) return engine.forward(req, res)
  throw complain({
    status: 404,
    code: 'api/no-registry',
    what: `no digest of ${reference} is known`,
    why: isHere
      ? 'every node makes it by itself'
      : 'this node has no container engine to ask registries with; each node resolves the name',
  })
}
